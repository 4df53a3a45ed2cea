//! Checks a write against the memory quota.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;

use headwater_node::memory::{Demand, Frees, Memory};
use headwater_protocol::commit::{Commit, Operation};
use headwater_protocol::status::MemoryStatus;
use headwater_protocol::{Error, ShardName, retention};
use headwater_shard_log::{
    Change, Relief, Shard, ShardLog, Step, entries_memory, metas_memory, shard_memory,
};

use super::{Decided, State, Write, Writer};
use crate::write::condition::CommitCondition;

/// The reason for rejecting a write that did not get room from an eviction in time.
pub(crate) const EVICTION_BEHIND: &str =
    "writes arrive faster than older entries move to disk; nothing was written";

pub(crate) type Decide = dyn FnOnce(&Writer, CommitCondition) -> Decided + Send;

/// A write that waits for an eviction (H6).
pub(crate) struct Deferred {
    /// An upper bound on the memory that it adds.
    pub(crate) added: u64,
    /// Its next attempt, which can be deferred again.
    pub(crate) decide: Box<Decide>,
}

impl Decided {
    #[cold]
    pub(super) fn deferred(
        added: u64,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided + Send + 'static,
    ) -> Decided {
        let deferred = Some(Deferred { added, decide: Box::new(decide) });
        Decided { deferred, ..Decided::refused(Error::Overloaded(EVICTION_BEHIND.into())) }
    }
}

/// An upper bound on the memory that an append adds.
#[inline]
pub(super) fn append_memory(shard: &ShardName, data_bytes: usize) -> u64 {
    entries_memory(1, data_bytes as u64) + metas_memory(1) + shard_memory(shard)
}

/// An upper bound on the memory that a commit adds.
pub(super) fn commit_memory(commit: &Commit) -> u64 {
    let (mut memory, mut previous) = (0, None);
    for operation in &commit.operations {
        if !matches!(operation, Operation::Truncate { .. } | Operation::Delete { .. }) {
            let shard = operation.shard();
            // Consecutive appends create their shard at most once.
            let counted = if previous.replace(shard) == Some(shard) { shard_memory(shard) } else { 0 };
            memory += append_memory(shard, operation.data().len()) - counted;
        }
    }
    memory
}

/// The cumulative memory of this epoch's records at three stages: appended to the WAL, taken for commit, and visible.
///
/// `visible <= taken <= appended`. A record leaves `appended - visible` only after the shard log counts it, so the
/// usage is never too low.
#[derive(Default)]
pub(super) struct Added {
    pub(super) appended: u64,
    pub(super) taken: u64,
    pub(super) visible: u64,
}

impl Added {
    pub(super) fn uncommitted(&self) -> u64 {
        self.appended - self.visible
    }
}

impl Writer {
    /// Enforces the quota of `memory`.
    pub(crate) fn with_memory(self, memory: Memory) -> Writer {
        Writer { memory, ..self }
    }

    /// Whether a write that adds up to `added` bytes would now be deferred. It takes no writer lock.
    pub(crate) fn awaits_eviction(&self, added: u64) -> bool {
        self.needs_eviction(self.log.memory_bytes(), self.uncommitted.load(Relaxed), added)
    }

    #[inline]
    fn needs_eviction(&self, stored: u64, uncommitted: u64, added: u64) -> bool {
        added > 0
            && !self.memory.is_within_quota(stored + uncommitted + added)
            && self.log.relieve(uncommitted) == Relief::Coming
    }

    pub(crate) fn memory_status(&self) -> Option<MemoryStatus> {
        let uncommitted = self.uncommitted.load(Relaxed);
        self.memory.rw_status(self.log.memory_bytes(), uncommitted)
    }
}

/// The memory of a new entry without its data.
#[inline]
fn entry_overhead() -> u64 {
    entries_memory(1, 0) + metas_memory(1)
}

impl State {
    /// Whether a write that adds up to `added` bytes has to wait for an eviction (H6).
    ///
    /// Pass the same `stored` to [`State::admit`], under the same lock. No other write can then take the room, and
    /// records that are applied in between do not count twice.
    #[inline]
    pub(super) fn must_defer(&self, stored: u64, added: u64, writer: &Writer) -> bool {
        writer.needs_eviction(stored, self.added.uncommitted(), added)
    }

