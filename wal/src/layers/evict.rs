//! Writes the oldest resident entries to a new layer, and then evicts them (H2).

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use headwater_protocol::{Lsn, Seqno};
use headwater_shard_log::{Relief, Shard};
use parking_lot::Mutex;

use super::create::Draft;
use super::maintenance::TICK;
use super::{Limits, Worker, policy};
use crate::error::FileError;
use crate::reserve::check_free;

/// The most entries, and about the most bytes of data, that are read per acquisition of a shard's lock.
const SLICE_ENTRIES: u64 = 256;
const SLICE_BYTES: u32 = 256 << 10;
/// A census scans all shards for evictable memory. Periodic ones are at least this multiple of their duration apart.
const CENSUS_PAUSE_FACTOR: u32 = 100;

/// Tells the evicting thread when to work, and writers whether to wait for it (H6).
#[derive(Default)]
pub(super) struct Pressure {
    /// The bytes of memory that eviction cannot free, as of the last census, or the lowest total usage since if that is
    /// less. Later growth counts as evictable until the next census.
    unevictable: AtomicU64,
    /// Set while a write waits for an eviction to free memory.
    pub(super) is_urgent: AtomicBool,
    /// Eviction pauses until this LSN is applied; 0 if it is not paused. Set when the entries to evict are ahead of the
    /// applied LSN, as after loading a checkpoint.
    resume_at: AtomicU64,
    pub(super) thread: Mutex<Option<Thread>>,
    error: Mutex<Option<String>>,
}

impl Pressure {
    pub(super) fn unevictable(&self) -> u64 {
        self.unevictable.load(Relaxed)
    }

    pub(super) fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    pub(super) fn observe(&self, limits: Limits, used: u64) {
        if used < self.unevictable() {
            self.unevictable.store(used, Relaxed);
        } else if self.is_due(limits, used) {
            self.wake();
        }
    }

    pub(super) fn relieve(&self, limits: Limits, used: u64) -> Relief {
        if limits.offloading(None) == Limits::default() || used < self.unevictable() + limits.batch_min() {
            return Relief::None;
        }
        self.is_urgent.store(true, Relaxed);
        let relief = if self.resume_at.load(Relaxed) > 0 { Relief::AfterReplay } else { Relief::Coming };
        if self.wake() { self.error().map_or(relief, Relief::Blocked) } else { Relief::None }
    }

    fn threshold(&self, limits: Limits) -> u64 {
        if self.is_urgent.load(Relaxed) { limits.batch_min() } else { limits.threshold(self.unevictable()) }
    }

    fn is_due(&self, limits: Limits, used: u64) -> bool {
        used.saturating_sub(self.unevictable()) >= self.threshold(limits)
    }

    /// Wakes the eviction thread. Returns false if none is running.
    fn wake(&self) -> bool {
        self.thread.lock().as_ref().map(Thread::unpark).is_some()
    }
}

impl Worker {
    /// Evicts entries until the state is within its limits. If it already is, this takes only a few atomic loads.
    pub fn evict_excess(&self) -> Result<(), FileError> {
        while self.store.pressure.is_due(self.store.limits, self.log.memory_bytes()) && self.evict_batch()? {}
        Ok(())
    }

    /// Writes the entries up to `end`, which must be applied and not before the format record, and evicts them. Returns
    /// whether there was anything to do.
    pub fn evict_to(&self, end: Lsn) -> Result<bool, FileError> {
        let _extending = self.store.extending.lock();
        let range = self.store.end()..end;
        if !range.is_empty() {
            self.write(range.clone())?;
        }
        Ok(self.log.evict(self.store.end()) > 0 || !range.is_empty())
    }

    pub(super) fn run_evictions(&self) {
        let (pressure, mut last_census) = (&self.store.pressure, (0, Instant::now()));
        while !self.is_stopped() {
            self.store.sweep();
            let mut result = self.evict_excess();
            pressure.is_urgent.store(false, Relaxed);
            // Recount `unevictable` periodically: an append makes the shard's previous head evictable, which the total
            // memory usage does not show.
            let (used, began) = (self.log.memory_bytes(), Instant::now());
            if pressure.unevictable() > 0 && used != last_census.0 && began >= last_census.1 && result.is_ok()
            {
                pressure.unevictable.store(used.saturating_sub(self.log.census().evictable), Relaxed);
                last_census = (used, began + TICK.max(began.elapsed() * CENSUS_PAUSE_FACTOR));
                result = self.evict_excess();
            }
            if self.report(result, &pressure.error) {
                thread::park_timeout(TICK);
            } else {
                self.sleep(Duration::from_secs(1));
            }
        }
    }

