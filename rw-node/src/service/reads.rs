//! Decides whether the RW may serve a read at each consistency level.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_node::{Found, Lookup, Origin, ReadSource};
use headwater_protocol::{Consistency, Error, Lsn, Served};
use headwater_shard_log::{AsyncLog, LogView};
use tokio::time::timeout_at;

use super::Rw;
use crate::write::condition::ros;

impl ReadSource for Rw {
    fn log(&self) -> &AsyncLog {
        &self.log
    }

    #[inline]
    fn serve_now(
        &self,
        view: LogView<'_, &Lookup>,
        consistency: Consistency,
        _: Origin<'_>,
    ) -> Option<Found> {
        if !self.committer.is_confirmed() {
            return Some(self.unconfirmed().into());
        }
        self.awaited(consistency).is_none().then(|| self.read(view, consistency))
    }

    async fn serve_later(
        self: Arc<Self>,
        query: Lookup,
        consistency: Consistency,
        _: Instant,
        deadline: Instant,
    ) -> Found {
        if !self.committer.is_confirmed() {
            return self.unconfirmed().into();
        }
        if let Some(lsn) = self.awaited(consistency)
            && timeout_at(deadline.into(), self.committer.visible().reached(lsn)).await.is_err()
        {
            return self
                .behind(format!("timed out waiting for LSN {lsn}, which this RW has not committed"))
                .into();
        }
        self.read(self.log.view(&query).await, consistency)
    }
}

impl Rw {
    /// The LSN that a read requires, if that has not committed.
    #[inline]
    fn awaited(&self, consistency: Consistency) -> Option<Lsn> {
        let Consistency::AtLeast(lsn) = consistency else { return None };
        (self.committer.visible().get() < lsn).then_some(lsn)
    }

    /// E3: the leases are checked after the lookup, so that they cover the state that it has read.
    fn read(&self, view: LogView<'_, &Lookup>, consistency: Consistency) -> Found {
        let (found, _) = view.execute(self.committer.visible().get(), Served::Rw);
        let checked = match consistency {
            Consistency::Strong => self.check_newest(Duration::ZERO),
            Consistency::Bounded(age) => self.check_newest(age),
            Consistency::AtLeast(_) | Consistency::Eventual => Ok(()),
        };
        if let Err(error) = checked {
            return error.into();
        }
        self.counters.count_reads(Served::Rw, 1);
        found
    }

    /// Checks that the state was the newest at most `age` ago.
    #[inline]
    fn check_newest(&self, age: Duration) -> Result<(), Error> {
        if self.stop.is_stopped() {
            // Another node may already be the RW.
            return Err(Error::Stopping);
        }
        if let Some(why) = self.committer.quorum_lease.refusal(age) {
            return Err(self.behind(why));
        }
        if self.fence.as_ref().is_some_and(|fence| !fence.holds()) {
            return Err(self.behind("it lost its etcd leader lease".into()));
        }
        Ok(())
    }

    /// The error of every read until the ROs have confirmed the recovered log.
    pub(super) fn unconfirmed(&self) -> Error {
        let needed = ros(self.committer.settings.default.replicas());
        self.behind(format!("this RW has just started, and needs {needed} to confirm its log"))
    }

    /// Counts and reports a read that cannot be served.
    #[cold]
    fn behind(&self, why: String) -> Error {
        self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
        Error::ReplicaBehind { applied: self.committer.visible().get(), why }
    }
}

#[cfg(test)]
mod tests;
