//! Applies a record with one append or truncate. That usually locks only one map.

use bytes::Bytes;
use headwater_protocol::{Lsn, PackedMeta, Seqno, ShardName};

use super::{Applied, ShardLog, free, removals};
use crate::map::hash_of;
use crate::{Change, Shard, Step, StepKind, Violation};

impl ShardLog {
    #[inline]
    pub(super) fn apply_change(
        &self,
        change: Change,
        lsn: Lsn,
        meta: PackedMeta,
    ) -> Result<Applied, Violation> {
        match change {
            Change::Append { shard, seqno, data } => self.append(shard, seqno, data, lsn, meta),
            Change::Truncate { shard, cut } => self.truncate(shard, cut, lsn, meta),
        }
    }

    fn append(
        &self,
        name: ShardName,
        seqno: Seqno,
        data: Bytes,
        lsn: Lsn,
        meta: PackedMeta,
    ) -> Result<Applied, Violation> {
        let hash = hash_of(name.as_str());
        let (mut change, mut map) = (self.begin_change(), self.map(hash).write());
        // First, so that its cache misses overlap with those of the lookup. Noting a change too many is harmless.
        change.index.note(name.as_str(), lsn);
        let watched = if let Some(shard) = map.get_mut(hash, name.as_str()) {
            if meta.is_none() {
                self.pins.save(&name, 1, || (Some(shard), None));
            }
            match shard.append(seqno, data, lsn, meta) {
                Ok(size) => self.count(size),
                Err(head) => return Err(Violation::NotNext { shard: name, seqno, head }),
            }
            change.applied(lsn);
            let watched = self.watches.note(&name, lsn);
            drop((map, change));
            watched
        } else {
            drop((map, change));
            self.activate(&name, seqno, data, lsn, meta, hash)?
        };
        if watched {
            self.watches.wake(&name);
        }
        Ok(Applied { removed: 0 })
    }

    /// Appends to a shard that was new or idle a moment ago, and says whether any is watched.
    #[inline(never)]
    fn activate(
        &self,
        name: &ShardName,
        seqno: Seqno,
        data: Bytes,
        lsn: Lsn,
        meta: PackedMeta,
        hash: u64,
    ) -> Result<bool, Violation> {
        let (mut names, mut change, mut map) =
            (self.names.write(), self.begin_change(), self.map(hash).write());
        let count = self.count_names(&names);
        if self.has_evicted() || self.packed_tombstone(name.as_str()).is_some() {
            let step = Step::adding(StepKind::Append, name.clone(), seqno, data);
            self.apply_step((step, meta), lsn, 1, hash, &mut map, &mut names)?;
        } else {
            // The name is certainly new, which saves the other lookups.
            if meta.is_none() {
                self.pins.save(name, 1, || (None, None));
            }
            let shard = Shard::new(seqno, data, lsn, meta, Lsn::ZERO);
            self.count_shard(name, &shard);
            self.insert(name, shard, hash, &mut map, &mut names);
        }
        self.index_name(name, count, &names, &mut change);
        change.applied_to(name, lsn);
        Ok(self.watches.note(name, lsn))
    }

    fn truncate(
        &self,
        name: ShardName,
        cut: Seqno,
        lsn: Lsn,
        meta: PackedMeta,
    ) -> Result<Applied, Violation> {
        let hash = hash_of(name.as_str());
        let (mut change, mut map) = (self.begin_change(), self.map(hash).write());
        let mut idle = None;
        let Some(shard) = self.shard_mut(&mut map, hash, &name, &mut idle) else {
            return Err(Violation::NeverWritten { shard: name });
        };
        self.pins.save(&name, 1, || (Some(shard), None));
        let removal = removals::plan(shard, cut.get(), false, meta);
        let (removed, count) = match self.cut(shard, cut, lsn) {
            Ok(removed) => removed,
            Err(head) => return Err(Violation::PastHead { shard: name, cut, head }),
        };
        if let Some(shard) = idle {
            self.update_idle(&name, *shard, removal);
        } else if let Some(removal) = removal {
            map.set_removal(hash, &name, removal);
        }
        change.applied_to(&name, lsn);
        let watched = self.watches.note(&name, lsn);
        drop((map, change));
        if watched {
            self.watches.wake(&name);
        }
        free(removed.len(), removed);
        Ok(Applied { removed: count })
    }
}