    /// Evicts the oldest entries if that is due, and writes at most one layer for them. Returns whether it did either.
    fn evict_batch(&self) -> Result<bool, FileError> {
        let (_working, pressure) = (self.store.working.read(), &self.store.pressure);
        // Entries from before the format record have no LSN, so they all go into the first layer. That layer must
        // therefore reach the format record.
        let Some(first_end) = self.log.features().meta_since else { return Ok(false) };
        if (self.progress)().is_none_or(|progress| progress.applied.get() < pressure.resume_at.load(Relaxed))
        {
            return Ok(false);
        }
        pressure.resume_at.store(0, Relaxed);
        let (before, census) = (self.log.memory_bytes(), self.log.census());
        let used = before.min(self.log.memory_bytes());
        pressure.unevictable.store(used.saturating_sub(census.evictable), Relaxed);
        let threshold = pressure.threshold(self.store.limits);
        let Some(end) = policy::eviction_end(&census, threshold, self.store.end()) else { return Ok(false) };
        let Some(progress) = (self.progress)() else { return Ok(false) };
        let has_progressed = progress.applied >= first_end
            && self.evict_to(self.fit(end.clamp(first_end, progress.applied), first_end)?)?;
        if end.max(first_end) > progress.applied {
            // Pause until replay has advanced by a batch, or each replayed record would get a layer of its own.
            let after_batch = progress.applied.get() + self.store.limits.batch_min();
            pressure.resume_at.store(after_batch.min(progress.newest.get()), Relaxed);
        }
        pressure.is_urgent.store(false, Relaxed);
        *pressure.error.lock() = None;
        Ok(has_progressed)
    }

    /// The end for the next layer. `end` comes from sampling, which can miss large entries, so this halves the layer's
    /// range while it holds too much data, but not below `end_min`.
    fn fit(&self, mut end: Lsn, end_min: Lsn) -> Result<Lsn, FileError> {
        let (start, bytes_max) = (self.store.end(), 2 * policy::LAYER_BYTES_MAX);
        loop {
            let (bytes, half) =
                (self.log.memory_in(&(start..end), bytes_max), start.advance(end.since(start) / 16 * 8));
            if bytes <= bytes_max || half <= start.max(end_min) {
                if self.store.pressure.error().is_some() && self.store.dir.exists() {
                    // The previous eviction failed. Retry only if the layer fits on the disk, so that it does not take
                    // the last free space from the log, checkpoints and compaction.
                    check_free(&self.store.dir, bytes)
                        .map_err(|error| FileError { op: "store a history file in", ..error })?;
                }
                return Ok(end);
            }
            end = half;
        }
    }

    /// Writes the resident entries of `range` to a layer. The caller holds `extending`.
    pub(super) fn write(&self, range: Range<Lsn>) -> Result<(), FileError> {
        let mut draft = Draft::new(&self.store, range)?;
        for name in self.log.shards_where(|shard| !shard.resident_in(&draft.range).is_empty()) {
            let mut next = Some(0);
            while let Some(from) = next {
                self.check_stop()?;
                let slice = |shard: &Shard| {
                    let seqnos = shard.resident_in(&draft.range);
                    let from = Seqno::new(from.max(seqnos.start)).ok()?;
                    let left = seqnos.end.saturating_sub(from.get());
                    let entries = shard.scan(from, left.min(SLICE_ENTRIES) as u32, SLICE_BYTES).entries;
                    let next = Some(from.get() + entries.len() as u64).filter(|next| *next < seqnos.end);
                    Some((Vec::from_iter(shard.metas(&entries)), entries, next))
                };
                let (metas, entries, after) =
                    self.log.read(name.as_str(), slice).flatten().unwrap_or_default();
                for (entry, meta) in entries.into_iter().zip(metas) {
                    draft.push(name.as_str().as_bytes(), entry, meta)?;
                }
                next = after;
            }
        }
        draft.publish(self.durable_horizon()?)
    }
}
