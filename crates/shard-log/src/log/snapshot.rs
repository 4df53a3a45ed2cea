//! Reads of several shards at one LSN.

use headwater_protocol::limits::SHARDS_NAMES_MAX;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, Lsn, PackedMeta, Served, ShardInfo, ShardName};
use parking_lot::RwLockReadGuard;

use super::ShardLog;
use crate::Shard;
use crate::map::hash_of;
use crate::names::Names;
use crate::query::check_heads_bytes;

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
        self.names.page(&self.log.packed.read(), prefix, after, limit, with_deleted)
    }

    /// The states of `shards`. Fails if their data exceeds the limit of one read. An idle shard has no data.
    pub fn heads(&self, shards: &[ShardName], with_data: bool) -> Result<Vec<Option<ShardInfo>>, Error> {
        let mut bytes = 0;
        let mut wants_data = |shard: &Shard, size: usize| {
            if with_data {
                self.log.note_read(shard, self.lsn());
                bytes += size;
            }
            with_data
        };
        let shards = shards.iter().map(|shard| self.describe(shard, &mut wants_data)).collect();
        check_heads_bytes(bytes).map(|()| shards)
    }

    /// The metadata of a shard's head.
    pub fn head_meta(&self, name: &ShardName) -> PackedMeta {
        self.read(name, |shard| shard.meta(shard.head())).unwrap_or_default()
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
    /// that is in memory and `wants_data` accepts its size.
    pub fn info(&self, name: &ShardName, wants_data: impl FnOnce(usize) -> bool) -> Option<ShardInfo> {
        self.describe(name, |_, size| wants_data(size))
    }

    fn describe(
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
        live.or_else(|| {
            let tombstone = self.log.packed_tombstone(name.as_str())?;
            Some(ShardInfo::tombstone(name.clone(), tombstone.head, tombstone.lsn))
        })
    }

    fn read<R>(&self, name: &ShardName, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        let hash = hash_of(name.as_str());
        self.log.read_in(&self.log.map(hash).read(), hash, name.as_str(), read)
    }
}
