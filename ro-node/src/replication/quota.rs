//! Keeps an RO within its memory: it receives no more than it can hold, and stops when its state outgrows the quota.

use std::time::{Duration, Instant};

use headwater_node::memory::Memory;
use headwater_shard_log::{ShardLog, entries_memory, shards_memory};
use headwater_wal::checkpoint::Info;
use thiserror::Error;
use tracing::error;

use crate::state::State;

/// How long reception may wait for the received records to commit. The RW may in turn be waiting for this RO.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The RW's data exceeds this node's memory.
#[derive(Clone, Copy, Debug, Error)]
#[error("the data does not fit in this RO's memory; restart it with more memory or a higher memory_quota")]
pub(crate) struct TooSmall;

/// The memory bound of one link.
///
/// It acts only between records, so the received log has no gap, and usage exceeds the bound by about one record.
#[derive(Default)]
pub(crate) struct Quota {
    memory: Memory,
    /// The memory of the entries that are received and not applied.
    pub(crate) pending: u64,
    /// The state's usage after the last step.
    stored: u64,
    bound: u64,
    paused_since: Option<Instant>,
    exceeded: bool,
}

impl Quota {
    pub(crate) fn new(memory: Memory, pending: u64) -> Quota {
        Quota { memory, pending, ..Quota::default() }
    }

    /// Starts a step. Until a checkpoint is consistent, its shards together may exceed every state of the RW.
    #[inline]
    pub(crate) fn begin(&mut self, log: &ShardLog, is_consistent: bool) -> Result<(), TooSmall> {
        let plan = self.memory.plan();
        self.bound = if is_consistent { plan.replica_max } else { plan.replica_max.max(plan.recovery_max) };
        self.stored = log.memory_bytes();
        if self.exceeded { Err(TooSmall) } else { Ok(()) }
    }

    /// Whether another record may be received. The pending ones may free memory, so they are applied first.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.pending == 0 || self.stored + self.pending <= self.bound
    }

    /// Counts the memory of a received record's entries.
    #[inline]
    pub(crate) fn received(&mut self, bytes: u64) {
        self.pending += bytes;
        self.memory.allocated(bytes as usize);
    }

    /// Ends a step. Only growth stops the RO: one that starts above its bound can still follow truncates.
    #[inline]
    pub(crate) fn end(&mut self, log: &ShardLog, moved: bool) {
        if moved {
            let stored = log.memory_bytes();
            self.exceeded =
                stored > self.stored && (stored > self.bound || self.memory.lacks_address_space());
            self.paused_since = None;
            self.memory.observe(stored);
        } else if !self.has_room() {
            self.exceeded = self.paused_since.get_or_insert_with(Instant::now).elapsed() > PAUSE_MAX;
        }
    }
}

/// About the memory of a checkpoint's state. The file's size stands in for its data and names.
pub(crate) fn checkpoint_memory(info: &Info) -> u64 {
    entries_memory(info.entries, info.bytes).saturating_add(shards_memory(info.shards, 0))
}

impl State {
    /// Stops replication until the role ends. The node keeps its log, and still takes part in promotions.
    pub(crate) fn stop_as_too_small(&self) {
        let (used, quota) = (self.log.memory_bytes(), self.memory.plan().quota);
        error!(used, quota, "the data does not fit in memory; replication stopped");
        self.about.lock().why = TooSmall.to_string();
        self.too_small.store(true, std::sync::atomic::Ordering::Relaxed);
    }
}
