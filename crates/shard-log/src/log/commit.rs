//! Applies an atomic commit so that no reader sees a part of it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardName};

use super::{MAPS, ShardLog, free, image, map_index};
use crate::map::{Map, hash_of};
use crate::memory::{shard_memory, tombstone_memory};
use crate::names::{Names, Tombstone};
use crate::shard::{Shard, Violation};
use crate::step::{Step, StepKind};

/// The names to add to the index (true) and to remove from it, in order.
type NameChanges = Vec<(ShardName, bool)>;

impl ShardLog {
    /// Applies the steps of a commit whose record ends at `lsn`, in order. Call it like [`ShardLog::apply`].
    ///
    /// After an error some steps may have been applied. The log is corrupt, and the state must be discarded.
    pub fn apply_commit(&self, steps: Vec<Step>, lsn: Lsn) -> Result<(), Violation> {
        self.format.fetch_max(2, Ordering::SeqCst);
        let hashes: Vec<u64> = steps.iter().map(|step| hash_of(step.shard.as_str())).collect();
        let mut indexes: Vec<usize> = hashes.iter().copied().map(map_index).collect();
        indexes.sort_unstable();
        indexes.dedup();
        let count = steps.len();
        if count > MAPS {
            self.make_room(&steps, &hashes);
        }
        let (mut removed, mut watched, mut indexed) = (Vec::new(), Vec::new(), NameChanges::new());
        {
            // Every lock is taken before the first change and released after the last. A reader that has seen
            // one change therefore finds all the others.
            let mut names = self.names.write();
            let mut maps: Vec<_> = indexes.iter().map(|index| self.maps[*index].write()).collect();
            for (step, hash) in steps.into_iter().zip(hashes) {
                if watched.last() != Some(&step.shard) && self.watches.note(&step.shard) {
                    watched.push(step.shard.clone());
                }
                let map = &mut maps[indexes.partition_point(|index| *index < map_index(hash))];
                let name = &step.shard;
                self.pins
                    .save(name, count, || image(name, map.get(hash, name.as_str()), names.deleted.get(name)));
                map.changed_at(lsn);
                removed.extend(self.apply_step(step, lsn, hash, map, &mut names, &mut indexed)?);
            }
            // Reads of single shards need not wait for the index.
            drop(maps);
            for (name, is_live) in indexed {
                if is_live {
                    names.live.insert(name)
                } else {
                    names.live.remove(&name)
                };
            }
        }
        watched.iter().for_each(|shard| self.watches.wake(shard));
        free(removed.iter().map(VecDeque::len).sum(), removed);
        Ok(())
    }

    /// Grows the maps one at a time. They fill evenly, so a large commit could otherwise grow most of them while it
    /// holds all their locks.
    fn make_room(&self, steps: &[Step], hashes: &[u64]) {
        let (mut created, mut previous) = ([0; MAPS], None);
        for (step, &hash) in steps.iter().zip(hashes) {
            let is_new = previous.replace(hash) != Some(hash)
                && self.map(hash).read().get(hash, step.shard.as_str()).is_none();
            created[map_index(hash)] += usize::from(is_new);
        }
        self.maps
            .iter()
            .zip(created)
            .filter(|(_, count)| *count > 0)
            .for_each(|(map, count)| map.write().reserve(count));
    }

    /// Like [`ShardLog::apply_commit`], for a state loaded from a checkpoint. Skips the steps of the shards
    /// that are already at `lsn` or later.
    pub fn replay_commit(&self, mut steps: Vec<Step>, lsn: Lsn) -> Result<(), Violation> {
        steps.retain(|step| !self.has_reached(step.shard.as_str(), lsn));
        self.apply_commit(steps, lsn)
    }

