mod busy;
mod commit;
mod evict;
mod expire;
mod idle;
pub(crate) mod index;
mod pin;
mod prefetch;
mod record;
mod removals;
mod single;
mod snapshot;
mod states;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use crossbeam::utils::CachePadded;
use headwater_protocol::receipt::producer::is_receipt;
use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno, ShardName, formats};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::change::Change;
use crate::change_index::ChangeIndex;
use crate::expiry::Scopes;
use crate::map::{Map, hash_of};
use crate::memory::{checkpoint_overhead, entries_memory, metas_memory, tombstone_memory};
use crate::names::{Names, Tombstone};
use crate::packed::Packed;
use crate::prefix_watch::PrefixWatch;
use crate::receipts::Receipts;
use crate::shard::{Bounds, Entries, Scan, Shard, Size, Violation};
use crate::store::ColdStore;
use crate::watch::{Watch, Watches};
use busy::Busy;
pub use evict::Census;
use evict::Evicted;
pub use idle::HeadCensus;
pub use pin::Pin;
use pin::Pins;
pub use record::RecordApplier;
pub use snapshot::Snapshot;

/// Maps among which the shards are spread, each with its own lock. Many, so that a long scan holds up few other
/// shards, and so that a map that grows moves few of them at a time.
const MAPS: usize = 256;
/// With this many, threads that read different shards rarely share a lock. They take up to 10 MiB.
const MAPS_FOR_THREADS: usize = 16_384;

/// Entries that a truncate frees in some ms at most; with millions it takes as long as a lease.
const FREED_HERE: usize = 50_000;

/// All shards at one position of the log.
///
/// - One thread applies changes in log order, while any number of threads read.
/// - Under its lock, `names` holds exactly the names of the shards in `maps`. The idle shards and the tombstones are
///   in `packed`.
/// - Locks are taken in the order `names`, `changing`, `maps` by ascending index, then `packed`, `evicted` or `scopes`.
/// - Under its lock, the index in `changing` counts every name, and has noted every change of a shard (C5).
/// - `entries`, `data_bytes` and `metas` count the resident contents of `maps`, except possibly a change in progress.
///
/// The maps use [`parking_lot`] locks because these favour a waiting writer over later readers: reads of a
/// hot shard must not starve the applying thread. The locks of `dashmap` do not, and creating a shard must
/// lock its map and `names` together.
pub struct ShardLog {
    maps: Box<[CachePadded<RwLock<Map>>]>,
    pub(crate) names: RwLock<Names>,
    pub(crate) packed: RwLock<Packed>,
    /// Changes under the lock of the shard's map, so a reader of an idle shard never finds 0.
    idle_count: AtomicU64,
    /// Rises with each head that returns to memory, and thus orders reads while nothing is written.
    restored_at: CachePadded<AtomicU64>,
    /// Every change holds this lock, so a [`Snapshot`] excludes them all.
    changing: CachePadded<RwLock<ChangeIndex>>,
    /// The LSN of the newest change. It is stored under `changing`, while that change's shards are locked or fenced.
    changed: CachePadded<AtomicU64>,
    /// The LSN of the last creation or deletion; written under the lock of `names`.
    created: AtomicU64,
    /// The LSN of the last deletion; written under the lock of that shard's map.
    deleted: AtomicU64,
    /// Signals each rise of `deleted`.
    pub(crate) deletions: Notify,
    erasure: AtomicU64,
    last_expiry: AtomicU64,
    pub(crate) scopes: Mutex<Scopes>,
    has_commits: AtomicBool,
    meta_since: AtomicU64,
    format_4_since: AtomicU64,
    loads: AtomicU64,
    shard_count: AtomicU64,
    entries: AtomicU64,
    data_bytes: AtomicU64,
    metas: AtomicU64,
    /// The memory of the shards without their entries, and of the tombstones.
    names_memory: AtomicU64,
    pub(crate) watches: Arc<Watches>,
    pins: Pins,
    busy: Busy,
    store: Option<Arc<dyn ColdStore>>,
    evicted: Mutex<Evicted>,
    /// Set before the first evicted entry's shard is unlocked.
    has_evicted: AtomicBool,
    receipts: CachePadded<Mutex<Receipts>>,
}

