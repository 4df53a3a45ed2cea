//! Moves entries out of memory, and counts them.
//!
//! H2: an eviction is no change. It takes only its map's lock, moves no bound or LSN, and wakes no watch.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardInfo, ShardName};

use super::ShardLog;
use crate::map::hash_of;
use crate::{Cold, ColdStore, Relief, Shard, entries_memory};

/// The entries that are evicted, or the shards that are visited, under one lock.
const SLICE: usize = 1024;
/// The approximate number of samples in a [`Census`].
const SAMPLES: u64 = 16_384;

/// The evicted entries of all shards. The sums wrap, because a checkpoint can claim any size.
#[derive(Default)]
pub(super) struct Evicted {
    pub(super) entries: u64,
    pub(super) data_bytes: u64,
    removals: u64,
}

/// How a log's memory is spread over its LSNs.
#[derive(Default, Debug)]
pub struct Census {
    /// The memory of the resident entries below the heads.
    pub evictable: u64,
    /// The memory that each sample stands for.
    pub sample_bytes: u64,
    /// The LSNs of some resident entries, ascending, and whether each is a head.
    pub samples: Vec<(Lsn, bool)>,
}

/// Picks evenly spaced bytes from a sequence of sizes.
#[derive(Clone, Copy)]
pub(super) struct Sampler {
    pub(super) stride: u64,
    next: u64,
}

impl Sampler {
    pub(super) fn new(total: u64) -> Sampler {
        Sampler { stride: (total / SAMPLES).max(256), next: 0 }
    }

    /// The offsets of the samples within the next `bytes`.
    #[inline]
    pub(super) fn pass(&mut self, bytes: u64) -> impl Iterator<Item = u64> + use<> {
        let Sampler { stride, next: first } = *self;
        let count = if first < bytes { (bytes - first).div_ceil(stride) } else { 0 };
        self.next = first + count * stride - bytes;
        (0..count).map(move |index| first + index * stride)
    }
}

impl ShardLog {
    /// Creates a log that can evict entries to `store`. Its [`visit`](ShardLog::visit), [`scan`](ShardLog::scan) and
    /// [`digest`](ShardLog::digest) cover only the resident ones.
    pub fn with_store(store: Arc<dyn ColdStore>) -> ShardLog {
        ShardLog { store: Some(store), ..ShardLog::new() }
    }

    /// Where its evicted entries are.
    #[inline]
    pub fn store(&self) -> Option<&Arc<dyn ColdStore>> {
        self.store.as_ref()
    }

    /// Whether a shard may have evicted entries.
    #[inline]
    pub fn has_evicted(&self) -> bool {
        self.has_evicted.load(Relaxed)
    }

    /// The number of evicted entries, and the size of their data.
    pub fn evicted(&self) -> (u64, u64) {
        let evicted = self.evicted.lock();
        (evicted.entries, evicted.data_bytes)
    }

    /// Changes whenever evicted entries are removed, or loaded from a checkpoint.
    pub fn cold_removals(&self) -> u64 {
        self.evicted.lock().removals + self.loads()
    }

    /// Returns [`ShardLog::memory_bytes`], and starts an eviction if one is due. Call it after a batch of changes.
    #[inline]
    pub fn observe_memory(&self) -> u64 {
        let used = self.memory_bytes();
        if let Some(store) = &self.store {
            store.observe(used);
        }
        used
    }

    /// Requests an eviction, because the state and `pending` bytes of entries leave too little room.
    #[cold]
    pub fn relieve(&self, pending: u64) -> Relief {
        let store = self.store().filter(|_| self.features().meta_since.is_some());
        store.map_or(Relief::None, |store| store.relieve(self.memory_bytes() + pending))
    }

    /// Calls `visit` under a lock, at least once for each shard that exists throughout. It can see part of a commit.
    pub fn for_each_shard(&self, mut visit: impl FnMut(&ShardName, &Shard)) {
        // By name, because a shard can become idle or active meanwhile.
        for name in self.all_shards() {
            self.read(name.as_str(), |shard| visit(&name, shard));
        }
    }

