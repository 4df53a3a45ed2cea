//! Modification timestamps of the records that a lease holder has received, committed or not (L8).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_protocol::{Epoch, Lsn, Seqno, ShardName};
use headwater_shard_log::{Change, Scope, ShardLog, Step};
use headwater_timestamp::{Layout, Table};

/// Invariant: each slot is at least the LSN of every received change that the RW will stamp into the same slot.
pub(crate) struct ReceivedTable {
    words: Arc<Vec<AtomicU64>>,
    table: Table,
    /// The last record that may create or delete a shard. A listing of names depends on nothing else.
    created: AtomicU64,
}

impl ReceivedTable {
    /// Every slot starts at `floor`, which must be at least the LSN of each record that will not be stamped.
    pub(crate) fn new(layout: Layout, floor: Lsn) -> ReceivedTable {
        let words: Arc<Vec<AtomicU64>> = Arc::new((0..layout.words()).map(|_| AtomicU64::new(0)).collect());
        let table = Table::new(words.clone(), layout, Epoch::NONE, floor);
        ReceivedTable { words, table, created: AtomicU64::new(floor.get()) }
    }

    /// Stamps a change that ends at `lsn`. `log` may lack earlier changes, which only stamps more slots.
    /// Pass none if it lacks an expiry: it may then have an earlier shard of the name (T6).
    pub(crate) fn stamp(&self, change: &Change, lsn: Lsn, log: Option<&ShardLog>) {
        let bounds = |shard: &ShardName| log?.bounds(shard.as_str());
        match change {
            Change::Append { shard, seqno, .. } => {
                self.table.stamp_append(shard.as_str(), *seqno, lsn);
                if bounds(shard).is_none() {
                    self.created.fetch_max(lsn.get(), Ordering::Relaxed);
                }
            }
            Change::Truncate { shard, cut } => {
                let lo = bounds(shard).map_or(Seqno::ZERO, |bounds| bounds.lo);
                self.table.stamp_truncate(shard.as_str(), lo..*cut, lsn);
            }
        }
        self.table.stamp_global(lsn);
    }

    /// Stamps an atomic commit that ends at `lsn`. Every commit is assumed to create or delete a shard.
    pub(crate) fn stamp_commit(&self, steps: &[Step], lsn: Lsn) {
        steps.iter().for_each(|step| self.table.stamp_range(step.shard.as_str(), step.touched(), lsn));
        self.created.fetch_max(lsn.get(), Ordering::Relaxed);
        self.table.stamp_global(lsn);
    }

    /// The timestamp that a read of `scope` needs from `word` of the layout.
    #[inline]
    pub(crate) fn timestamp(&self, scope: Scope<'_>, word: usize) -> Lsn {
        let slot = if matches!(scope, Scope::Names) { &self.created } else { &self.words[word] };
        Lsn::new(slot.load(Ordering::Acquire))
    }
}
