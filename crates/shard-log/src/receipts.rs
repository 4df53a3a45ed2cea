//! The receipts of the latest writes that had a request id.
//!
//! Invariant (I3): of each kind, the table has every receipt that was inserted with an LSN above its horizon.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use headwater_protocol::Lsn;
use headwater_protocol::receipt::{Fingerprint, IdKind, Key, Receipt, WriteResult};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A node keeps one receipt of each kind for this much of its memory.
const MEMORY_PER_RECEIPT: u64 = 4 << 10;
const CAPACITY_MIN: u64 = 1 << 12;
/// By [`IdKind`]. A generated id is needed only until its call ends.
const CAPACITY_MAX: [u64; 2] = [1 << 17, 1 << 20];

const _: () = assert!(size_of::<Slot>() == 64);

/// A bounded table of receipts. It drops the oldest ones.
pub struct Receipts([Queue; 2]);

/// The receipts of one kind, in LSN order, with a hash index.
///
/// Slots are numbered from 1 in the order of insertion. Each bucket starts a chain from newer slots to older ones, which
/// ends at the first number that has been dropped. Dropping a slot therefore needs no change to the index.
struct Queue {
    slots: VecDeque<Slot>,
    /// The number of the oldest slot.
    first: u64,
    /// The number of the first slot that the index lacks.
    unindexed: u64,
    /// Their count is a power of two.
    buckets: Vec<u64>,
    /// Random, because clients control the keys.
    seed: u64,
    /// The sum of the slots' weights.
    weight: u64,
    capacity: u64,
    horizon: Lsn,
    /// X5: the receipts up to this LSN name no shard.
    erased: Lsn,
}

struct Slot {
    key: Key,
    fingerprint: Fingerprint,
    result: WriteResult,
    lsn: Lsn,
    /// The number of the next slot in its chain.
    older: u64,
}

impl Default for Receipts {
    fn default() -> Receipts {
        Receipts(CAPACITY_MAX.map(Queue::new))
    }
}

impl Receipts {
    /// A table that drops nothing.
    pub fn unbounded() -> Receipts {
        Receipts([u64::MAX; 2].map(Queue::new))
    }

    /// Sets the capacity for a node with this much memory.
    pub fn fit(&mut self, memory_bytes: u64) {
        for (queue, max) in self.0.iter_mut().zip(CAPACITY_MAX) {
            // A power of two, so that the slots' allocation, which doubles, ends at that size.
            queue.capacity = 1 << (memory_bytes / MEMORY_PER_RECEIPT).clamp(CAPACITY_MIN, max).ilog2();
        }
    }

    /// Adds the receipt of the record at `lsn`, unless the table has passed that LSN, as it can during replay.
    pub fn insert(&mut self, Receipt { kind, key, fingerprint, result, .. }: Receipt, lsn: Lsn) {
        self.0[kind as usize].push(Slot { key, fingerprint, result, lsn, older: 0 });
    }

    /// The newest receipt with this key, and its LSN.
    pub fn find(&mut self, kind: IdKind, key: &Key) -> Option<(Receipt, Lsn)> {
        let queue = &mut self.0[kind as usize];
        queue.update_index();
        let slot = |number: u64| queue.slots.get(number.checked_sub(queue.first)? as usize);
        let mut chain =
            std::iter::successors(slot(queue.buckets[queue.bucket(key)]), |newer| slot(newer.older));
        chain.find(|slot| slot.key == *key).map(|slot| slot.receipt(kind))
    }

    /// The LSN up to which receipts of this kind may have been dropped.
    pub fn horizon(&self, kind: IdKind) -> Lsn {
        self.0[kind as usize].horizon
    }

    /// Adopts the horizon of a checkpoint.
    pub fn raise_horizon(&mut self, kind: IdKind, lsn: Lsn) {
        self.0[kind as usize].horizon = self.horizon(kind).max(lsn);
    }

    /// The receipts of one kind above `lsn`, oldest first.
    pub fn after(&self, kind: IdKind, lsn: Lsn) -> impl Iterator<Item = (Receipt, Lsn)> {
        let slots = &self.0[kind as usize].slots;
        slots.range(slots.partition_point(|slot| slot.lsn <= lsn)..).map(move |slot| slot.receipt(kind))
    }

    /// Removes the shards' names from the receipts up to `lsn`, also from those that are inserted later (X5).
    pub(crate) fn erase_names(&mut self, lsn: Lsn) {
        for queue in self.0.iter_mut().filter(|queue| queue.erased < lsn) {
            queue.erased = lsn;
            for slot in queue.slots.iter_mut().take_while(|slot| slot.lsn <= lsn) {
                if matches!(slot.result, WriteResult::Error(_)) {
                    queue.weight -= slot.weight();
                    slot.erase_name();
                    queue.weight += slot.weight();
                }
            }
        }
    }

