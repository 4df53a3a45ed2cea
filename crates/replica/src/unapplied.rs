//! An index of the shards that a large backlog of received records will change (R9).
//!
//! A commit of thousands of shards stamps so many slots that reads of other shards would wait for it. The replica
//! usually has the record before it commits (W2), and the record shows exactly which reads must wait.

use std::collections::VecDeque;
use std::sync::Arc;

use arc_swap::ArcSwap;
use headwater_protocol::Lsn;
use headwater_shard_log::Change;
use headwater_timestamp::{Position, Reached};
use headwater_wal::{Received, Record};
use xxhash_rust::xxh3::xxh3_64;

/// Fewer unapplied changes have no index. With the default slots, they delay at most 0.4 % of the unrelated heads.
pub(crate) const INDEXED_CHANGES_MIN: usize = 2048;
/// No change takes fewer bytes in the log.
const CHANGE_BYTES_MIN: u64 = 8;
/// A run with fewer shards is merged with the next, so that a read searches few runs.
const RUN_SHARDS_MIN: usize = 512;

/// The index of one link. Its applier updates it, and reads consult it without a lock.
pub(crate) struct Unapplied {
    /// Consecutive runs of records.
    runs: ArcSwap<Vec<Arc<Run>>>,
    /// The end of the last run that was ever added. It advances after `runs` has that run.
    end: Position,
}

/// Invariant: `shards` has the hash of every shard that a record in `(start, end]` changes, in ascending order.
struct Run {
    start: Lsn,
    end: Lsn,
    shards: Vec<u64>,
}

impl Unapplied {
    pub(crate) fn new() -> Unapplied {
        Unapplied { runs: ArcSwap::default(), end: Position::new(Lsn::ZERO) }
    }

    /// Whether the index shows that no record after `applied`, up to `lsn`, changes `shard`.
    pub(crate) fn is_unchanged(&self, shard: &str, applied: &Position, lsn: Lsn) -> bool {
        if self.end() < lsn {
            return false;
        }
        let runs = self.runs.load();
        // Loaded second, because the runs may have lost those that were applied meanwhile.
        let applied = applied.get();
        let is_covered = runs.first().is_some_and(|first| first.start <= applied)
            && runs.last().is_some_and(|last| last.end >= lsn);
        let hash = xxh3_64(shard.as_bytes());
        let mut relevant = runs.iter().filter(|run| run.end > applied && run.start < lsn);
        is_covered && relevant.all(|run| run.shards.binary_search(&hash).is_err())
    }

    /// The end of the last record that was indexed.
    pub(crate) fn end(&self) -> Lsn {
        self.end.get()
    }

    /// Waits until a record that ends at `lsn` or later is indexed. That may never happen.
    pub(crate) fn reaches(&self, lsn: Lsn) -> Reached<'_> {
        self.end.reached(lsn)
    }

    /// Indexes `pending`, which are all received records after `applied`.
    pub(crate) fn cover(&self, applied: Lsn, pending: &VecDeque<Received>) {
        let Some(end) = pending.back().map(|record| record.end) else { return };
        let before = self.runs.load();
        if before.last().is_some_and(|last| last.end == end) {
            return;
        }
        let mut runs = Vec::from_iter(before.iter().filter(|run| run.end > applied).cloned());
        let indexed = runs.last().map_or(applied, |last| last.end);
        let mut run = match runs.pop_if(|last| last.shards.len() < RUN_SHARDS_MIN) {
            Some(last) => Run { start: last.start, end, shards: last.shards.clone() },
            None => Run { start: indexed, end, shards: Vec::new() },
        };
        for received in pending.range(pending.partition_point(|record| record.end <= indexed)..) {
            for_each_shard(&received.record, |shard| run.shards.push(xxh3_64(shard.as_bytes())));
        }
        run.shards.sort_unstable();
        run.shards.dedup();
        runs.push(Arc::new(run));
        self.runs.store(Arc::new(runs));
        self.end.advance(end);
    }

    /// Frees the index. Reads then rely on timestamps alone.
    pub(crate) fn clear(&self) {
        if !self.runs.load().is_empty() {
            self.runs.store(Arc::default());
        }
    }
}

/// Whether enough changes for an index can lie between `applied` and `lsn`.
pub(crate) fn is_far_ahead(lsn: Lsn, applied: Lsn) -> bool {
    lsn.get().saturating_sub(applied.get()) >= INDEXED_CHANGES_MIN as u64 * CHANGE_BYTES_MIN
}

/// The number of changes that a record counts for.
pub(crate) fn changes(record: &Record) -> usize {
    match record.plain() {
        Record::Commit(steps) => steps.len(),
        _ => 1,
    }
}

/// Visits the shards that the RW stamps for `record`.
fn for_each_shard(record: &Record, mut visit: impl FnMut(&str)) {
    match record.plain() {
        Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. }) => {
            visit(shard.as_str());
        }
        Record::Commit(steps) => steps.iter().for_each(|step| visit(step.shard.as_str())),
        Record::EpochStart(..) | Record::Close | Record::Format | Record::Format4 | Record::Erasure => {}
        other => unreachable!("a record of format {} needs its shards indexed", other.format()),
    }
}

#[cfg(test)]
mod tests;