    /// Returns an upper bound on the memory that `write` adds, if it is admitted.
    #[inline]
    pub(super) fn admit(&self, write: &Write, stored: u64, writer: &Writer) -> Result<u64, Error> {
        let added = match write {
            Write::One(Change::Truncate { .. }, _) | Write::Format(_) | Write::Erasure => return Ok(0),
            Write::One(Change::Append { shard, seqno, data }, lo) => {
                // An idle shard grows about as much as a new one.
                let may_be_new = lo == seqno || writer.log.idle_shards() > 0;
                entry_overhead() + data.len() as u64 + if may_be_new { shard_memory(shard) } else { 0 }
            }
            // Counting every shard as new saves the lookups.
            Write::Commit(steps) => {
                let runs = steps.chunk_by(|a, b| a.shard == b.shard);
                added_entries(steps, entry_overhead())
                    + runs.map(|run| shard_memory(&run[0].shard)).sum::<u64>()
            }
        };
        if writer.memory.has_room(stored, self.added.uncommitted(), added) {
            return Ok(added);
        }
        self.admit_near_quota(write, stored, added, writer)
    }

    #[cold]
    fn admit_near_quota(
        &self,
        write: &Write,
        stored: u64,
        added: u64,
        writer: &Writer,
    ) -> Result<u64, Error> {
        let log = &writer.log;
        let demand = match write {
            // Policy changes are exempt from the quota: they can free memory, and their shard's size is bounded.
            Write::One(Change::Append { shard, .. }, _) if shard.as_str() == retention::SHARD => {
                return Ok(added);
            }
            Write::Commit(steps) if steps.iter().all(|step| step.shard.as_str() == retention::SHARD) => {
                return Ok(added);
            }
            Write::One(..) | Write::Format(_) | Write::Erasure => Demand::new(added, 0),
            Write::Commit(steps) => {
                let adding = steps.iter().filter(|step| step.kind.adds());
                let shards: HashSet<_> = adding.map(|step| &step.shard).collect();
                let new = shards.into_iter().filter(|shard| {
                    self.interval(log, shard).is_none_or(|s| s.deleted)
                        || log.read(shard.as_str(), Shard::is_idle) == Some(true)
                });
                let added = added_entries(steps, entry_overhead()) + new.map(shard_memory).sum::<u64>();
                Demand::new(added, freed(steps, entry_overhead(), log, added))
            }
        };
        let uncommitted = self.added.uncommitted();
        // Memory may have been freed since `stored` was read. Under the writer lock, any growth is already in
        // `uncommitted`, and must not count twice.
        let stored = || stored.min(log.memory_bytes());
        let is_short = demand.frees == Frees::Nothing
            && !writer.memory.is_within_quota(stored() + uncommitted + demand.added);
        let relief = if is_short { log.relieve(uncommitted) } else { Relief::None };
        if relief == Relief::Coming {
            // The estimate of the fragmentation, or of the evictable memory, has changed since `must_defer`.
            return Err(Error::Overloaded(EVICTION_BEHIND.into()));
        }
        match (writer.memory.admit(stored(), uncommitted, demand), relief) {
            (Err(_), Relief::Blocked(why)) => Err(Error::MemoryQuota(format!(
                "older entries cannot move to disk: {why}; nothing was written"
            ))),
            (admitted, _) => admitted.map(|()| demand.added),
        }
    }
}

fn added_entries(steps: &[Step], overhead: u64) -> u64 {
    steps.iter().filter(|step| step.kind.adds()).map(|step| overhead + step.data.len() as u64).sum()
}

/// A lower bound on the memory that the steps free. Counting stops at `enough`, which bounds the time under the lock.
fn freed(steps: &[Step], overhead: u64, log: &ShardLog, enough: u64) -> u64 {
    let mut freed = 0u64;
    for step in steps.iter().filter(|step| !step.kind.adds()) {
        let starts = |shard: &Shard| (shard.first_resident().max(step.first), shard.meta_start());
        let (first, meta_start) = log.read(step.shard.as_str(), starts).unwrap_or((step.first, 0));
        let count = (step.last.get() + 1).saturating_sub(first.get());
        let older = meta_start.saturating_sub(first.get()).min(count);
        freed = freed.saturating_add(entries_memory(older, (count - older).saturating_mul(overhead)));
        if freed >= enough {
            break;
        }
        let data = log.visit(step.shard.as_str(), first, |_, entries| {
            entries.take(count as usize).map(|data| data.len() as u64).sum()
        });
        freed += data.unwrap_or(0);
    }
    freed
}