/// The effect of a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Applied {
    /// Entries that it removed; 0 for an append.
    pub removed: u64,
}

impl ShardLog {
    /// Creates a log without shards.
    pub fn new() -> ShardLog {
        ShardLog::with_maps(MAPS)
    }

    /// Like [`ShardLog::new`], for threads that each read millions of times a second.
    pub(crate) fn for_threads() -> ShardLog {
        ShardLog::with_maps(MAPS_FOR_THREADS)
    }

    /// `maps` is a power of two.
    fn with_maps(maps: usize) -> ShardLog {
        ShardLog {
            changing: CachePadded::default(),
            changed: CachePadded::default(),
            maps: (0..maps).map(|_| CachePadded::default()).collect(),
            names: RwLock::default(),
            packed: RwLock::default(),
            idle_count: AtomicU64::new(0),
            restored_at: CachePadded::default(),
            created: AtomicU64::new(0),
            deleted: AtomicU64::new(0),
            deletions: Notify::new(),
            erasure: AtomicU64::new(0),
            last_expiry: AtomicU64::new(0),
            scopes: Mutex::default(),
            has_commits: AtomicBool::new(false),
            meta_since: AtomicU64::new(record::NEVER),
            format_4_since: AtomicU64::new(record::NEVER),
            loads: AtomicU64::new(0),
            shard_count: AtomicU64::new(0),
            entries: AtomicU64::new(0),
            data_bytes: AtomicU64::new(0),
            metas: AtomicU64::new(0),
            names_memory: AtomicU64::new(0),
            watches: Arc::default(),
            pins: Pins::default(),
            busy: Busy::default(),
            store: None,
            evicted: Mutex::default(),
            has_evicted: AtomicBool::new(false),
            receipts: CachePadded::default(),
        }
    }

    /// Applies one change whose record ends at `lsn`. Call it from one thread, in log order. The entry keeps no
    /// metadata; that needs [`ShardLog::record`].
    ///
    /// An append's data is stored without a copy. It should have its own allocation, because a slice keeps
    /// its whole buffer in memory.
    ///
    /// Errors: the change is an append that is not one past the head, or a truncate beyond the head or of a
    /// missing shard. Nothing is then changed, and the caller treats the log as corrupt. A new shard accepts
    /// any seqno, so that an imported log keeps its numbering.
    #[inline]
    pub fn apply(&self, change: Change, lsn: Lsn) -> Result<Applied, Violation> {
        self.apply_change(change, lsn, PackedMeta::NONE)
    }

    /// Like [`ShardLog::apply`], for a state loaded from a checkpoint, whose shards are at different LSNs.
    /// Skips a change at or below its shard's LSN, and then returns `None`.
    pub fn replay(&self, change: Change, lsn: Lsn) -> Result<Option<Applied>, Violation> {
        self.record(lsn, None).replaying().change(change)
    }

    /// Announces that the shards of a checkpoint will be installed. `format` is 1 unless its log has had an atomic
    /// commit.
    pub fn begin_load(&self, format: u32) {
        self.has_commits.fetch_or(format >= formats::COMMITS, Ordering::SeqCst);
        self.loads.fetch_add(1, Ordering::SeqCst);
    }

    /// The number of checkpoints loaded. A read during which it changes may not be of one LSN.
    pub fn loads(&self) -> u64 {
        self.loads.load(Ordering::SeqCst)
    }

