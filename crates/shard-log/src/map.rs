use hashbrown::HashTable;
use headwater_protocol::ShardName;
use xxhash_rust::xxh3::xxh3_64;

use crate::{Removal, Shard};

/// Shards by name.
///
/// - `places` has the index in `shards` of each, by its name's hash.
///
/// A hash table that has just grown is more than half empty. So it holds four bytes a shard, and the shards lie side by
/// side.
#[derive(Default)]
pub(crate) struct Map {
    shards: Vec<(ShardName, Shard)>,
    places: HashTable<u32>,
    fenced: Box<[u64]>,
    /// Apart from the shards, because few have one, and no hot read needs it.
    removals: HashTable<Box<(ShardName, Removal)>>,
}

impl Map {
    /// The shard of that name, whose hash is `hash`.
    #[inline]
    pub(crate) fn get(&self, hash: u64, name: &str) -> Option<&Shard> {
        self.place(hash, name).map(|place| &self.shards[place].1)
    }

    pub(crate) fn get_mut(&mut self, hash: u64, name: &str) -> Option<&mut Shard> {
        self.place(hash, name).map(|place| &mut self.shards[place].1)
    }

    /// The first shard whose hash resembles `hash`. It reads neither the shard nor its name.
    #[inline]
    pub(crate) fn likely(&self, hash: u64) -> Option<&(ShardName, Shard)> {
        self.places.find(hash, |_| true).map(|place| &self.shards[*place as usize])
    }

    /// Adds a shard that is not there.
    pub(crate) fn insert(&mut self, hash: u64, name: ShardName, shard: Shard) {
        debug_assert!(
            self.get(hash, name.as_str()).is_none(),
            "shard {name:?} already exists: concurrent apply"
        );
        let place = u32::try_from(self.shards.len()).expect("a map holds fewer than 2^32 shards");
        self.shards.push((name, shard));
        self.places.insert_unique(hash, place, |place| hash_of(self.shards[*place as usize].0.as_str()));
    }

    /// Marks the shards with these sorted hashes, and no others, as part of a commit that is being applied.
    pub(crate) fn fence(&mut self, hashes: &[u64]) {
        self.fenced = hashes.into();
    }

    #[inline]
    pub(crate) fn is_fenced(&self, hash: u64) -> bool {
        !self.fenced.is_empty() && self.fenced.binary_search(&hash).is_ok()
    }

    /// Removes a shard. The last one takes its index.
    pub(crate) fn remove(&mut self, hash: u64, name: &str) -> Option<Shard> {
        let Map { shards, places, .. } = self;
        let is_it = |place: &u32| shards[*place as usize].0.as_str() == name;
        let (place, _) = places.find_entry(hash, is_it).ok()?.remove();
        let (_, shard) = shards.swap_remove(place as usize);
        if let Some((moved, _)) = shards.get(place as usize) {
            let was_last = |place: &u32| *place as usize == shards.len();
            *places.find_mut(hash_of(moved.as_str()), was_last).expect("every shard has an index") = place;
        }
        if shards.len() * 5 < shards.capacity() * 2 {
            shards.shrink_to(shards.len() / 2 * 3);
            places.shrink_to(shards.capacity(), |place| hash_of(shards[*place as usize].0.as_str()));
        }
        Some(shard)
    }

    pub(crate) fn removal(&self, hash: u64, name: &str) -> Option<Removal> {
        self.removals.find(hash, |slot| slot.0.as_str() == name).map(|slot| slot.1)
    }

    pub(crate) fn take_removal(&mut self, hash: u64, name: &str) -> Option<Removal> {
        let (slot, _) = self.removals.find_entry(hash, |slot| slot.0.as_str() == name).ok()?.remove();
        if self.removals.len() * 4 < self.removals.capacity() {
            self.removals.shrink_to(self.removals.len() * 2, |slot| hash_of(slot.0.as_str()));
        }
        Some(slot.1)
    }

    /// Stores a removal unless that is outdated.
    #[inline]
    pub(crate) fn set_removal(&mut self, hash: u64, name: &ShardName, removal: Removal) {
        let Some(slot) = self.removals.find_mut(hash, |slot| slot.0 == *name) else {
            // The name's allocation is shared with the shard.
            let name = self.place(hash, name.as_str()).map_or(name, |place| &self.shards[place].0).clone();
            self.removals.insert_unique(hash, Box::new((name, removal)), |slot| hash_of(slot.0.as_str()));
            return;
        };
        if removal.supersedes(&slot.1) {
            slot.1 = removal;
        }
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, (ShardName, Shard)> {
        self.shards.iter()
    }

    fn place(&self, hash: u64, name: &str) -> Option<usize> {
        let is_it = |place: &u32| self.shards[*place as usize].0.as_str() == name;
        self.places.find(hash, is_it).map(|place| *place as usize)
    }
}

/// The hash that a [`Map`] wants.
pub(crate) fn hash_of(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use headwater_protocol::{Lsn, Seqno};

    use super::*;

    #[test]
    fn finds_each_shard_however_far_it_grew() {
        let mut map = Map::default();
        let name = |n: u64| ShardName::new(&n.to_string()).unwrap();
        let found =
            |map: &Map, n| map.get(hash_of(name(n).as_str()), name(n).as_str()).map(|s| s.bounds().lo.get());
        for n in 0..10_000 {
            assert_eq!(found(&map, n), None);
            let shard =
                Shard::new(Seqno::new(n).unwrap(), Bytes::new(), Lsn::ZERO, Default::default(), Lsn::ZERO);
            map.insert(hash_of(name(n).as_str()), name(n), shard);
        }
        assert!((0..10_000).all(|n| found(&map, n) == Some(n)));
        for n in (0..10_000).filter(|n| n % 100 != 0) {
            assert!(map.remove(hash_of(name(n).as_str()), name(n).as_str()).is_some());
        }
        assert!((0..10_000).all(|n| found(&map, n) == (n % 100 == 0).then_some(n)));
        assert!(map.shards.capacity() <= 400, "{}", map.shards.capacity());
    }
}
