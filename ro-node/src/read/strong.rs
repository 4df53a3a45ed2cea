//! Strong reads on a replica (R1–R6, L9–L11).
//!
//! A read takes its timestamps from the read lease's table, or from a fetch sent after it arrived. If they are
//! missing or ahead of the applied LSN, it waits for a fetch and for the apply pipeline, whichever suffices first.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use headwater_node::{Lookup, Reply};
use headwater_protocol::{Lsn, Served};
use headwater_timestamp::Nanos;
use tokio::time::timeout_at;
use tracing::{Instrument, debug_span};

use crate::ablations;
use crate::read::levels::{Blocked, Current, Levels};
use crate::read::queue::{FETCH_WORDS_MAX, FetchId, Interrupted};
use crate::replication::upstream::Upstream;
use crate::state::State;

/// Log filters match these names, so they do not follow the module path.
const LOG_TARGET: &str = "headwater_ro_node::read";
pub(super) const FETCH_LOG_TARGET: &str = "headwater_ro_node::upstream";

/// One in this many reads is timed while it reads the state, which takes little longer than reading the clock.
const TIMED_ONE_IN: u64 = 16;

/// Where a read's timestamps come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Lease,
    /// A fetch that this read was the first to request.
    OwnFetch,
    SharedFetch,
}

impl State {
    /// Serves `query` as of `arrival` or later, if that needs no waiting.
    pub(crate) fn strong_at_once(&self, query: &Lookup, arrival: Nanos) -> Option<Reply> {
        let upstream = self.upstream.borrow().clone().filter(|_| ablations::shares())?;
        let mut levels = Levels::new(query, &upstream.layout, &self.log);
        self.attempt(&upstream, &mut levels, arrival, Source::SharedFetch).ok()
    }

    /// Serves `query` as of `arrival` or later; none if `deadline` passes first.
    pub(crate) async fn strong(&self, query: &Lookup, arrival: Nanos, deadline: Instant) -> Option<Reply> {
        let found = ablations::BUILT.then(|| self.positions.applied.get());
        loop {
            let upstream = self.upstream.borrow().clone();
            let result = match &upstream {
                Some(upstream) if ablations::shares() => {
                    self.strong_on(upstream, query, arrival, deadline).await
                }
                Some(upstream) => Box::pin(ablations::read_alone(self, upstream, query, deadline)).await,
                None => Err(Interrupted::LinkClosed),
            };
            match result {
                Ok(response) => {
                    if let Some(found) = found {
                        ablations::judge_wait(&self.log, query, found, &response);
                    }
                    return Some(response);
                }
                Err(Interrupted::Deadline) => return None,
                // Boxed: few reads get here, and all would carry the space.
                Err(why) => {
                    Box::pin(timeout_at(deadline.into(), self.recovered(upstream, why))).await.ok()?
                }
            }
        }
    }

    /// Returns when an interrupted read can start again.
    async fn recovered(&self, upstream: Option<Arc<Upstream>>, why: Interrupted) {
        let Some(upstream) = upstream else { return drop(self.attached().await) };
        tokio::select! {
            () = upstream.renewed(), if why == Interrupted::EpochLeaseExpired => {}
            () = self.replaced(&upstream) => {}
        }
    }

    /// Runs the read on one link. What it learns there is not used on another (R6).
    async fn strong_on(
        &self,
        upstream: &Upstream,
        query: &Lookup,
        arrival: Nanos,
        deadline: Instant,
    ) -> Result<Reply, Interrupted> {
        let mut levels = Levels::new(query, &upstream.layout, &self.log);
        let mut source = Source::SharedFetch;
        let mut fetch: Option<FetchId> = None;
        let mut words_max = upstream.speculative_words_max();
        loop {
            self.log.ready_for(query.shard()).await;
            let blocked = match self.attempt(upstream, &mut levels, arrival, source) {
                Ok(response) => return Ok(response),
                Err(blocked) => blocked,
            };
            // Also under a read lease: a pending record may never commit (L10).
            if blocked == Blocked::OnTimestamp && fetch.is_none() {
                if upstream.lease_left_us() == 0 {
                    return Err(Interrupted::EpochLeaseExpired);
                }
                let (id, is_first) = upstream.queue.request(levels.words(), words_max);
                (fetch, words_max) = (Some(id), FETCH_WORDS_MAX);
                source = if is_first { Source::OwnFetch } else { source };
            }
            let span =
                fetch.map_or_else(tracing::Span::none, |_| debug_span!(target: FETCH_LOG_TARGET, "fetch"));
            let parked = upstream.queue.park(fetch, deadline).instrument(span);
            match levels.awaited() {
                None => parked.await?,
                Some(lsn) => tokio::select! {
                    biased;
                    () = self.reaches(lsn) => continue,
                    fetched = parked => fetched?,
                },
            }
            fetch = None;
        }
    }

