//! Applies an atomic commit so that no reader sees a part of it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use headwater_protocol::{Lsn, PackedMeta, Seqno, ShardName};

use super::{RecordApplier, ShardLog, free, removals};
use crate::Removal;
use crate::map::{Map, hash_of};
use crate::memory::tombstone_memory;
use crate::names::{Names, Tombstone};
use crate::shard::{Shard, Violation};
use crate::step::{Step, StepKind};

/// A commit with more steps does not keep the maps locked, because that would delay the reads of all shards (C3).
const LOCKED_STEPS_MAX: usize = 256;

impl RecordApplier<'_> {
    /// Applies the steps of a commit, in order.
    ///
    /// After an error some steps may have been applied. The log is corrupt, and the state must be discarded.
    pub fn commit(self, mut steps: Vec<Step>) -> Result<(), Violation> {
        // W11: a step keeps its number if replay skips earlier ones.
        let (mut metas, mut number) = (Vec::with_capacity(steps.len()), 0u16);
        steps.retain(|step| {
            let applies = !self.skips(step.shard.as_str());
            metas.extend(applies.then(|| self.meta(number)));
            number = number.saturating_add(1);
            applies
        });
        self.log.apply_steps(steps, metas, self.lsn, self.may_lack_shards())
    }
}

impl ShardLog {
    fn apply_steps(
        &self,
        steps: Vec<Step>,
        metas: Vec<PackedMeta>,
        lsn: Lsn,
        may_lack_shards: bool,
    ) -> Result<(), Violation> {
        self.has_commits.store(true, Ordering::SeqCst);
        let hashes: Vec<u64> = steps.iter().map(|step| hash_of(step.shard.as_str())).collect();
        let mut indexes: Vec<usize> = hashes.iter().map(|hash| self.index(*hash)).collect();
        indexes.sort_unstable();
        indexes.dedup();
        let (count, mut removed, mut watched) = (steps.len(), Vec::new(), Vec::new());
        let busy = (count > LOCKED_STEPS_MAX).then(|| self.busy.begin());
        let (mut names, mut change) = (self.names.write(), self.begin_change());
        // A snapshot needs `names`, so it finds either the commit and its notes, or neither.
        // An expiry is no change for a watch, and its record has no other steps.
        let is_expiry = steps.first().is_some_and(|step| step.kind == StepKind::Expire);
        let notes = self.watches.plan_notes(if is_expiry { &[] } else { &steps }, lsn);
        let busy = busy.or_else(|| (notes.count() > LOCKED_STEPS_MAX).then(|| self.busy.begin()));
        notes.write(lsn);
        let mut apply = |(step, meta): (Step, PackedMeta), hash: u64, map: &mut Map| {
            if self.watches.any() && watched.last() != Some(&step.shard) {
                watched.push(step.shard.clone());
            }
            change.applied(lsn);
            let name = step.shard.clone();
            let name_count = self.count_names(&names);
            let applied = self.apply_step((step, meta), lsn, count, hash, map, &mut names);
            self.index_name(&name, name_count, &names, &mut change);
            if !is_expiry {
                change.applied_to(&name, lsn);
            }
            match applied {
                Err(Violation::NeverWritten { .. }) if may_lack_shards => Ok(()),
                applied => applied.map(|entries| removed.extend(entries)),
            }
        };
        let mut steps = steps.into_iter().zip(metas).zip(hashes.iter().copied());
        // Every shard is locked or fenced before the first change, and until after the last. A reader that has seen
        // one change therefore finds all the others.
        if count <= LOCKED_STEPS_MAX {
            let mut maps: Vec<_> = indexes.iter().map(|index| self.maps[*index].write()).collect();
            let place = |hash| indexes.partition_point(|index| *index < self.index(hash));
            steps.try_for_each(|(step, hash)| apply(step, hash, &mut maps[place(hash)]))?;
        } else {
            self.fence(hashes.clone());
            let applied = steps.try_for_each(|(step, hash)| apply(step, hash, &mut self.map(hash).write()));
            indexes.iter().for_each(|index| self.maps[*index].write().fence(&[]));
            applied?;
        }
        drop((change, names, busy));
        watched.iter().for_each(|shard| self.watches.wake(shard));
        free(removed.iter().map(VecDeque::len).sum(), removed);
        Ok(())
    }