    /// Installs a whole shard as of its change at `lsn`, with entries starting at `lo`. The data is stored as
    /// by [`ShardLog::apply`]. Returns false and does nothing if the shard exists with that LSN or a later
    /// one. Call it from the applying thread.
    ///
    /// Panics if there are no entries, or if they exceed the largest seqno.
    pub fn install(&self, name: ShardName, lo: Seqno, lsn: Lsn, entries: VecDeque<Bytes>) -> bool {
        self.install_shard(name, Shard::of(lo, lsn, entries, VecDeque::new()))
    }

    /// Like [`ShardLog::install`], for a shard whose entries may have metadata.
    pub fn install_shard(&self, name: ShardName, shard: Shard) -> bool {
        let lsn = shard.bounds().lsn;
        if self.has_reached(name.as_str(), lsn) {
            return false;
        }
        self.count_shard(&name, &shard);
        let (hash, is_idle) = (hash_of(name.as_str()), shard.is_idle());
        let (mut names, mut change, mut map) =
            (self.names.write(), self.begin_change(), self.map(hash).write());
        // Dropped at the end, without the locks.
        let mut replaced = None;
        let count = self.count_names(&names);
        self.remove_tombstone(&name, hash, &mut map);
        self.unpack(&name, hash, &mut map, &mut names);
        // T6: its removal may be that of an earlier shard of this name. It stays only if it can hide no entry.
        let own =
            map.take_removal(hash, name.as_str()).filter(|own| own.is_exact && own.last < shard.bounds().lo);
        own.into_iter().for_each(|own| map.set_removal(hash, &name, own));
        match map.get_mut(hash, name.as_str()) {
            Some(there) => replaced = Some(std::mem::replace(there, shard)),
            None => self.insert(&name, shard, hash, &mut map, &mut names),
        }
        if is_idle {
            self.pack_if_idle(&name, hash, &mut map, &mut names);
        }
        self.index_name(&name, count, &names, &mut change);
        change.applied_to(&name, lsn);
        let watched = self.watches.note(&name, lsn);
        drop((map, change, names));
        if let Some(replaced) = &replaced {
            self.uncount_shard(&name, replaced);
        }
        if watched {
            self.watches.wake(&name);
        }
        true
    }

