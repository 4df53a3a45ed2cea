//! Tells the evicting thread when to work, and writers whether to wait for it (H6).

use std::sync::atomic::{
    AtomicBool, AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
};
use std::thread::Thread;

use headwater_shard_log::Relief;
use parking_lot::Mutex;

use super::Limits;

#[derive(Default)]
pub(super) struct Pressure {
    /// The usage without the entries below the heads, as of the last census, or the lowest total usage since if that is
    /// less. Later growth counts as evictable until the next census.
    kept: AtomicU64,
    /// The part of `kept` that the eviction of heads could free at that census.
    heads: AtomicU64,
    /// The usage after recovery last evicted heads.
    pub(super) recovered: AtomicU64,
    /// Set while a write waits for an eviction to free memory.
    pub(super) is_urgent: AtomicBool,
    /// Eviction pauses until this LSN is applied; 0 if it is not paused. Set when the entries to evict are ahead of the
    /// applied LSN, as after loading a checkpoint.
    pub(super) resume_at: AtomicU64,
    pub(super) thread: Mutex<Option<Thread>>,
    pub(super) error: Mutex<Option<String>>,
}

impl Pressure {
    pub(super) fn kept(&self) -> u64 {
        self.kept.load(Acquire)
    }

    /// Stores a census. A writer that sees the new usage also sees which of it can be freed.
    pub(super) fn set(&self, kept: u64, heads: u64) {
        self.heads.store(heads, Relaxed);
        self.kept.store(kept, Release);
    }

    /// See [`Limits::excess_heads`].
    pub(super) fn excess_heads(&self, limits: Limits, is_urgent: bool) -> u64 {
        limits.excess_heads(self.kept(), self.heads.load(Relaxed), is_urgent)
    }

    pub(super) fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    pub(super) fn observe(&self, limits: Limits, used: u64) {
        if used < self.kept() {
            self.kept.store(used, Relaxed);
        } else if self.is_due(limits, used) {
            self.wake();
        }
    }

    pub(super) fn relieve(&self, limits: Limits, used: u64) -> Relief {
        if !limits.evicts()
            || (used < self.kept() + limits.batch_min() && self.excess_heads(limits, true) == 0)
        {
            return Relief::None;
        }
        self.is_urgent.store(true, Relaxed);
        let relief = if self.resume_at.load(Relaxed) > 0 { Relief::AfterReplay } else { Relief::Coming };
        if self.wake() { self.error().map_or(relief, Relief::Blocked) } else { Relief::None }
    }

    pub(super) fn threshold(&self, limits: Limits) -> u64 {
        if self.is_urgent.load(Relaxed) { limits.batch_min() } else { limits.threshold(self.kept()) }
    }

    pub(super) fn is_due(&self, limits: Limits, used: u64) -> bool {
        used.saturating_sub(self.kept()) >= self.threshold(limits)
            || self.excess_heads(limits, self.is_urgent.load(Relaxed)) > 0
    }

    /// Wakes the eviction thread. Returns false if none is running.
    fn wake(&self) -> bool {
        self.thread.lock().as_ref().map(Thread::unpark).is_some()
    }
}
