//! Routes a read: to the replica at once, to the replica after a wait, or to a node (M3).

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use headwater_client::{Client, ClientError};
use headwater_protocol::{Consistency, Lsn, Served};
use headwater_replica::{Arrival, Upstream};
use tokio::time::timeout_at;

use crate::discovery::is_silence;
use crate::follower::Follower;
use crate::reads::{Found, Read, Selected};
use crate::shared::{LOCAL_READS, REMOTE_READS, Shared, check_current};

/// A replica, and one session of its client.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) shared: Arc<Shared>,
    /// Set once an RW has been found.
    pub(crate) _follower: Arc<OnceLock<Follower>>,
}

/// How far a read has come without waiting.
pub(crate) enum Route<T> {
    Served(T),
    /// It needs a fetch, or more of the log.
    Wait,
    Node,
}

impl<T> Route<T> {
    fn served(self) -> Option<T> {
        if let Route::Served(output) = self { Some(output) } else { None }
    }
}

impl Session {
    #[inline]
    pub(crate) fn at_once<R: Read>(&self, read: R, consistency: Consistency) -> Route<R::Result> {
        let (state, query) = (self.shared.state.load(), self.query(read));
        let Some(state) = state.as_deref().filter(|_| read.is_within(query.selection)) else {
            return Route::Node;
        };
        let Some(view) = state.log.try_view(&query) else { return Route::Wait };
        if consistency != Consistency::Strong {
            let upstream = state.current();
            let Some(upstream) = &*upstream else { return Route::Node };
            let Ok(age) = check_current(state, upstream) else { return Route::Node };
            let is_recent = !matches!(consistency, Consistency::Bounded(bound) if age > bound);
            if is_recent && state.catch_up(upstream, self.floor(consistency)) {
                return self.finish(state.serve_applied(view, Served::Local));
            }
            if !matches!(consistency, Consistency::Bounded(_)) {
                return Route::Wait;
            }
        }
        state.serve_strong(view, Arrival::Now).map_or(Route::Wait, |found| self.finish(found))
    }

    /// Serves a read that began to wait at `began`. `None` if it must go to a node.
    pub(crate) async fn after_waiting<R: Read>(
        &self,
        read: R,
        consistency: Consistency,
        began: Instant,
    ) -> Option<R::Result> {
        let state = self.shared.state.load_full()?;
        let upstream = state.current().clone().filter(|upstream| check_current(&state, upstream).is_ok())?;
        let (query, deadline) = (self.query(read), began + self.wait_max(&upstream));
        let serve = async {
            let age = match consistency {
                Consistency::Bounded(bound) if state.positions.applied.get() >= self.floor(consistency) => {
                    bound
                }
                Consistency::Strong | Consistency::Bounded(_) => Duration::ZERO,
                Consistency::AtLeast(_) | Consistency::Eventual => {
                    state.reaches(self.floor(consistency)).await;
                    return state.serve_applied(state.log.view(&query).await, Served::Waited);
                }
            };
            // Not `began`: a clone may have advanced the session between then and `query`.
            let arrival = state.backdate(Instant::now(), age);
            state.strong_on(&upstream, &query, arrival, deadline).await.ok()?
        };
        self.finish(timeout_at(deadline.into(), serve).await.ok()?).served()
    }

    /// Sends the read to a node, with the time that is left since `began`. An offline read stops waiting for it.
    pub(crate) async fn on_node<R: Read>(
        &self,
        read: R,
        consistency: Consistency,
        began: Instant,
    ) -> Result<R::Result, ClientError> {
        let remote = self.remote(read, consistency, began);
        if !(self.shared.options.offline_reads && consistency == Consistency::Eventual) {
            return remote.await;
        }
        let offline = async {
            self.shared.is_offline.subscribe().wait_for(|is_offline| *is_offline).await.ok()?;
            self.last_state(read).await
        };
        let result = tokio::select! {
            biased;
            Some(output) = offline => return Ok(output),
            result = remote => result,
        };
        match result {
            Err(error) if is_silence(&error) => self.last_state(read).await.ok_or(error),
            result => result,
        }
    }

    /// Serves a read from the state, however stale that is.
    async fn last_state<R: Read>(&self, read: R) -> Option<R::Result> {
        let query = Selected { observed: Lsn::ZERO, ..self.query(read) };
        let state = self.shared.state.load_full().filter(|_| read.is_within(query.selection))?;
        state.positions.consistent()?;
        self.finish(state.serve_applied(state.log.view(&query).await, Served::Local)).served()
    }

    async fn remote<R: Read>(
        &self,
        read: R,
        consistency: Consistency,
        began: Instant,
    ) -> Result<R::Result, ClientError> {
        self.shared.counts.add(REMOTE_READS, 1);
        // If the process was paused meanwhile, the nodes still get their half.
        let waited = began.elapsed().min(self.shared.deadline / 2);
        let result =
            read.remote(&self.client.with_deadline(self.shared.deadline - waited), consistency).await?;
        if let Some(state) = self.shared.state.load().as_ref().filter(|_| self.shared.selection.with_bounds) {
            R::learn(&result, &state.log);
        }
        Ok(result)
    }

    #[inline]
    fn query<R>(&self, read: R) -> Selected<'_, R> {
        Selected { read, selection: &self.shared.selection, observed: self.client.position() }
    }

    /// How long a read may wait for the replica.
    fn wait_max(&self, upstream: &Upstream) -> Duration {
        Duration::from_micros(upstream.lease_us).min(self.shared.deadline / 2)
    }

    /// The LSN that a weak read must reflect, so that the session stays monotonic.
    fn floor(&self, consistency: Consistency) -> Lsn {
        let requested = if let Consistency::AtLeast(lsn) = consistency { lsn } else { Lsn::ZERO };
        requested.max(self.client.position())
    }

    #[inline]
    fn finish<T>(&self, found: Found<T>) -> Route<T> {
        let Some((output, lsn)) = found else { return Route::Node };
        self.client.observe(lsn);
        self.shared.counts.add(LOCAL_READS, 1);
        Route::Served(output)
    }
}