    /// The sorted names of the shards that exist throughout, and of some others. It holds no lock between items.
    pub fn all_shards(&self) -> impl Iterator<Item = ShardName> {
        // New names must not keep it from ending.
        let (mut after, last) = (None, self.last_name());
        std::iter::from_fn(move || {
            let (names, _) = (after < last)
                .then(|| self.shards("", after.as_ref().map(ShardName::as_str), SLICE as u32))?;
            after = Some(names.last()?.clone());
            Some(names)
        })
        .flatten()
    }

    /// Like [`ShardLog::for_each_shard`], for those that are not idle. It is several times faster.
    pub(super) fn for_each_active(&self, mut visit: impl FnMut(&ShardName, &Shard)) {
        for map in &self.maps {
            // Backwards, because a deletion moves the last shard forward.
            let mut end = usize::MAX;
            while end > 0 {
                let map = map.read();
                let shards = map.iter().as_slice();
                end = end.min(shards.len());
                let start = end.saturating_sub(SLICE);
                shards[start..end].iter().for_each(|(name, shard)| visit(name, shard));
                end = start;
            }
        }
    }

    /// The sorted names of the shards that `wanted` accepts, of those that have a resident entry throughout.
    pub fn shards_where(&self, wanted: impl Fn(&Shard) -> bool) -> Vec<ShardName> {
        let mut names = self.unsorted_where(wanted);
        names.sort_unstable();
        names.dedup();
        names
    }

    /// In the order of the maps. A name can repeat.
    fn unsorted_where(&self, wanted: impl Fn(&Shard) -> bool) -> Vec<ShardName> {
        let mut names = Vec::new();
        self.for_each_active(|name, shard| names.extend(wanted(shard).then(|| name.clone())));
        names
    }

    /// Samples the resident entries. Its time follows the number of active shards.
    pub fn census(&self) -> Census {
        let [mut entries, mut heads] = [Sampler::new(self.memory_bytes()); 2];
        let mut census = Census { sample_bytes: entries.stride, ..Census::default() };
        self.for_each_active(|_, shard| {
            let (older, head) = shard.memory();
            census.evictable += older;
            census.samples.extend(entries.pass(older).map(|at| (shard.lsn_at_fraction(at, older), false)));
            census.samples.extend(heads.pass(head).map(|_| (shard.meta(shard.head()).lsn(), true)));
        });
        census.samples.sort_unstable();
        census
    }

    /// The memory of the resident entries that belong in a layer of `range`. Counting stops beyond `enough`.
    pub fn memory_in(&self, range: &Range<Lsn>, enough: u64) -> u64 {
        let mut bytes = 0;
        self.for_each_active(|_, shard| {
            let seqnos = shard.resident_in(range);
            let Ok(first) = Seqno::new(seqnos.start) else { return };
            for (_, data) in seqnos.zip(shard.entries_from(first)) {
                if bytes > enough {
                    return;
                }
                bytes += entries_memory(1, data.len() as u64);
            }
        });
        bytes
    }

    /// Frees the entries up to `end`, except heads, and returns their number. The store must have them all (H2).
    pub fn evict(&self, end: Lsn) -> u64 {
        assert!(self.store.is_some() && end > Lsn::ZERO, "no store has these entries");
        let mut total = 0;
        for name in self.unsorted_where(|shard| shard.evictable(end) > 0) {
            loop {
                let evicted = self.change_shard(&name, |shard| {
                    self.change_cold(shard, |shard| {
                        let (entries, size) = shard.evict(shard.evictable(end).min(SLICE));
                        self.uncount(size);
                        entries
                    })
                });
                let count = evicted.map_or(0, |entries| entries.len());
                total += count as u64;
                if count < SLICE {
                    break;
                }
            }
        }
        total
    }

    /// Replaces the size in `earlier`: the shard's evicted entries, at some time after its last load or correction.
    pub fn correct_size(&self, name: &ShardName, earlier: &Cold, data_bytes: u64) {
        self.change_shard(name, |shard| {
            self.change_cold(shard, |shard| shard.correct_size(earlier, data_bytes))
        });
    }

