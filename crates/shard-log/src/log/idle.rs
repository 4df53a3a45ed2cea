//! Evicts the heads that were used least recently, and takes back those that are read (H11).
//!
//! Like any eviction, neither is a change (H2).

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use headwater_protocol::receipt::producer::is_receipt;
use headwater_protocol::retention::EXEMPT;
use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno, ShardName};

use super::ShardLog;
use super::evict::Sampler;
use crate::map::{Map, hash_of};
use crate::names::Names;
use crate::{ColdRead, Removal, Shard, entries_memory, not_loaded};

/// The heads that are evicted per acquisition of the names' lock.
const SLICE: usize = 32;
/// Reads at positions that differ only in these bits count as simultaneous.
const TICK_MASK: u64 = 4095;

/// How the memory that the eviction of heads can free is spread over the times of their last use.
#[derive(Default, Debug)]
pub struct HeadCensus {
    /// The memory that each sample stands for.
    pub sample_bytes: u64,
    /// When some heads were last used, ascending, and their LSNs.
    pub samples: Vec<(u64, Lsn)>,
}

impl HeadCensus {
    /// About the memory that the eviction of all heads would free.
    pub fn bytes(&self) -> u64 {
        self.sample_bytes * self.samples.len() as u64
    }
}

/// H1: writes depend on the data of a producer's head, of the SQL catalog and of the retention policies.
fn must_stay(name: &ShardName, shard: &Shard) -> bool {
    shard.head() == Seqno::MAX
        || name.as_str().strip_prefix(EXEMPT).is_some_and(|rest| !rest.contains('/'))
        || is_receipt(shard.head_data())
}

impl ShardLog {
    /// The number of idle shards. It takes no lock.
    #[inline]
    pub fn idle_shards(&self) -> u64 {
        self.idle_count.load(Relaxed)
    }

    /// Postpones the eviction of a shard's head, because a client reads the shard at `position`.
    #[inline]
    pub fn note_read(&self, shard: &Shard, position: Lsn) {
        if self.store.is_some() {
            shard.note_read(self.restored_at.load(Relaxed).max(position.get() | TICK_MASK));
        }
    }

    /// Samples the heads that may be evicted, and whose LSNs are `wanted`. Its time follows the number of active shards.
    pub fn head_census(&self, wanted: impl Fn(Lsn) -> bool) -> HeadCensus {
        let (mut sampler, mut samples) = (Sampler::new(self.memory_bytes()), Vec::new());
        if self.may_evict_heads() {
            self.for_each_active(|name, shard| {
                let (count, lsn) =
                    (sampler.pass(shard.head_memory()).count(), shard.meta(shard.head()).lsn());
                if count > 0 && wanted(lsn) && !must_stay(name, shard) {
                    samples.extend(std::iter::repeat_n((shard.used_at(), lsn), count));
                }
            });
        }
        samples.sort_unstable();
        HeadCensus { sample_bytes: sampler.stride, samples }
    }

    /// Evicts the heads that were last used by `used_by`, in shards without other resident entries, and returns their
    /// number. `is_stored` says whether a valid layer has an LSN (H2).
    pub fn evict_heads(&self, used_by: u64, is_stored: impl Fn(Lsn) -> bool) -> u64 {
        if !self.may_evict_heads() {
            return 0;
        }
        let is_due = |shard: &Shard| {
            shard.used_at() <= used_by
                && shard.size().entries == 1
                && is_stored(shard.meta(shard.head()).lsn())
        };
        let (mut total, mut heads) = (0, Vec::new());
        for slice in self.shards_where(is_due).chunks(SLICE) {
            let mut names = self.names.write();
            for name in slice {
                let hash = hash_of(name.as_str());
                let mut map = self.map(hash).write();
                if let Some(shard) =
                    map.get_mut(hash, name.as_str()).filter(|shard| is_due(shard) && !must_stay(name, shard))
                {
                    heads.push(self.change_cold(shard, |shard| {
                        self.uncount(shard.size());
                        shard.evict_head()
                    }));
                    self.pack_if_idle(name, hash, &mut map, &mut names);
                }
            }
            // Without a fair handover, the next slice could keep a commit waiting.
            parking_lot::RwLockWriteGuard::unlock_fair(names);
            total += heads.drain(..).count() as u64;
        }
        total
    }