    /// Makes the reads of the shards with these hashes wait for `names`, which the caller has locked.
    fn fence(&self, mut hashes: Vec<u64>) {
        hashes.sort_unstable_by_key(|hash| (self.index(*hash), *hash));
        for hashes in hashes.chunk_by(|a, b| self.index(*a) == self.index(*b)) {
            self.map(hashes[0]).write().fence(hashes);
        }
    }

    /// Installs a checkpoint's tombstone, unless the shard is already at `lsn` or later. Call it from the
    /// applying thread.
    pub fn install_tombstone(&self, name: ShardName, head: Seqno, lsn: Lsn) {
        if self.has_reached(name.as_str(), lsn) {
            return;
        }
        let hash = hash_of(name.as_str());
        let (mut names, mut change, mut map) =
            (self.names.write(), self.begin_change(), self.map(hash).write());
        let count = self.count_names(&names);
        self.remove_tombstone(&name, hash, &mut map);
        self.unpack(&name, hash, &mut map, &mut names);
        let removed = self.delete(&name, Tombstone { head, lsn }, None, hash, &mut map, &mut names);
        self.index_name(&name, count, &names, &mut change);
        change.applied_to(&name, lsn);
        self.watches.note(&name, lsn);
        drop((map, change, names));
        self.watches.wake(&name);
        free(removed.len(), removed);
    }

    /// Applies one of a record's `count` steps. Returns the entries that it removed, for the caller to free without a lock.
    #[inline]
    pub(super) fn apply_step(
        &self,
        (step, meta): (Step, PackedMeta),
        lsn: Lsn,
        count: usize,
        hash: u64,
        map: &mut Map,
        names: &mut Names,
    ) -> Result<Option<VecDeque<Bytes>>, Violation> {
        if step.kind == StepKind::Expire {
            return self.expire(step, lsn).map(|()| None);
        }
        let name = &step.shard;
        let unpacked = self.unpack(name, hash, map, names).then(|| name.clone());
        if meta.is_none() || !step.kind.adds() {
            self.pins
                .save(name, count, || (map.get(hash, name.as_str()), self.packed_tombstone(name.as_str())));
        }
        let removed = self.apply_unpacked(step, lsn, meta, hash, map, names);
        if let Some(name) = unpacked {
            self.pack_if_idle(&name, hash, map, names);
        }
        removed
    }

