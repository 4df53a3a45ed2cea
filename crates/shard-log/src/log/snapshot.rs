//! Reads of several shards at one LSN.

use headwater_protocol::{Lsn, ShardInfo, ShardName};
use parking_lot::RwLockReadGuard;

use super::{ShardLog, map_index};
use crate::map::{Map, hash_of};
use crate::names::Names;

/// The state between two records. It holds every read lock, so single changes need no extra lock to exclude it.
///
/// Nothing is applied while it exists. Drop it within about a millisecond, and do not call the log meanwhile.
pub struct Snapshot<'a> {
    names: RwLockReadGuard<'a, Names>,
    maps: Vec<RwLockReadGuard<'a, Map>>,
}

impl ShardLog {
    /// Pauses applying, so that several reads see the same state.
    pub fn snapshot(&self) -> Snapshot<'_> {
        Snapshot { names: self.names.read(), maps: self.maps.iter().map(|map| map.read()).collect() }
    }
}

impl Snapshot<'_> {
    /// The LSN of the newest change in the state.
    pub fn lsn(&self) -> Lsn {
        self.maps.iter().map(|map| map.changed()).max().unwrap_or_default()
    }

    /// Like [`ShardLog::shards`] or, with `with_deleted`, like [`ShardLog::names`].
    pub fn names(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        with_deleted: bool,
    ) -> (Vec<ShardName>, bool) {
        self.names.page(prefix, after, limit, with_deleted)
    }

    /// A shard's state or tombstone; none if it was never written. It includes the head's data if
    /// `wants_data` accepts its size.
    pub fn info(&self, name: &ShardName, wants_data: impl FnOnce(usize) -> bool) -> Option<ShardInfo> {
        let hash = hash_of(name.as_str());
        let Some(shard) = self.maps[map_index(hash)].get(hash, name.as_str()) else {
            let tombstone = self.names.deleted.get(name)?;
            return Some(ShardInfo::tombstone(name.clone(), tombstone.head, tombstone.lsn));
        };
        let bounds = shard.bounds();
        let mut info = ShardInfo::new(name.clone(), bounds.lo, bounds.head, bounds.lsn, shard.size().1);
        info.head_data = wants_data(shard.head_data().len()).then(|| shard.head_data().clone());
        Some(info)
    }
}
