//! Reads of several shards at one LSN.

use headwater_protocol::limits::{HEADS_BYTES_MAX, SHARDS_NAMES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, Lsn, PackedMeta, Served, ShardInfo, ShardName};
use parking_lot::RwLockReadGuard;

use super::ShardLog;
use crate::map::hash_of;
use crate::names::Names;

/// The state between two records.
///
/// Nothing is applied while it exists. Drop it within about a millisecond, and do not call the log meanwhile.
pub struct Snapshot<'a> {
    names: RwLockReadGuard<'a, Names>,
    changed: RwLockReadGuard<'a, Lsn>,
    log: &'a ShardLog,
}

impl ShardLog {
    /// Pauses applying, so that several reads see the same state.
    pub fn snapshot(&self) -> Snapshot<'_> {
        Snapshot { names: self.names.read(), changed: self.changed.read(), log: self }
    }
}

impl Snapshot<'_> {
    /// The LSN of the newest change in the state.
    pub fn lsn(&self) -> Lsn {
        *self.changed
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

    /// The states of `shards`. Fails if their data exceeds the limit of one read.
    pub fn heads(&self, shards: &[ShardName], with_data: bool) -> Result<Vec<Option<ShardInfo>>, Error> {
        let mut bytes = 0;
        let mut wants_data = |size: usize| {
            bytes += size;
            with_data
        };
        let shards = shards.iter().map(|shard| self.info(shard, &mut wants_data)).collect();
        if with_data && bytes > HEADS_BYTES_MAX {
            let why = format!(
                "the heads have {bytes} bytes, but the limit is {HEADS_BYTES_MAX}; read fewer shards"
            );
            return Err(Error::InvalidArgument(why));
        }
        Ok(shards)
    }

    /// The metadata of a shard's head.
    pub fn head_meta(&self, name: &ShardName) -> PackedMeta {
        let hash = hash_of(name.as_str());
        let map = self.log.map(hash).read();
        map.get(hash, name.as_str()).map_or(PackedMeta::NONE, |shard| shard.meta(shard.bounds().head))
    }

    /// Like [`Snapshot::names`], with each shard's state but no data.
    pub fn list(&self, prefix: &str, after: &str, limit: u32, with_deleted: bool) -> (Vec<ShardInfo>, bool) {
        let (names, more) = self.names(prefix, Some(after), limit.min(SHARDS_NAMES_MAX), with_deleted);
        (names.iter().filter_map(|name| self.info(name, |_| false)).collect(), more)
    }

    /// What its reads reflect, given that the log had every record up to `position` before it was taken.
    pub fn reflects(&self, position: Lsn, served: Served) -> Reflects {
        Reflects { lsn: position.max(self.lsn()), served }
    }

    /// A shard's state or tombstone; none if it was never written. It includes the head's data if
    /// `wants_data` accepts its size.
    pub fn info(&self, name: &ShardName, wants_data: impl FnOnce(usize) -> bool) -> Option<ShardInfo> {
        let hash = hash_of(name.as_str());
        let map = self.log.map(hash).read();
        let Some(shard) = map.get(hash, name.as_str()) else {
            let tombstone = self.names.deleted.get(name)?;
            return Some(ShardInfo::tombstone(name.clone(), tombstone.head, tombstone.lsn));
        };
        let bounds = shard.bounds();
        let mut info = ShardInfo::new(name.clone(), bounds.lo, bounds.head, bounds.lsn, shard.data_bytes());
        info.head_data = wants_data(shard.head_data().len()).then(|| shard.head_data().clone());
        Some(info)
    }
}