    /// Moves the receipts up to `lsn` into `target`.
    pub fn move_into(&mut self, target: &mut Receipts, lsn: Lsn) {
        for (source, target) in self.0.iter_mut().zip(&mut target.0) {
            while source.slots.front().is_some_and(|slot| slot.lsn <= lsn)
                && let Some(slot) = source.pop()
            {
                target.push(slot);
            }
        }
    }
}

impl Queue {
    fn new(capacity: u64) -> Queue {
        let seed = RandomState::new().hash_one(());
        Queue {
            slots: VecDeque::new(),
            first: 1,
            unindexed: 1,
            buckets: vec![0],
            seed,
            weight: 0,
            capacity,
            horizon: Lsn::ZERO,
            erased: Lsn::ZERO,
        }
    }

    fn push(&mut self, mut slot: Slot) {
        if self.slots.back().is_some_and(|newest| newest.lsn >= slot.lsn) {
            return;
        }
        if slot.lsn <= self.erased {
            slot.erase_name();
        }
        self.weight += slot.weight();
        while self.weight > self.capacity && self.pop().is_some() {}
        self.slots.push_back(slot);
    }

    /// Adds the newest slots to the index. Only lookups call it, so an RO never pays for its cache misses.
    fn update_index(&mut self) {
        if self.slots.len() > self.buckets.len() {
            (self.buckets, self.unindexed) = (vec![0; self.slots.len().next_power_of_two()], 0);
        }
        let from = std::mem::replace(&mut self.unindexed, self.first + self.slots.len() as u64);
        for index in from.saturating_sub(self.first) as usize..self.slots.len() {
            let bucket = self.bucket(&self.slots[index].key);
            self.slots[index].older = std::mem::replace(&mut self.buckets[bucket], self.first + index as u64);
        }
    }

    fn pop(&mut self) -> Option<Slot> {
        let slot = self.slots.pop_front()?;
        self.first += 1;
        self.weight -= slot.weight();
        self.horizon = self.horizon.max(slot.lsn);
        Some(slot)
    }

    fn bucket(&self, key: &Key) -> usize {
        xxh3_64_with_seed(key, self.seed) as usize & (self.buckets.len() - 1)
    }
}

impl Slot {
    fn erase_name(&mut self) {
        if let WriteResult::Error(error) = &mut self.result {
            error.erase_shard_name();
        }
    }

    /// Its memory, in slots.
    fn weight(&self) -> u64 {
        1 + self.result.heap_bytes().div_ceil(size_of::<Slot>()) as u64
    }

    fn receipt(&self, kind: IdKind) -> (Receipt, Lsn) {
        (Receipt::new(kind, self.key, self.fingerprint, self.result.clone()), self.lsn)
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::commit::Effect;

    use super::*;

    fn receipt(kind: IdKind, n: u64) -> Receipt {
        Receipt::new(
            kind,
            u128::from(n).to_le_bytes(),
            Fingerprint::default(),
            WriteResult::One(Effect::Removed(n)),
        )
    }

    #[test]
    fn i3_the_table_has_exactly_the_receipts_above_its_horizon() {
        let (mut table, chosen) = (Receipts::default(), receipt(IdKind::Chosen, 1));
        table.fit(0);
        table.insert(chosen.clone(), Lsn::new(1));
        // The second round is a replay.
        for n in (2..=3 * CAPACITY_MIN).chain(2..100) {
            table.insert(receipt(IdKind::Generated, n), Lsn::new(n));
            if n.is_power_of_two() || n == 3 * CAPACITY_MIN - 9 {
                assert_eq!(table.find(IdKind::Generated, &chosen.key), None);
            }
        }
        assert_eq!(table.horizon(IdKind::Generated), Lsn::new(2 * CAPACITY_MIN));
        for n in 0..=3 * CAPACITY_MIN {
            let wanted = receipt(IdKind::Generated, n);
            let found = table.find(wanted.kind, &wanted.key);
            assert_eq!(found, (n > 2 * CAPACITY_MIN).then_some((wanted, Lsn::new(n))));
        }
        assert_eq!(table.0[0].slots.capacity() as u64, CAPACITY_MIN);
        assert_eq!(table.find(chosen.kind, &chosen.key), Some((chosen, Lsn::new(1))));
    }

    #[test]
    fn the_capacity_follows_the_memory_and_counts_large_results() {
        let mut table = Receipts::default();
        for (memory, capacities) in [(u64::MAX, CAPACITY_MAX), (450 << 20, [1 << 16; 2])] {
            table.fit(memory);
            assert_eq!(table.0.each_ref().map(|queue| queue.capacity), capacities);
        }
        for n in 1..100 {
            let mut large = receipt(IdKind::Chosen, n);
            large.result = WriteResult::Commit(vec![Effect::Removed(0); 10_000].into());
            table.insert(large, Lsn::new(n));
        }
        assert_eq!(table.after(IdKind::Chosen, Lsn::ZERO).count(), (64 << 16) / 160_000);
    }
}