    /// Tries the read lease, then fetched timestamps. Over shared memory it loads those that are missing.
    fn attempt(
        &self,
        upstream: &Upstream,
        levels: &mut Levels<'_>,
        arrival: Nanos,
        mut source: Source,
    ) -> Result<Reply, Blocked> {
        let query = levels.query;
        if let Some(table) = upstream.leased_table()
            && let Ok(response) = self.serve(levels, Source::Lease, |word| Some(table.timestamp(query, word)))
        {
            return Ok(response);
        }
        let now = || Nanos(self.timer.nanos(Instant::now()));
        let timestamp = |word: usize| upstream.timestamp(word, arrival, now, || self.load(upstream, word));
        let global = timestamp(upstream.layout.global());
        if let Some((lsn, is_reused)) = global {
            self.catch_up(upstream, lsn);
            source = if is_reused { source } else { Source::OwnFetch };
        }
        self.serve(levels, source, |word| {
            let stamp = if word == upstream.layout.global() { global } else { timestamp(word) };
            stamp.map(|(lsn, _)| lsn)
        })
    }

    /// Serves and counts the read if these timestamps show that the state is current.
    pub(crate) fn serve(
        &self,
        levels: &mut Levels<'_>,
        source: Source,
        timestamp: impl Fn(usize) -> Option<Lsn>,
    ) -> Result<Reply, Blocked> {
        loop {
            let Current { mut served, pages } = levels.check(&self.positions.applied, &timestamp)?;
            if (served, source) == (Served::ReusedGlobal, Source::OwnFetch) {
                served = Served::FetchedGlobal;
            }
            let count = self.counters.strong_reads.load(Ordering::Relaxed);
            let read = || levels.query.execute(&self.log, self.positions.applied.get(), served);
            let (response, bounds) = self.timed(count, read);
            if pages.is_some_and(|pages| !levels.stays_within(&pages, bounds)) {
                continue;
            }
            if source == Source::Lease && served != Served::Waited {
                self.lease_reads.fetch_add(1, Ordering::Relaxed);
            } else {
                self.counters.served(served);
            }
            self.counters.strong_reads.fetch_add(1, Ordering::Relaxed);
            return Ok(response);
        }
    }

    /// Returns whether `lsn` is applied. It has often arrived and only waits for the follower thread to be
    /// scheduled, so the caller first runs the apply pipeline itself.
    pub(crate) fn catch_up(&self, upstream: &Upstream, lsn: Lsn) -> bool {
        if self.positions.applied.get() < lsn {
            upstream.pipeline.help(&self.log, &self.positions);
        }
        self.positions.applied.get() >= lsn
    }

    /// Waits until everything up to `lsn` is applied.
    pub(crate) async fn reaches(&self, lsn: Lsn) {
        let began = Instant::now();
        self.positions.applied.reached(lsn).instrument(debug_span!(target: LOG_TARGET, "wait", %lsn)).await;
        self.stages.wait.record_since(began);
    }

    /// Serves from the state as it is now.
    pub(crate) fn answer(&self, query: &Lookup, served: Served) -> Reply {
        let count = self.counters.served(served);
        self.timed(count, || query.execute(&self.log, self.positions.applied.get(), served).0)
    }

    fn timed<R>(&self, count: u64, read: impl FnOnce() -> R) -> R {
        let began = count.is_multiple_of(TIMED_ONE_IN).then(Instant::now);
        let result = read();
        if let Some(began) = began {
            self.stages.serve.record_since(began);
        }
        result
    }
}

#[cfg(test)]
mod tests;