    /// Calls `read` with a shard's bounds and its entries' data from `from` (or its lowest seqno, if larger),
    /// at one instant and without copying. Returns `None` if the shard was never written.
    ///
    /// `read` runs under a lock that the applying thread needs, so it must return within microseconds and
    /// must not call this log. To read more, call again from where it stopped: entries can be removed, but
    /// never change.
    pub fn visit<R>(
        &self,
        shard: &str,
        from: Seqno,
        read: impl FnOnce(Bounds, Entries<'_>) -> R,
    ) -> Option<R> {
        self.read_resident(shard, |shard| read(shard.bounds(), shard.entries_from(from)))
    }

    /// The shard's bounds, or none if it was never written.
    pub fn bounds(&self, shard: &str) -> Option<Bounds> {
        self.read_resident(shard, Shard::bounds)
    }

    /// The entry with the largest seqno and the shard's bounds at the same instant, or none if it was never written.
    ///
    /// For an [idle](Shard::is_idle) shard, it reads a file, and panics if that fails. Nodes use a
    /// [`HeadQuery`](crate::query::HeadQuery) instead.
    pub fn head(&self, shard: &str) -> Option<(Entry, Bounds)> {
        self.visit_head(shard, |bounds, data| (Entry { seqno: bounds.head, data: data.clone() }, bounds))
    }

    /// Like [`ShardLog::head`], without sharing the data. `read` runs as for [`ShardLog::visit`].
    #[inline]
    pub fn visit_head<R>(&self, shard: &str, read: impl FnOnce(Bounds, &Bytes) -> R) -> Option<R> {
        let hash = hash_of(shard);
        loop {
            let map = self.readable_map(hash);
            if let Some(shard) = map.get(hash, shard) {
                return Some(read(shard.bounds(), shard.head_data()));
            }
            let idle = self.idle_shard(shard)?;
            drop(map);
            if let Some(data) = self.load_head(shard, idle.head(), idle.meta(idle.head()).lsn()) {
                return Some(read(idle.bounds(), &data));
            }
        }
    }

    /// Up to `limit` entries from `from`, ascending, with at most `bytes_max` bytes of data. The first entry
    /// is returned whatever its size. `None` if the shard was never written.
    pub fn scan(&self, shard: &str, from: Seqno, limit: u32, bytes_max: u32) -> Option<Scan> {
        self.read_resident(shard, |shard| shard.scan(from, limit, bytes_max))
    }

    /// Up to `limit` sorted names that start with `prefix` and follow `after`, and whether there are more.
    pub fn shards(&self, prefix: &str, after: Option<&str>, limit: u32) -> (Vec<ShardName>, bool) {
        self.names.read().page(&self.packed.read(), prefix, after, limit, false)
    }

    /// Like [`ShardLog::shards`], including the names of deleted shards.
    pub fn names(&self, prefix: &str, after: Option<&str>, limit: u32) -> (Vec<ShardName>, bool) {
        self.names.read().page(&self.packed.read(), prefix, after, limit, true)
    }

    /// The last name in sort order, of a shard or a tombstone.
    pub fn last_name(&self) -> Option<ShardName> {
        self.names.read().last(&self.packed.read(), true)
    }

    /// The tombstone of a deleted shard. All other reads of one shard treat that as never written.
    pub fn tombstone(&self, shard: &str) -> Option<Tombstone> {
        // W9: this waits for a commit in progress.
        let _names = self.names.read();
        self.packed_tombstone(shard)
    }

    fn packed_tombstone(&self, shard: &str) -> Option<Tombstone> {
        let deleted = &self.packed.read().deleted;
        (deleted.len() > 0).then(|| Some(deleted.get(shard)?.0))?
    }

    /// The LSN of the last creation or deletion of a shard. Every listing so far reflects no later one.
    pub fn created(&self) -> Lsn {
        Lsn::new(self.created.load(Ordering::Relaxed))
    }

    /// The LSN of the last deletion. A shard that was found missing so far was deleted no later.
    pub fn deleted(&self) -> Lsn {
        Lsn::new(self.deleted.load(Ordering::Relaxed))
    }

    /// The number of shards, without tombstones.
    pub fn len(&self) -> usize {
        self.names.read().active.len() + self.idle_shards() as usize
    }

    /// Like [`ShardLog::len`], but it takes no lock, and may include a part of a commit.
    pub fn shard_count(&self) -> u64 {
        self.shard_count.load(Ordering::Relaxed)
    }

    /// The number of tombstones.
    pub fn tombstones(&self) -> usize {
        let _names = self.names.read();
        self.packed.read().deleted.len()
    }

    /// Whether there are no shards.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of entries in all shards.
    pub fn entries(&self) -> u64 {
        let evicted = self.evicted.lock();
        self.entries.load(Ordering::Relaxed).wrapping_add(evicted.entries)
    }

    /// The total size of all entries' data.
    pub fn data_bytes(&self) -> u64 {
        let evicted = self.evicted.lock();
        self.data_bytes.load(Ordering::Relaxed).wrapping_add(evicted.data_bytes)
    }

    /// The memory of all resident entries, shards and tombstones, including their overhead. It takes no lock.
    #[inline]
    pub fn memory_bytes(&self) -> u64 {
        entries_memory(self.entries.load(Ordering::Relaxed), self.data_bytes.load(Ordering::Relaxed))
            + metas_memory(self.metas.load(Ordering::Relaxed))
            + self.names_memory.load(Ordering::Relaxed)
    }

    /// About the size of a checkpoint without its receipts. It takes no lock.
    pub fn checkpoint_bytes(&self) -> u64 {
        let [entries, data_bytes, names] =
            [&self.entries, &self.data_bytes, &self.names_memory].map(|count| count.load(Ordering::Relaxed));
        data_bytes
            + checkpoint_overhead(entries, self.shard_count().saturating_sub(self.idle_shards()), names)
    }

    /// Subscribes to changes of one shard, which need not exist yet. A reader that subscribes before it reads
    /// misses nothing. A change costs one atomic load if there are no watches, and a lookup otherwise.
    pub fn watch(&self, shard: &ShardName) -> Watch {
        self.watches.add(shard)
    }

    /// Subscribes to the changes of all shards with a prefix. A reader that subscribes before it takes a
    /// [`Snapshot`] misses nothing. A change costs a search, and an insertion per matching prefix.
    pub fn watch_prefix(&self, prefix: &str) -> PrefixWatch {
        self.watch_prefix_within(prefix, |_| true)
    }

    /// Like [`ShardLog::watch_prefix`], within the memory that `reserve` grants. It receives the subscription's new
    /// total, possibly under this log's locks. If it denies an increase, the subscription overflows.
    pub fn watch_prefix_within(
        &self,
        prefix: &str,
        reserve: impl FnMut(u64) -> bool + Send + 'static,
    ) -> PrefixWatch {
        PrefixWatch::new(self.watches.clone(), prefix, Some(Box::new(reserve)))
    }

    /// The number of prefix subscriptions.
    pub fn prefix_watches(&self) -> usize {
        self.watches.prefixes()
    }

    /// A digest of every shard's name, lowest seqno and entries with their metadata, and of the tombstones, for
    /// comparing nodes at the same LSN. Equal states have equal digests, whichever changes produced them. It reads the
    /// whole state, and is valid only if nothing is applied meanwhile.
    pub fn digest(&self) -> u64 {
        // A sum, because it is the same in whatever order the maps give their shards.
        let digest_of = |map: &RwLock<Map>| {
            let map = map.read();
            map.iter().fold(0u64, |sum, (name, shard)| sum.wrapping_add(shard.digest(name.as_str())))
        };
        let shards = self.maps.iter().map(|map| digest_of(map)).fold(0, u64::wrapping_add);
        let deleted = &self.packed.read().deleted;
        deleted
            .names(std::ops::Bound::Unbounded)
            .filter_map(|name| Some(xxh3_64_with_seed(name.as_bytes(), deleted.get(name)?.0.head.get())))
            .fold(shards, u64::wrapping_add)
    }

    /// Adds a shard. The caller holds both locks, so no reader finds the shard without its name, or the reverse.
    fn insert(&self, name: &ShardName, shard: Shard, hash: u64, map: &mut Map, names: &mut Names) {
        self.created.fetch_max(shard.bounds().lsn.get(), Ordering::Relaxed);
        map.insert(hash, name.clone(), shard);
        names.active.insert(name.clone());
        self.shard_count.fetch_add(1, Ordering::Relaxed);
    }

    /// O3: its removal stays, for the shard that takes the name.
    fn remove_tombstone(&self, name: &ShardName, hash: u64, map: &mut Map) {
        if let Some((_, removal)) = self.packed.write().deleted.remove(name.as_str()) {
            self.names_memory.fetch_sub(tombstone_memory(name), Ordering::Relaxed);
            removal.into_iter().for_each(|removal| map.set_removal(hash, name, removal));
        }
    }

    /// Whether the shard or its tombstone is at `lsn` or later. For the applying thread.
    fn has_reached(&self, name: &str, lsn: Lsn) -> bool {
        let last = self.bounds(name).map(|bounds| bounds.lsn);
        last.or_else(|| Some(self.tombstone(name)?.lsn)).is_some_and(|last| last >= lsn)
    }

    #[inline]
    fn count(&self, Size { entries, data_bytes, metas }: Size) {
        self.entries.fetch_add(entries, Ordering::Relaxed);
        self.data_bytes.fetch_add(data_bytes, Ordering::Relaxed);
        self.metas.fetch_add(metas, Ordering::Relaxed);
    }

    #[inline]
    fn uncount(&self, Size { entries, data_bytes, metas }: Size) {
        self.entries.fetch_sub(entries, Ordering::Relaxed);
        self.data_bytes.fetch_sub(data_bytes, Ordering::Relaxed);
        self.metas.fetch_sub(metas, Ordering::Relaxed);
    }

    /// Like [`ShardLog::visit`], with the whole shard.
    pub fn read<R>(&self, name: &str, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        let hash = hash_of(name);
        let map = self.readable_map(hash);
        let mut idle;
        Some(read(match map.get(hash, name) {
            Some(shard) => shard,
            None => {
                idle = self.idle_shard(name)?;
                self.lend(&mut idle, name);
                &idle
            }
        }))
    }

    /// Like [`ShardLog::read`], for a reader that does not ask an idle shard for its [head](Shard::head_entry).
    pub(crate) fn read_resident<R>(&self, name: &str, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        let hash = hash_of(name);
        self.read_in(&self.readable_map(hash), hash, name, read)
    }

    #[inline(always)]
    fn read_in<R>(&self, map: &Map, hash: u64, name: &str, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        let idle;
        Some(read(match map.get(hash, name) {
            Some(shard) => shard,
            None => {
                idle = self.idle_shard(name)?;
                &idle
            }
        }))
    }

    #[inline(always)]
    fn readable_map(&self, hash: u64) -> RwLockReadGuard<'_, Map> {
        let mut map = self.map(hash).read();
        if map.is_fenced(hash) {
            drop(map);
            map = self.map_after_commit(hash);
        }
        map
    }