    /// For an embedded replica: drops all but a shard's newest `count` entries, and keeps its bounds and size.
    pub fn keep_newest(&self, name: &ShardName, count: u64) {
        self.change_shard(name, |shard| {
            let drop_older = |shard: &mut Shard| shard.keep_newest(count as usize);
            let (entries, size) =
                (shard.size().entries > count).then(|| self.change_cold(shard, drop_older))?;
            self.uncount(size);
            Some(entries)
        });
    }

    /// Takes a size that is [unknown](Cold::UNKNOWN_BYTES) from a node's state of the shard, if that is at the same LSN.
    pub fn learn_size(&self, known: &ShardInfo) {
        self.change_shard(&known.name, |shard| {
            if (shard.data_bytes(), shard.head(), shard.bounds().lsn)
                == (Cold::UNKNOWN_BYTES, known.head, known.lsn)
            {
                self.change_cold(shard, |shard| shard.set_dropped(known.lo, known.data_bytes));
            }
        });
    }

    /// Truncates a shard. Returns the resident entries to free, and the number of all removed ones. The error is the head.
    #[inline(always)]
    pub(super) fn cut(
        &self,
        shard: &mut Shard,
        cut: Seqno,
        lsn: Lsn,
    ) -> Result<(VecDeque<Bytes>, u64), Seqno> {
        let (removed, size) = shard.truncate(cut, lsn)?;
        self.uncount(size);
        Ok((removed, size.entries + if shard.cold().is_some() { self.cut_cold(shard, cut) } else { 0 }))
    }

    /// Removes the evicted entries below `cut`, and returns their number.
    #[cold]
    fn cut_cold(&self, shard: &mut Shard, cut: Seqno) -> u64 {
        let removed = self.change_cold(shard, |shard| shard.truncate_cold(cut));
        self.evicted.lock().removals += 1;
        removed
    }

    /// Counts a shard that enters the log.
    #[inline(always)]
    pub(super) fn count_shard(&self, name: &ShardName, shard: &Shard) {
        self.count(shard.size());
        self.names_memory.fetch_add(name.as_str().len() as u64 + shard.overhead(), Relaxed);
        if let Some(cold) = shard.cold() {
            self.recount(&mut self.evicted.lock(), [0; 3], [cold.len(), cold.data_bytes(), 0]);
        }
    }

    /// Counts a shard that has left the log.
    pub(super) fn uncount_shard(&self, name: &ShardName, shard: &Shard) {
        self.uncount(shard.size());
        self.names_memory.fetch_sub(name.as_str().len() as u64 + shard.overhead(), Relaxed);
        if let Some(cold) = shard.cold() {
            let mut evicted = self.evicted.lock();
            self.recount(&mut evicted, [cold.len(), cold.data_bytes(), 0], [0; 3]);
            evicted.removals += 1;
        }
    }

    pub(crate) fn change_shard<R>(
        &self,
        name: &ShardName,
        change: impl FnOnce(&mut Shard) -> R,
    ) -> Option<R> {
        let hash = hash_of(name.as_str());
        let (mut map, mut idle) = (self.map(hash).write(), None);
        let result = change(self.shard_mut(&mut map, hash, name, &mut idle)?);
        if let Some(shard) = idle {
            self.update_idle(name, *shard, None);
        }
        Some(result)
    }

    /// `change` runs under the lock of the totals, so that they never count an entry twice or not at all.
    pub(super) fn change_cold<R>(&self, shard: &mut Shard, change: impl FnOnce(&mut Shard) -> R) -> R {
        let (mut evicted, before) = (self.evicted.lock(), cold_size(shard));
        let result = change(shard);
        self.recount(&mut evicted, before, cold_size(shard));
        result
    }

    fn recount(&self, evicted: &mut Evicted, before: [u64; 3], after: [u64; 3]) {
        let [entries, data_bytes, memory] =
            std::array::from_fn(|index| after[index].wrapping_sub(before[index]));
        evicted.entries = evicted.entries.wrapping_add(entries);
        evicted.data_bytes = evicted.data_bytes.wrapping_add(data_bytes);
        self.names_memory.fetch_add(memory, Relaxed);
        self.has_evicted.store(true, Relaxed);
    }
}

fn cold_size(shard: &Shard) -> [u64; 3] {
    [shard.cold().map_or(0, Cold::len), shard.cold().map_or(0, Cold::data_bytes), shard.overhead()]
}
