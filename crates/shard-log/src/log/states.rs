//! The states of named shards at one LSN (R7).
//!
//! A read of few shards locks only their maps. It thus does not pause the changes of other shards, and writes no word
//! that all reads share, unless it has to look among the tombstones or the idle shards.

use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, Lsn, PackedMeta, Served, ShardInfo, ShardName};
use parking_lot::RwLockReadGuard;

use super::ShardLog;
use crate::Shard;
use crate::map::{Map, hash_of};
use crate::query::check_heads_bytes;

/// A read of more shards takes a snapshot. A change that waits for a map would delay all other reads of that map (C3).
const LOCKED_SHARDS_MAX: usize = 256;

/// Invariant: the shards that are read through it have every change up to `lsn`, and get no other while it exists.
pub(crate) struct States<'a> {
    pub(super) log: &'a ShardLog,
    pub(super) lsn: Lsn,
    /// The locked maps, by ascending index. Empty if a snapshot has paused all changes instead.
    maps: Vec<(usize, RwLockReadGuard<'a, Map>)>,
}

impl ShardLog {
    /// Calls `read`, which may ask for the states of `shards` and of no others. It must not call the log.
    pub(crate) fn with_states<R>(&self, shards: &[ShardName], read: impl FnOnce(&States<'_>) -> R) -> R {
        match States::lock(self, shards) {
            Some(states) => read(&states),
            None => read(&self.snapshot().states),
        }
    }
}

impl<'a> States<'a> {
    pub(super) fn while_paused(log: &'a ShardLog) -> States<'a> {
        States { log, lsn: log.changed(), maps: Vec::new() }
    }

    /// `None` if the shards are too many, or a large commit is changing one of them.
    fn lock(log: &'a ShardLog, shards: &[ShardName]) -> Option<States<'a>> {
        let mut hashes = [0; LOCKED_SHARDS_MAX];
        let hashes = hashes.get_mut(..shards.len())?;
        hashes.iter_mut().zip(shards).for_each(|(hash, shard)| *hash = hash_of(shard.as_str()));
        hashes.sort_unstable_by_key(|hash| log.index(*hash));
        let mut maps = Vec::with_capacity(hashes.len());
        for hashes in hashes.chunk_by(|a, b| log.index(*a) == log.index(*b)) {
            let map = log.map(hashes[0]).read();
            if hashes.iter().any(|hash| map.is_fenced(*hash)) {
                return None;
            }
            maps.push((log.index(hashes[0]), map));
        }
        // Loaded last: a change of these shards is now either complete, or has not stored its LSN.
        Some(States { log, lsn: log.changed(), maps })
    }

    /// See [`Snapshot::heads`](super::Snapshot::heads).
    pub(crate) fn heads(
        &self,
        shards: &[ShardName],
        with_data: bool,
    ) -> Result<Vec<Option<ShardInfo>>, Error> {
        let mut bytes = 0;
        let mut wants_data = |shard: &Shard, size: usize| {
            if with_data {
                self.log.note_read(shard, self.lsn);
                bytes += size;
            }
            with_data
        };
        let shards = shards.iter().map(|shard| self.describe(shard, &mut wants_data)).collect();
        check_heads_bytes(bytes).map(|()| shards)
    }

    pub(crate) fn head_meta(&self, name: &ShardName) -> PackedMeta {
        self.read(name, |shard| shard.meta(shard.head())).unwrap_or_default()
    }

    /// See [`Snapshot::reflects`](super::Snapshot::reflects).
    pub(crate) fn reflects(&self, position: Lsn, served: Served) -> Reflects {
        Reflects { lsn: position.max(self.lsn), served }
    }

    pub(super) fn describe(
        &self,
        name: &ShardName,
        wants_data: impl FnOnce(&Shard, usize) -> bool,
    ) -> Option<ShardInfo> {
        let live = self.read(name, |shard| {
            let bounds = shard.bounds();
            let mut info =
                ShardInfo::new(name.clone(), bounds.lo, bounds.head, bounds.lsn, shard.data_bytes());
            info.head_data = shard.resident_head().filter(|data| wants_data(shard, data.len())).cloned();
            info
        });
        if live.is_some() || self.log.deleted() == Lsn::ZERO {
            return live;
        }
        // A tombstone changes only under the lock of its shard's map.
        let tombstone = self.log.packed_tombstone(name.as_str())?;
        Some(ShardInfo::tombstone(name.clone(), tombstone.head, tombstone.lsn))
    }

    fn read<R>(&self, name: &ShardName, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        let hash = hash_of(name.as_str());
        match self.maps.binary_search_by_key(&self.log.index(hash), |(index, _)| *index) {
            Ok(place) => self.log.read_in(&self.maps[place].1, hash, name.as_str(), read),
            Err(_) => self.log.read_in(&self.log.map(hash).read(), hash, name.as_str(), read),
        }
    }
}

#[cfg(test)]
mod tests;
