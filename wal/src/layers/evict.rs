//! Writes the oldest resident entries to a new layer, and then evicts them (H2). If memory is short, that includes heads (H11).

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use headwater_protocol::{Lsn, Seqno};
use headwater_shard_log::{Census, HeadCensus, Shard, ShardLog};

use super::create::Draft;
use super::{LayerStore, Worker, policy};
use crate::error::FileError;
use crate::reserve::check_free;

/// The most entries, and about the most bytes of data, that are read per acquisition of a shard's lock.
const SLICE_ENTRIES: u64 = 256;
const SLICE_BYTES: u32 = 256 << 10;

impl LayerStore {
    /// Evicts the heads that were last used by `used_by` and that its layers have, and returns their number.
    pub fn evict_heads(&self, log: &ShardLog, used_by: u64) -> u64 {
        let _extending = self.extending.lock();
        let is_valid = self.validity();
        log.evict_heads(used_by, |lsn| is_valid(lsn) == Some(true))
    }

    /// Evicts heads without writing a layer, while no thread does so.
    pub(super) fn evict_heads_in_recovery(&self, log: &ShardLog) {
        let used = log.memory_bytes();
        if self.limits.is_short_in_recovery(used, self.pressure.recovered.load(Relaxed)) {
            let is_valid = self.validity();
            let census = log.head_census(|lsn| is_valid(lsn) == Some(true));
            if let Some((used_by, _)) =
                policy::oldest_heads(&census, self.limits.excess_heads(used, census.bytes(), false))
            {
                self.evict_heads(log, used_by);
            }
            self.pressure.recovered.store(log.memory_bytes(), Relaxed);
        }
    }

    /// Tells whether the layer of an LSN can be read, if there is one. Otherwise its heads may have no other copy.
    fn validity(&self) -> impl Fn(Lsn) -> Option<bool> + use<> {
        let layers = self.layers();
        let has_archive = self.offloading.error.lock().is_none();
        move |lsn| {
            let layer = layers.get(layers.partition_point(|layer| layer.name.to < lsn))?;
            Some(!layer.is_corrupt() && (has_archive || !layer.is_offloaded()))
        }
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

    /// Finds out what can be evicted, and tells the writers.
    pub(super) fn census(&self) -> (Census, HeadCensus) {
        let before = self.log.memory_bytes();
        let entries = self.log.census();
        let kept = before.min(self.log.memory_bytes()).saturating_sub(entries.evictable);
        let mut heads = HeadCensus::default();
        if self.store.limits.may_evict_heads(kept) {
            let is_valid = self.store.validity();
            heads = self.log.head_census(|lsn| is_valid(lsn) != Some(false));
        }
        self.store.pressure.set(kept, heads.bytes());
        (entries, heads)
    }

    /// Evicts the oldest entries if that is due, and writes at most one layer for them. Returns whether it did either.
    fn evict_batch(&self) -> Result<bool, FileError> {
        let _working = self.store.working.read();
        let pressure = &self.store.pressure;
        // Entries from before the format record have no LSN, so they all go into the first layer. That layer must
        // therefore reach the format record.
        let Some(first_end) = self.log.features().meta_since else { return Ok(false) };
        if (self.progress)().is_none_or(|progress| progress.applied.get() < pressure.resume_at.load(Relaxed))
        {
            return Ok(false);
        }
        pressure.resume_at.store(0, Relaxed);
        let limits = self.store.limits;
        let (entries, heads) = self.census();
        let is_urgent = pressure.is_urgent.load(Relaxed);
        let end = policy::eviction_end(&entries, pressure.threshold(limits), self.store.end());
        // A waiting write takes the memory of other entries first.
        let heads = policy::oldest_heads(&heads, pressure.excess_heads(limits, is_urgent && end.is_none()));
        let Some(end) = end.max(heads.map(|(_, end)| end)) else { return Ok(false) };
        let Some(progress) = (self.progress)() else { return Ok(false) };
        let mut has_progressed = Ok(false);
        if progress.applied >= first_end {
            has_progressed = self
                .fit(end.clamp(first_end, progress.applied), first_end)
                .and_then(|end| self.evict_to(end));
        }
        // Even if no layer can be written, the heads in earlier ones can leave.
        let has_evicted_heads =
            heads.is_some_and(|(used_by, _)| self.store.evict_heads(&self.log, used_by) > 0);
        if has_evicted_heads {
            self.census();
        }
        let has_progressed = has_progressed? || has_evicted_heads;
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
    pub(super) fn fit(&self, mut end: Lsn, end_min: Lsn) -> Result<Lsn, FileError> {
        let start = self.store.end();
        let bytes_max = 2 * policy::LAYER_BYTES_MAX;
        loop {
            let bytes = self.log.memory_in(&(start..end), bytes_max);
            let half = start.advance(end.since(start) / 16 * 8);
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
        let began = self.applied();
        let mut draft = Draft::new(&self.store, range.clone())?;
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
        if self.publish(draft, began)? { Ok(()) } else { self.write(range) }
    }
}