    fn apply_unpacked(
        &self,
        step: Step,
        lsn: Lsn,
        meta: PackedMeta,
        hash: u64,
        map: &mut Map,
        names: &mut Names,
    ) -> Result<Option<VecDeque<Bytes>>, Violation> {
        let Step { kind, shard: name, first: seqno, last, data } = step;
        match (kind, map.get_mut(hash, name.as_str())) {
            (StepKind::Append, Some(shard)) => {
                let appended = if shard.is_idle() {
                    self.change_cold(shard, |shard| shard.append_to_idle(seqno, data, lsn, meta))
                } else {
                    shard.append(seqno, data, lsn, meta)
                };
                self.count(appended.map_err(|head| Violation::NotNext { shard: name, seqno, head })?);
            }
            (StepKind::Recreate, Some(shard)) => {
                return Err(Violation::NotNext { shard: name, seqno, head: shard.bounds().head });
            }
            (StepKind::Append | StepKind::Recreate, None) => {
                let deleted = match (kind, self.packed_tombstone(name.as_str())) {
                    (StepKind::Append, None) => Lsn::ZERO,
                    (StepKind::Recreate, Some(tombstone)) if seqno > tombstone.head => tombstone.lsn,
                    (_, Some(Tombstone { head, .. })) => {
                        return Err(Violation::NotNext { shard: name, seqno, head });
                    }
                    (_, None) => return Err(Violation::NeverWritten { shard: name }),
                };
                let shard = Shard::new(seqno, data, lsn, meta, deleted);
                self.count_shard(&name, &shard);
                self.insert(&name, shard, hash, map, names);
                if kind == StepKind::Recreate {
                    self.remove_tombstone(&name, hash, map);
                }
            }
            (_, None) => {
                return Err(Violation::NeverWritten { shard: name });
            }
            (_, Some(shard)) => {
                let head = shard.bounds().head;
                let misfit = || Violation::PastHead { shard: name.clone(), cut: last, head };
                let removal = removals::plan(shard, last.get() + 1, kind == StepKind::Delete, meta);
                let removed = match last.next() {
                    _ if kind == StepKind::Delete && last == head => {
                        return Ok(Some(self.delete(
                            &name,
                            Tombstone { head, lsn },
                            removal,
                            hash,
                            map,
                            names,
                        )));
                    }
                    Some(cut) if kind == StepKind::Truncate => {
                        self.cut(shard, cut, lsn).map_err(|_| misfit())?.0
                    }
                    _ => return Err(misfit()),
                };
                if let Some(removal) = removal {
                    map.set_removal(hash, &name, removal);
                }
                return Ok(Some(removed));
            }
        }
        Ok(None)
    }

    /// Adds a tombstone for a name that is not packed, and removes any shard. Returns the entries below its head.
    fn delete(
        &self,
        name: &ShardName,
        tombstone: Tombstone,
        removal: Option<Removal>,
        hash: u64,
        map: &mut Map,
        names: &mut Names,
    ) -> VecDeque<Bytes> {
        self.note_disappearance(tombstone.lsn);
        let earlier = map.take_removal(hash, name.as_str());
        self.packed.write().deleted.set(name.as_str(), &tombstone, Removal::latest(removal, earlier));
        self.names_memory.fetch_add(tombstone_memory(name), Ordering::Relaxed);
        self.remove_shard(name, hash, map, names)
    }

    /// A read that finds a name missing reflects this LSN from now on.
    pub(super) fn note_disappearance(&self, lsn: Lsn) {
        self.created.fetch_max(lsn.get(), Ordering::Relaxed);
        self.deleted.fetch_max(lsn.get(), Ordering::Relaxed);
        self.deletions.notify_waiters();
    }

    /// Removes any active shard, and returns the entries below its head.
    pub(super) fn remove_shard(
        &self,
        name: &ShardName,
        hash: u64,
        map: &mut Map,
        names: &mut Names,
    ) -> VecDeque<Bytes> {
        let Some(shard) = map.remove(hash, name.as_str()) else { return VecDeque::new() };
        names.active.remove(name);
        self.shard_count.fetch_sub(1, Ordering::Relaxed);
        self.uncount_shard(name, &shard);
        shard.into_older()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::thread;

    use super::*;

    #[test]
    fn w9_no_reader_sees_a_part_of_a_large_commit() {
        let (log, is_done) = (ShardLog::new(), AtomicBool::new(false));
        let names = Vec::from_iter((0..=LOCKED_STEPS_MAX).map(|n| ShardName::new(&n.to_string()).unwrap()));
        let head = |name: &ShardName| log.bounds(name.as_str()).map(|bounds| bounds.head);
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    let (first, last) = (head(&names[0]), head(&names[LOCKED_STEPS_MAX]));
                    assert!(first <= last, "{first:?}, and then {last:?}");
                }
            });
            for round in 0..300 {
                let seqno = Seqno::new(round).unwrap();
                let append =
                    |name: &ShardName| Step::adding(StepKind::Append, name.clone(), seqno, Bytes::new());
                log.record(Lsn::new(round), None).commit(names.iter().map(append).collect()).unwrap();
            }
            is_done.store(true, Ordering::Relaxed);
        });
    }
}
