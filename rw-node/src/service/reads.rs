//! Serves the RW's reads at each consistency level.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use headwater_failover::authority::Condition;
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
        origin: Origin<'_>,
    ) -> Option<Found> {
        // Checked before the lookup too, so that no result has an LSN below that of the recovered state.
        if let Err(unmet) = self.authority.may_read_committed() {
            return Some(self.refuse_read(unmet).into());
        }
        if self.awaited(consistency).is_some() {
            return None;
        }
        match self.read(view, consistency, origin.arrival) {
            Ok(found) => Some(found),
            Err(Condition::Confirmed) => None,
            Err(unmet) => Some(self.refuse_read(unmet).into()),
        }
    }

    async fn serve_later(
        self: Arc<Self>,
        query: Lookup,
        consistency: Consistency,
        arrival: Instant,
        deadline: Instant,
    ) -> Found {
        if let Err(unmet) = self.authority.may_read_committed() {
            return self.refuse_read(unmet).into();
        }
        if let Some(lsn) = self.awaited(consistency)
            && timeout_at(deadline.into(), self.committer.visible().reached(lsn)).await.is_err()
        {
            self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
            let why = format!("timed out waiting for LSN {lsn}, which this RW has not committed");
            return Error::ReplicaBehind { applied: self.committer.visible().get(), why }.into();
        }
        if consistency == Consistency::Strong && self.authority.awaits_confirmation(arrival) {
            self.authority.confirm(arrival, deadline).await;
        }
        let read = self.read(self.log.view(&query).await, consistency, arrival);
        read.unwrap_or_else(|unmet| self.refuse_read(unmet).into())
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
    fn read(
        &self,
        view: LogView<'_, &Lookup>,
        consistency: Consistency,
        arrival: Instant,
    ) -> Result<Found, Condition> {
        let (found, _) = view.execute(self.committer.visible().get(), Served::Rw);
        self.authority.may_read(consistency, arrival)?;
        self.counters.count_reads(Served::Rw, 1);
        Ok(found)
    }

    /// Counts a read that cannot be served, unless this node is stopping.
    #[cold]
    pub(super) fn refuse_read(&self, unmet: Condition) -> Error {
        if unmet != Condition::Running {
            self.counters.timed_out.fetch_add(1, Ordering::Relaxed);
        }
        self.authority.refusal(unmet)
    }
}

#[cfg(test)]
mod tests;
