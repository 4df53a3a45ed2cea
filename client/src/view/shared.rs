//! What a view's task and its readers share, and how a read waits.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedRwLockReadGuard, RwLock};
use tokio::time::{Instant, sleep, timeout_at};

use super::progress::{Decision, Moment, Progress, Read};
use super::{Local, ViewError};
use crate::watch::subscription::SyncSender;
use crate::{Client, ClientError, Consistency, Lsn};

/// How often a read checks whether the cluster has reached the LSN that it requests.
const LSN_POLL: Duration = Duration::from_millis(20);

/// The state without its type, so that a view's code is compiled only once.
pub(super) type AnyState = Box<dyn Any + Send + Sync>;

/// Invariant: while `state` is not locked for writing, `status` describes it.
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) prefix: String,
    pub(super) local: Local,
    pub(super) runtime: Handle,
    /// The lock is fair, so neither reads nor batches starve.
    pub(super) state: Arc<RwLock<AnyState>>,
    pub(super) status: Mutex<Status>,
    pub(super) updated: Notify,
}

#[derive(Default)]
pub(super) struct Status {
    pub(super) progress: Progress,
    /// The current stream's connection.
    pub(super) sender: Option<SyncSender>,
    pub(super) has_opened: bool,
    /// When and why the last stream ended.
    pub(super) interruption: Option<(Instant, ClientError)>,
    /// Why no node serves it, if that is no mere outage. Reads fail meanwhile.
    pub(super) refusal: Option<ClientError>,
    /// Why the view has stopped.
    pub(super) failure: Option<ViewError>,
}

impl Status {
    pub(super) fn mark(&mut self, lsn: Lsn, synced: bool) {
        self.progress.mark(lsn, synced);
        (self.has_opened, self.refusal) = (true, None);
    }
}

impl Shared {
    pub(super) fn update(&self, update: impl FnOnce(&mut Status)) {
        update(&mut self.status.lock());
        self.updated.notify_waiters();
    }

    pub(super) fn fail(&self, error: ViewError) {
        self.update(|status| {
            status.failure.get_or_insert(error);
            status.sender = None;
        });
    }

    /// Fails in a forked child, which must not use its parent's locks or connection.
    pub(super) fn check_process(&self) -> Result<(), ClientError> {
        self.local.as_ref().map_or(Ok(()), |local| local.check())
    }

    fn unless_failed<T>(&self, get: impl FnOnce(&Status) -> T) -> Result<T, ViewError> {
        let status = self.status.lock();
        match (&status.failure, &status.refusal) {
            (Some(failure), _) => Err(failure.clone()),
            (None, Some(refusal)) => Err(refusal.clone().into()),
            (None, None) => Ok(get(&status)),
        }
    }

    pub(super) async fn opened(&self) -> Result<(), ViewError> {
        loop {
            let updated = self.updated.notified();
            if self.unless_failed(|status| status.has_opened)? {
                return Ok(());
            }
            updated.await;
        }
    }

    pub(super) async fn read(
        &self,
        consistency: Consistency,
    ) -> Result<(OwnedRwLockReadGuard<AnyState>, Lsn), ViewError> {
        self.check_process()?;
        let (session, arrival) = (self.client.position(), Instant::now());
        let arrive =
            || self.unless_failed(|status| status.progress.arrive(consistency, session, Moment::now));
        let mut why = "it is waiting for its node, for `apply`, or for an earlier read to end";
        let serve = async {
            let mut read = arrive()?;
            loop {
                let updated = self.updated.notified();
                let state = self.state.clone().read_owned().await;
                let decision = self.attempt(&read)?;
                if let Decision::Serve(lsn) = decision {
                    self.client.observe(lsn);
                    return Ok((state, lsn));
                }
                drop(state);
                if decision == Decision::Retry {
                    why = "the cluster has not reached the requested LSN";
                    sleep(LSN_POLL).await;
                    read = arrive()?;
                } else {
                    updated.await;
                }
            }
        };
        // V6: no node has this state, so there is no fallback.
        timeout_at(self.client.expiry(), serve).await.unwrap_or_else(|_| {
            Err(ViewError::Behind(match &self.status.lock().interruption {
                Some((at, error)) if *at >= arrival => error.to_string(),
                _ => why.into(),
            }))
        })
    }

    /// Like [`Shared::read`], unless that would wait or fail. It needs no runtime.
    pub(super) fn try_read(&self, consistency: Consistency) -> Option<(OwnedRwLockReadGuard<AnyState>, Lsn)> {
        self.check_process().ok()?;
        let (session, state) = (self.client.position(), self.state.clone().try_read_owned().ok()?);
        let read = self.status.lock().progress.arrive(consistency, session, Moment::now);
        let Ok(Decision::Serve(lsn)) = self.decide(&read) else { return None };
        self.client.observe(lsn);
        Some((state, lsn))
    }

    /// The state must be locked.
    fn decide(&self, read: &Read) -> Result<Decision, ViewError> {
        let (decision, tracked) =
            self.unless_failed(|Status { progress, .. }| (progress.decide(read), progress.tracked()))?;
        if let (Decision::Sync(_), Some(local), Some((link, lsn))) = (decision, &self.local, tracked)
            && let Some(lsn) = local.unchanged(link, lsn).and_then(|end| read.within(lsn, end))
        {
            return Ok(Decision::Serve(lsn));
        }
        Ok(decision)
    }

    /// Decides a read, and sends the sync that it needs unless one is in flight.
    fn attempt(&self, read: &Read) -> Result<Decision, ViewError> {
        let decision = self.decide(read)?;
        let Decision::Sync(level) = decision else { return Ok(decision) };
        let link = self.local.as_ref().and_then(|local| local.track());
        let mut status = self.status.lock();
        status.progress.want(level, self.client.expiry());
        if let Some(sender) = status.sender.clone()
            && status.progress.begin_sync(level, link, Moment::now())
        {
            drop(status);
            sender.send(level, read.floor().max(self.client.position()), &self.runtime);
        }
        Ok(decision)
    }
}