    /// Takes an entry back into memory if it is the head of an idle shard. It does nothing if the memory is full, or if it
    /// would have to wait for a commit or a listing.
    pub fn restore_head(&self, name: &ShardName, head: &Entry, meta: PackedMeta) {
        let used = self.memory_bytes() + entries_memory(1, head.data.len() as u64);
        let has_room = self.store().is_some_and(|store| store.may_restore_head(used));
        let Some(mut names) = has_room.then(|| self.names.try_write()).flatten() else { return };
        let hash = hash_of(name.as_str());
        let position = self.changed();
        let mut map = self.map(hash).write();
        if self.unpack(name, hash, &mut map, &mut names)
            && let Some(shard) = map.get_mut(hash, name.as_str())
            && (shard.head(), shard.meta(shard.head())) == (head.seqno, meta)
        {
            self.change_cold(shard, |shard| {
                shard.restore_head(head.data.clone());
                self.count(shard.size());
            });
            self.restored_at.fetch_max(position.get() | TICK_MASK, Relaxed);
            shard.note_read(self.restored_at.fetch_add(1, Relaxed));
        }
        self.pack_if_idle(name, hash, &mut map, &mut names);
        drop((map, names));
        self.observe_memory();
    }

    /// Reads an evicted head on the calling thread. `None` if it has been removed. Panics if its layer is unreadable.
    #[cold]
    pub(super) fn load_head(&self, name: &str, head: Seqno, lsn: Lsn) -> Option<Bytes> {
        let read = ColdRead::of_entry(&ShardName::new(name).ok()?, head, lsn);
        let entries = self.store().ok_or_else(not_loaded).and_then(|store| store.read(&read));
        let found = entries.expect("the head's history file is readable").pop().map(|(entry, _)| entry.data);
        assert!(
            found.is_some()
                || self.read(name, |now| now.bounds().lo > head || now.is_newer_than(lsn)) != Some(false),
            "the state is inconsistent"
        );
        found
    }

    /// A copy of an idle shard. The caller has locked its map, and has not found it there.
    #[cold]
    pub(super) fn idle_shard(&self, name: &str) -> Option<Box<Shard>> {
        (self.idle_shards() > 0).then(|| Some(Box::new(self.packed.read().idle.get(name)?.0)))?
    }

    /// Prepares the copy of an idle shard for a reader, which may ask for its [head](Shard::head_entry).
    #[cold]
    pub(super) fn lend(&self, idle: &mut Shard, name: &str) {
        if let Some(store) = self.store() {
            idle.read_head_from(store, name);
        }
    }

    /// A shard, for a change that leaves it idle or active. An idle one is copied to `idle`, for [`ShardLog::update_idle`].
    #[inline(always)]
    pub(super) fn shard_mut<'a>(
        &self,
        map: &'a mut Map,
        hash: u64,
        name: &ShardName,
        idle: &'a mut Option<Box<Shard>>,
    ) -> Option<&'a mut Shard> {
        map.get_mut(hash, name.as_str()).or_else(move || {
            *idle = self.idle_shard(name.as_str());
            idle.as_deref_mut()
        })
    }

    /// Stores a changed idle shard, under the lock of its map.
    #[cold]
    pub(super) fn update_idle(&self, name: &ShardName, shard: Shard, removal: Option<Removal>) {
        self.packed.write().idle.update(name.as_str(), Some(shard), removal);
    }

    /// Moves a shard to its map if it is idle. [`ShardLog::pack_if_idle`] must then follow under the same locks.
    #[inline]
    pub(super) fn unpack(&self, name: &ShardName, hash: u64, map: &mut Map, names: &mut Names) -> bool {
        if self.idle_shards() == 0 || map.get(hash, name.as_str()).is_some() {
            return false;
        }
        let Some((shard, removal)) = self.packed.write().idle.remove(name.as_str()) else { return false };
        self.idle_count.fetch_sub(1, Relaxed);
        names.active.insert(name.clone());
        map.insert(hash, name.clone(), shard);
        removal.into_iter().for_each(|removal| map.set_removal(hash, name, removal));
        true
    }

    pub(super) fn pack_if_idle(&self, name: &ShardName, hash: u64, map: &mut Map, names: &mut Names) {
        let name = name.as_str();
        if map.get(hash, name).is_some_and(Shard::is_idle)
            && let Some(shard) = map.remove(hash, name)
        {
            names.active.remove(name);
            self.packed.write().idle.set(name, &shard, map.take_removal(hash, name));
            self.idle_count.fetch_add(1, Relaxed);
        }
    }

    /// Only a checkpoint of format 4 can have an idle shard.
    fn may_evict_heads(&self) -> bool {
        self.store.is_some() && self.features().format_4_since.is_some()
    }
}