    /// Installs a checkpoint's tombstone, unless the shard is already at `lsn` or later. Call it from the
    /// applying thread.
    pub fn install_tombstone(&self, name: ShardName, head: Seqno, lsn: Lsn) {
        if self.has_reached(name.as_str(), lsn) {
            return;
        }
        let hash = hash_of(name.as_str());
        let (mut names, mut map) = (self.names.write(), self.map(hash).write());
        let removed = self.delete(&name, Tombstone { head, lsn }, hash, &mut map, &mut names);
        names.live.remove(&name);
        map.changed_at(lsn);
        self.watches.note(&name);
        drop((map, names));
        self.watches.wake(&name);
        free(removed.len(), removed);
    }

    /// Returns the entries that the step removed, for the caller to free without a lock.
    fn apply_step(
        &self,
        step: Step,
        lsn: Lsn,
        hash: u64,
        map: &mut Map,
        names: &mut Names,
        indexed: &mut NameChanges,
    ) -> Result<Option<VecDeque<Bytes>>, Violation> {
        let Step { kind, shard: name, first: seqno, last, data } = step;
        let bytes = data.len() as u64;
        match (kind, map.get_mut(hash, name.as_str())) {
            (StepKind::Append, Some(shard)) => {
                shard.append(seqno, data, lsn).map_err(|head| Violation::NotNext {
                    shard: name,
                    seqno,
                    head,
                })?;
            }
            (StepKind::Recreate, Some(shard)) => {
                return Err(Violation::NotNext { shard: name, seqno, head: shard.bounds().head });
            }
            (StepKind::Append | StepKind::Recreate, None) => {
                match (kind, names.deleted.get(&name)) {
                    (StepKind::Append, None) => {}
                    (StepKind::Recreate, Some(tombstone)) if seqno > tombstone.head => {}
                    (_, Some(&Tombstone { head, .. })) => {
                        return Err(Violation::NotNext { shard: name, seqno, head });
                    }
                    (_, None) => return Err(Violation::NeverWritten { shard: name }),
                }
                self.remove_tombstone(&name, names);
                self.insert(&name, Shard::new(seqno, data, lsn), hash, map);
                indexed.push((name, true));
            }
            (StepKind::Truncate | StepKind::Delete, None) => {
                return Err(Violation::NeverWritten { shard: name });
            }
            (_, Some(shard)) => {
                let head = shard.bounds().head;
                let misfit = || Violation::PastHead { shard: name.clone(), cut: last, head };
                return match last.next() {
                    _ if kind == StepKind::Delete && last == head => {
                        indexed.push((name.clone(), false));
                        Ok(Some(self.delete(&name, Tombstone { head, lsn }, hash, map, names)))
                    }
                    Some(cut) if kind == StepKind::Truncate => {
                        let before = shard.older_bytes();
                        let removed = shard.truncate(cut, lsn).map_err(|_| misfit())?;
                        self.uncount((removed.len() as u64, before - shard.older_bytes()));
                        Ok(Some(removed))
                    }
                    _ => Err(misfit()),
                };
            }
        }
        self.count((1, bytes));
        Ok(None)
    }

    /// Replaces a shard, if it exists, with its tombstone. Returns the entries below its head. The caller
    /// removes the name from the index.
    fn delete(
        &self,
        name: &ShardName,
        tombstone: Tombstone,
        hash: u64,
        map: &mut Map,
        names: &mut Names,
    ) -> VecDeque<Bytes> {
        self.created.fetch_max(tombstone.lsn.get(), Ordering::Relaxed);
        self.deleted.fetch_max(tombstone.lsn.get(), Ordering::Relaxed);
        if names.deleted.insert(name.clone(), tombstone).is_none() {
            self.names_memory.fetch_add(tombstone_memory(name), Ordering::Relaxed);
        }
        let Some(shard) = map.remove(hash, name.as_str()) else { return VecDeque::new() };
        self.names_memory.fetch_sub(shard_memory(name), Ordering::Relaxed);
        self.uncount(shard.size());
        shard.into_older()
    }
}
