//! Serves the RW's reads at each consistency level.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use headwater_node::{Found, Lookup, Origin, ReadSource};
use headwater_protocol::{Consistency, Error, Lsn, Served};
use headwater_shard_log::{AsyncLog, LogView};
use tokio::time::timeout_at;

use super::Rw;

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
        // Checked before the lookup too, so that no result has an LSN below that of the recovered state.
        if let Err(error) = self.authority.may_read(Consistency::Eventual) {
            return Some(self.refuse_read(error).into());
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
        if let Err(error) = self.authority.may_read(Consistency::Eventual) {
            return self.refuse_read(error).into();
        }
        if let Some(lsn) = self.awaited(consistency)
            && timeout_at(deadline.into(), self.committer.visible().reached(lsn)).await.is_err()
        {
            let why = format!("timed out waiting for LSN {lsn}, which this RW has not committed");
            return self
                .refuse_read(Error::ReplicaBehind { applied: self.committer.visible().get(), why })
                .into();
        }
        self.read(self.log.view(&query).await, consistency)
    }
}

impl Rw {
    /// The LSN that a read requires, if that has not committed.
    #[inline]
    pub(super) fn awaited(&self, consistency: Consistency) -> Option<Lsn> {
        let Consistency::AtLeast(lsn) = consistency else { return None };
        (self.committer.visible().get() < lsn).then_some(lsn)
    }

    /// E3: the leases are checked after the lookup, so that they cover the state that it has read.
    fn read(&self, view: LogView<'_, &Lookup>, consistency: Consistency) -> Found {
        let (found, _) = view.execute(self.committer.visible().get(), Served::Rw);
        if let Err(error) = self.authority.may_read(consistency) {
            return self.refuse_read(error).into();
        }
        self.counters.count_reads(Served::Rw, 1);
        found
    }

    /// Counts a read that cannot be served, unless this node is stopping.
    #[cold]
    pub(super) fn refuse_read(&self, error: Error) -> Error {
        if error != Error::Stopping {
            self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
        }
        error
    }
}

#[cfg(test)]
mod tests;
