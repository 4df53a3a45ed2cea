//! Reads of several shards at one LSN.

use headwater_protocol::limits::SHARDS_NAMES_MAX;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, Lsn, PackedMeta, Served, ShardInfo, ShardName};
use parking_lot::RwLockReadGuard;

use super::ShardLog;
use super::states::States;
use crate::change_index::ChangeIndex;
use crate::names::Names;

/// The state between two records.
///
/// Nothing is applied while it exists. Drop it within about a millisecond, and do not call the log meanwhile.
pub struct Snapshot<'a> {
    pub(super) names: RwLockReadGuard<'a, Names>,
    pub(super) index: RwLockReadGuard<'a, ChangeIndex>,
    pub(super) states: States<'a>,
}

impl ShardLog {
    /// Pauses applying, so that several reads see the same state.
    pub fn snapshot(&self) -> Snapshot<'_> {
        let names = self.names.read();
        let index = self.changing.read();
        Snapshot { names, index, states: States::while_paused(self) }
    }
}

impl Snapshot<'_> {
    /// The LSN of the newest change in the state.
    pub fn lsn(&self) -> Lsn {
        self.states.lsn
    }

    /// Like [`ShardLog::shards`] or, with `with_deleted`, like [`ShardLog::names`].
    pub fn names(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        with_deleted: bool,
    ) -> (Vec<ShardName>, bool) {
        self.names.page(&self.states.log.packed.read(), prefix, after, limit, with_deleted)
    }

    /// The states of `shards`. Fails if their data exceeds the limit of one read. An idle shard has no data.
    pub fn heads(&self, shards: &[ShardName], with_data: bool) -> Result<Vec<Option<ShardInfo>>, Error> {
        self.states.heads(shards, with_data)
    }

    /// The metadata of a shard's head.
    pub fn head_meta(&self, name: &ShardName) -> PackedMeta {
        self.states.head_meta(name)
    }

    /// Like [`Snapshot::names`], with each shard's state but no data.
    pub fn list(&self, prefix: &str, after: &str, limit: u32, with_deleted: bool) -> (Vec<ShardInfo>, bool) {
        let (names, more) = self.names(prefix, Some(after), limit.min(SHARDS_NAMES_MAX), with_deleted);
        (names.iter().filter_map(|name| self.info(name, |_| false)).collect(), more)
    }

    /// What its reads reflect, given that the log had every record up to `position` before it was taken.
    pub fn reflects(&self, position: Lsn, served: Served) -> Reflects {
        self.states.reflects(position, served)
    }

    /// A shard's state or tombstone; none if it was never written. It includes the head's data if
    /// that is in memory and `wants_data` accepts its size.
    pub fn info(&self, name: &ShardName, wants_data: impl FnOnce(usize) -> bool) -> Option<ShardInfo> {
        self.states.describe(name, |_, size| wants_data(size))
    }
}
