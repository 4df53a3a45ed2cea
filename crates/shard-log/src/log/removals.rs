//! Keeps each shard's latest removal. It changes under the same lock as the shard's bounds (O3).

use headwater_protocol::{PackedMeta, Seqno, ShardName};

use super::ShardLog;
use crate::map::hash_of;
use crate::packed::Packed;
use crate::{Removal, Shard};

/// The removal of the entries of `shard` below `end`, if the change has metadata and fits.
#[inline]
pub(super) fn plan(shard: &Shard, end: u64, is_delete: bool, meta: PackedMeta) -> Option<Removal> {
    let (meta, last) = (meta.get()?, Seqno::new(end.checked_sub(1)?).ok()?);
    (last <= shard.head()).then(|| Removal::of(shard, last, is_delete, meta))
}

impl ShardLog {
    /// A shard's latest truncate or deletion in log format 3.
    pub fn removal(&self, name: &str) -> Option<Removal> {
        self.read_with_removal(name, |_, removal| removal)
    }

    /// Installs a checkpoint's removal, unless the shard has a later one.
    pub fn install_removal(&self, name: &ShardName, removal: Removal) {
        self.changing.write().note(name.as_str(), removal.meta.lsn());
        self.store_removal(name, removal);
    }

    fn store_removal(&self, name: &ShardName, removal: Removal) {
        let hash = hash_of(name.as_str());
        let mut map = self.map(hash).write();
        if map.get(hash, name.as_str()).is_some() {
            return map.set_removal(hash, name, removal);
        }
        let Packed { idle, deleted } = &mut *self.packed.write();
        if !deleted.update(name.as_str(), None, Some(removal)) {
            idle.update(name.as_str(), None, Some(removal));
        }
    }

    /// Sets the metadata of the last entry of `removal`, unless the shard has had a later one.
    pub fn correct_removal(&self, name: &ShardName, removal: Removal, entry: PackedMeta) {
        if self.removal(name.as_str()) == Some(removal) && removal.lsns().contains(&entry.lsn()) {
            self.store_removal(name, removal.corrected(entry));
        }
    }

    /// Like [`ShardLog::read`], also for a deleted shard.
    pub fn read_with_removal<R>(
        &self,
        name: &str,
        read: impl FnOnce(Option<&Shard>, Option<Removal>) -> R,
    ) -> R {
        let hash = hash_of(name);
        let map = self.readable_map(hash);
        if let Some(shard) = map.get(hash, name) {
            return read(Some(shard), map.removal(hash, name));
        }
        let packed = self.packed.read();
        let (mut idle, removal) = packed.idle.get(name).unzip();
        let removal = removal.or_else(|| Some(packed.deleted.get(name)?.1));
        drop(packed);
        if let Some(idle) = &mut idle {
            self.lend(idle, name);
        }
        read(idle.as_ref(), removal.flatten())
    }
}
