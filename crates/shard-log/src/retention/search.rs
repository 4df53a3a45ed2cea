//! A search through the oldest evicted entries of a shard.

use std::ops::{Range, RangeInclusive};

use headwater_protocol::{Entry, Lsn, PackedMeta, ShardName};

use super::Limits;
use crate::{Cold, entries_memory};

/// Where a search ends.
#[derive(Clone, Copy)]
#[allow(clippy::large_enum_variant, reason = "a pass has one page of searches at a time")]
pub(super) enum Goal {
    /// After at least this much data.
    Bytes(u64),
    /// At the first entry that has not expired.
    Age(Limits),
}

/// Passes entries in order, without gaps. Wherever it stops, all that it has passed precede its goal (T2).
pub struct Search {
    /// The shard.
    pub shard: ShardName,
    /// The entries that it may still pass. It is complete when there are none.
    pub left: Range<u64>,
    /// Bounds on their LSNs.
    pub lsns: RangeInclusive<Lsn>,
    goal: Goal,
    pub(super) passed_bytes: u64,
    /// The size of the entries that it has read and found expired.
    pub(super) expired_bytes: u64,
    /// The time of the entry that has not expired.
    pub(super) found_ms: Option<u64>,
}

impl Search {
    pub(super) fn new(shard: &ShardName, cold: &Cold, from: u64, goal: Goal) -> Search {
        let (left, lsns) = (from..cold.seqnos().end, *cold.lsn_of(from).start()..=cold.last_lsn());
        Search { shard: shard.clone(), left, lsns, goal, passed_bytes: 0, expired_bytes: 0, found_ms: None }
    }

    /// Passes a whole run of entries, if their total size alone decides that.
    pub fn pass_run(&mut self, seqnos: &Range<u64>, data_bytes: u64) -> bool {
        let passes = seqnos.start == self.left.start
            && seqnos.end <= self.left.end
            && matches!(self.goal, Goal::Bytes(goal) if self.passed_bytes + data_bytes < goal);
        if passes {
            (self.left.start, self.passed_bytes) = (seqnos.end, self.passed_bytes + data_bytes);
        }
        passes
    }

    /// Passes an entry, or ends at it. It ignores all but the next one.
    pub fn visit(&mut self, entry: &Entry, meta: PackedMeta) {
        if self.left.is_empty() || entry.seqno.get() != self.left.start {
            return;
        }
        if let Goal::Age(limits) = self.goal {
            let time_ms = limits.time_of(meta);
            if !limits.has_expired(time_ms) {
                self.left.end = self.left.start;
                self.found_ms = Some(time_ms);
                return;
            }
            self.expired_bytes += entries_memory(1, entry.data.len() as u64);
        }
        self.left.start += 1;
        self.passed_bytes += entry.data.len() as u64;
        if matches!(self.goal, Goal::Bytes(goal) if self.passed_bytes >= goal) {
            self.left.end = self.left.start;
        }
    }
}
