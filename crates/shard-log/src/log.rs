use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use headwater_protocol::{Entry, Lsn, Seqno, ShardName};
use parking_lot::RwLock;

use crate::change::Change;
use crate::map::{Map, hash_of};
use crate::shard::{Bounds, Entries, Scan, Shard, Violation};
use crate::watch::{Watch, Watches};

/// Maps among which the shards are spread, each with its own lock. Many, so that a long scan holds up few other
/// shards, and so that a map that grows moves few of them at a time.
const MAPS: usize = 256;

/// Entries that a truncate frees in some ms at most; with millions it takes as long as a lease.
const FREED_HERE: u64 = 50_000;

/// All shards at one position of the log.
///
/// - One thread applies changes in log order, while any number of threads read.
/// - Under its lock, `names` holds exactly the names of the shards in `maps`. Where both locks are needed,
///   that of `names` is taken first.
/// - `entries` and `data_bytes` count the contents of `maps`, except possibly a change in progress.
///
/// The maps use [`parking_lot`] locks because these favour a waiting writer over later readers: reads of a
/// hot shard must not starve the applying thread.
pub struct ShardLog {
    maps: Box<[RwLock<Map>]>,
    names: RwLock<BTreeSet<ShardName>>,
    /// The LSN of the newest shard's first change; written under the lock of `names`.
    created: AtomicU64,
    entries: AtomicU64,
    data_bytes: AtomicU64,
    watches: Arc<Watches>,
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
        ShardLog {
            maps: (0..MAPS).map(|_| RwLock::default()).collect(),
            names: RwLock::default(),
            created: AtomicU64::new(0),
            entries: AtomicU64::new(0),
            data_bytes: AtomicU64::new(0),
            watches: Arc::default(),
        }
    }

    /// Applies one change whose record ends at `lsn`. Call it from one thread, in log order.
    ///
    /// An append's data is stored without a copy. It should have its own allocation, because a slice keeps
    /// its whole buffer in memory.
    ///
    /// Errors: the change is an append that is not one past the head, or a truncate beyond the head or of a
    /// missing shard. Nothing is then changed, and the caller treats the log as corrupt. A new shard accepts
    /// any seqno, so that an imported log keeps its numbering.
    pub fn apply(&self, change: Change, lsn: Lsn) -> Result<Applied, Violation> {
        match change {
            Change::Append { shard, seqno, data } => self.append(shard, seqno, data, lsn),
            Change::Truncate { shard, cut } => self.truncate(shard, cut, lsn),
        }
    }

    /// Like [`ShardLog::apply`], for a state loaded from a checkpoint, whose shards are at different LSNs.
    /// Skips a change at or below its shard's LSN, and then returns `None`.
    pub fn replay(&self, change: Change, lsn: Lsn) -> Result<Option<Applied>, Violation> {
        let (Change::Append { shard, .. } | Change::Truncate { shard, .. }) = &change;
        if self.bounds(shard.as_str()).is_some_and(|bounds| bounds.lsn >= lsn) {
            return Ok(None);
        }
        self.apply(change, lsn).map(Some)
    }

    /// Installs a whole shard as of its change at `lsn`, with entries starting at `lo`. The data is stored as
    /// by [`ShardLog::apply`]. Returns false and does nothing if the shard exists with that LSN or a later
    /// one. Call it from the applying thread.
    ///
    /// Panics if there are no entries, or if they exceed the largest seqno.
    pub fn install(&self, name: ShardName, lo: Seqno, lsn: Lsn, entries: VecDeque<Bytes>) -> bool {
        let shard = Shard::of(lo, lsn, entries);
        let (entries, bytes) = shard.size();
        let hash = hash_of(name.as_str());
        let mut map = self.map(hash).write();
        // Dropped at the end, without the lock.
        let mut replaced = None;
        let watched = if let Some(there) = map.get_mut(hash, name.as_str()) {
            if there.bounds().lsn >= lsn {
                return false;
            }
            replaced = Some(std::mem::replace(there, shard));
            let watched = self.watches.any();
            drop(map);
            watched
        } else {
            drop(map);
            self.create(hash, &name, shard)
        };
        self.entries.fetch_add(entries, Ordering::Relaxed);
        self.data_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some((entries, bytes)) = replaced.as_ref().map(Shard::size) {
            self.entries.fetch_sub(entries, Ordering::Relaxed);
            self.data_bytes.fetch_sub(bytes, Ordering::Relaxed);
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
        self.read(shard, |shard| read(shard.bounds(), shard.entries_from(from)))
    }

    /// The shard's bounds, or none if it was never written.
    pub fn bounds(&self, shard: &str) -> Option<Bounds> {
        self.read(shard, Shard::bounds)
    }

    /// The entry with the largest seqno and the shard's bounds at the same instant, or none if it was never written.
    pub fn head(&self, shard: &str) -> Option<(Entry, Bounds)> {
        self.read(shard, |shard| (shard.head_entry(), shard.bounds()))
    }

    /// Up to `limit` entries from `from`, ascending, with at most `bytes_max` bytes of data. The first entry
    /// is returned whatever its size. `None` if the shard was never written.
    pub fn scan(&self, shard: &str, from: Seqno, limit: u32, bytes_max: u32) -> Option<Scan> {
        self.read(shard, |shard| shard.scan(from, limit, bytes_max))
    }

    /// Up to `limit` sorted names that start with `prefix` and follow `after`, and whether there are more.
    pub fn shards(&self, prefix: &str, after: Option<&str>, limit: u32) -> (Vec<ShardName>, bool) {
        let first = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let names = self.names.read();
        let mut matching = names
            .range::<str, _>((first, Bound::Unbounded))
            .take_while(|name| name.as_str().starts_with(prefix));
        let page = matching.by_ref().take(limit as usize).cloned().collect();
        (page, matching.next().is_some())
    }

    /// The last shard name in sort order.
    pub fn last_shard(&self) -> Option<ShardName> {
        self.names.read().last().cloned()
    }

    /// The LSN of the newest shard's first change. Every name returned so far was created at or before it.
    pub fn created(&self) -> Lsn {
        Lsn::new(self.created.load(Ordering::Relaxed))
    }

    /// The number of shards.
    pub fn len(&self) -> usize {
        self.names.read().len()
    }

    /// Whether no shard was ever written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of entries in all shards.
    pub fn entries(&self) -> u64 {
        self.entries.load(Ordering::Relaxed)
    }

    /// The total size of all entries' data.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes.load(Ordering::Relaxed)
    }

    /// Subscribes to changes of one shard, which need not exist yet. A reader that subscribes before it reads
    /// misses nothing. A change costs one atomic load if there are no watches, and a lookup otherwise.
    pub fn watch(&self, shard: &ShardName) -> Watch {
        self.watches.add(shard)
    }

    /// A digest of every shard's name, lowest seqno and entries, for comparing nodes at the same LSN. Equal
    /// states have equal digests, whichever changes produced them. It reads the whole state, and is valid
    /// only if nothing is applied meanwhile.
    pub fn digest(&self) -> u64 {
        // A sum, because it is the same in whatever order the maps give their shards.
        let digest_of = |map: &RwLock<Map>| {
            let map = map.read();
            map.iter().fold(0u64, |sum, (name, shard)| sum.wrapping_add(shard.digest(name.as_str())))
        };
        self.maps.iter().map(digest_of).fold(0, u64::wrapping_add)
    }

    fn append(&self, name: ShardName, seqno: Seqno, data: Bytes, lsn: Lsn) -> Result<Applied, Violation> {
        let bytes = data.len() as u64;
        let hash = hash_of(name.as_str());
        let mut map = self.map(hash).write();
        let watched = if let Some(shard) = map.get_mut(hash, name.as_str()) {
            if let Err(head) = shard.append(seqno, data, lsn) {
                return Err(Violation::NotNext { shard: name, seqno, head });
            }
            let watched = self.watches.any();
            drop(map);
            watched
        } else {
            drop(map);
            self.create(hash, &name, Shard::new(seqno, data, lsn))
        };
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.data_bytes.fetch_add(bytes, Ordering::Relaxed);
        if watched {
            self.watches.wake(&name);
        }
        Ok(Applied { removed: 0 })
    }

    /// Adds a shard, and says whether any is watched. Both locks are held together, so that no reader finds the shard
    /// and then misses its name, or the other way round.
    fn create(&self, hash: u64, name: &ShardName, shard: Shard) -> bool {
        let mut names = self.names.write();
        self.created.fetch_max(shard.bounds().lsn.get(), Ordering::Relaxed);
        self.map(hash).write().insert(hash, name.clone(), shard);
        names.insert(name.clone());
        self.watches.any()
    }

    fn truncate(&self, name: ShardName, cut: Seqno, lsn: Lsn) -> Result<Applied, Violation> {
        let hash = hash_of(name.as_str());
        let mut map = self.map(hash).write();
        let Some(shard) = map.get_mut(hash, name.as_str()) else {
            return Err(Violation::NeverWritten { shard: name });
        };
        // Dropped at the end, without the lock.
        let removed: VecDeque<Bytes> = match shard.truncate(cut, lsn) {
            Ok(removed) => removed,
            Err(head) => return Err(Violation::PastHead { shard: name, cut, head }),
        };
        let watched = self.watches.any();
        drop(map);
        let count = removed.len() as u64;
        self.entries.fetch_sub(count, Ordering::Relaxed);
        self.data_bytes.fetch_sub(removed.iter().map(|data| data.len() as u64).sum(), Ordering::Relaxed);
        if watched {
            self.watches.wake(&name);
        }
        if count > FREED_HERE {
            // Whoever applies has others waiting. Without a thread it is freed here after all.
            let _ = std::thread::Builder::new().name("free".into()).spawn(move || drop(removed));
        }
        Ok(Applied { removed: count })
    }

    /// Lets `read` see a shard at one instant; none if it was never written.
    fn read<R>(&self, name: &str, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        let hash = hash_of(name);
        self.map(hash).read().get(hash, name).map(read)
    }

    fn map(&self, hash: u64) -> &RwLock<Map> {
        // Not the lowest bits of the hash and not the highest: the map itself goes by those.
        &self.maps[(hash >> 32) as usize % MAPS]
    }
}

impl Default for ShardLog {
    fn default() -> ShardLog {
        ShardLog::new()
    }
}