    /// Waits for the commit that is being applied. It holds `names`.
    #[cold]
    fn map_after_commit(&self, hash: u64) -> RwLockReadGuard<'_, Map> {
        let _names = self.names.read();
        self.map(hash).read()
    }

    fn map(&self, hash: u64) -> &RwLock<Map> {
        &self.maps[self.index(hash)]
    }

    fn index(&self, hash: u64) -> usize {
        map_index(hash, self.maps.len())
    }

    #[inline]
    fn begin_change(&self) -> Changing<'_> {
        Changing { index: self.changing.write(), changed: &self.changed }
    }

    fn changed(&self) -> Lsn {
        Lsn::new(self.changed.load(Ordering::Acquire))
    }

    /// The shards whose heads are producers' receipts. Its time follows the number of active shards.
    pub fn producers(&self) -> Vec<ShardName> {
        // H1: such a head is never evicted.
        self.shards_where(|shard| is_receipt(shard.head_data()))
    }
}

/// Excludes snapshots until it is dropped.
struct Changing<'a> {
    index: RwLockWriteGuard<'a, ChangeIndex>,
    changed: &'a AtomicU64,
}

impl Changing<'_> {
    /// Like [`Changing::applied`], for the change of a shard.
    #[inline]
    fn applied_to(&mut self, shard: &ShardName, lsn: Lsn) {
        self.index.note(shard.as_str(), lsn);
        self.applied(lsn);
    }

    /// Keeps the larger LSN: replay applies changes that are older than other shards of a checkpoint.
    fn applied(&mut self, lsn: Lsn) {
        self.changed.store(lsn.get().max(self.changed.load(Ordering::Relaxed)), Ordering::Release);
    }
}

fn map_index(hash: u64, maps: usize) -> usize {
    // Not the lowest bits of the hash and not the highest: the map itself uses those.
    (hash >> 32) as usize & (maps - 1)
}

/// Drops `removed`, which holds `entries` entries. Call it without a lock.
#[inline(always)]
pub(crate) fn free(entries: usize, removed: impl Send + 'static) {
    if entries > FREED_HERE {
        free_in_background(removed);
    }
}

/// Others wait for the applying thread. If no thread can be started, `removed` is dropped here after all.
#[cold]
fn free_in_background(removed: impl Send + 'static) {
    let _ = std::thread::Builder::new().name("free".into()).spawn(move || drop(removed));
}

impl Default for ShardLog {
    fn default() -> ShardLog {
        ShardLog::new()
    }
}
