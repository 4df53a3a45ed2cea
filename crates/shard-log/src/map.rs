use hashbrown::HashTable;
use headwater_protocol::ShardName;
use xxhash_rust::xxh3::xxh3_64;

use crate::shard::Shard;

/// Shards by name.
///
/// - `places` has the index in `shards` of each, by its name's hash.
///
/// A hash table that has just grown is more than half empty. So it holds four bytes a shard, and the shards lie side by
/// side.
#[derive(Default)]
pub(crate) struct Map {
    /// In the order in which they were created: none ever goes.
    shards: Vec<(ShardName, Shard)>,
    places: HashTable<u32>,
}

impl Map {
    /// The shard of that name, whose hash is `hash`.
    pub(crate) fn get(&self, hash: u64, name: &str) -> Option<&Shard> {
        self.place(hash, name).map(|place| &self.shards[place].1)
    }

    pub(crate) fn get_mut(&mut self, hash: u64, name: &str) -> Option<&mut Shard> {
        self.place(hash, name).map(|place| &mut self.shards[place].1)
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

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(ShardName, Shard)> {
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
            let shard = Shard::new(Seqno::new(n).unwrap(), Bytes::new(), Lsn::ZERO);
            map.insert(hash_of(name(n).as_str()), name(n), shard);
        }
        assert!((0..10_000).all(|n| found(&map, n) == Some(n)));
    }
}
