//! Loads the shards that replay is about to change into the CPU's cache.

use std::hint::black_box;

use super::{ShardLog, map_index};
use crate::map::hash_of;

/// The shards that are loaded together.
const BATCH: usize = 64;

impl ShardLog {
    /// Reads the memory that the next change to each of these shards needs. It changes nothing.
    ///
    /// A change follows several pointers, and in a large state each is a cache miss. This takes one step for all shards
    /// before the next, so that the misses overlap. It needs exclusive access, because a lock would serialize them.
    pub fn prefetch<'a>(&mut self, shards: impl IntoIterator<Item = &'a str>) {
        let mut shards = shards.into_iter().peekable();
        let maps: Vec<_> = self.maps.iter_mut().map(|map| &*map.get_mut()).collect();
        while shards.peek().is_some() {
            let mut hashes = [None; BATCH];
            hashes.iter_mut().zip(&mut shards).for_each(|(hash, name)| *hash = Some(hash_of(name)));
            let found =
                hashes.map(|hash| hash.and_then(|hash| maps[map_index(hash, maps.len())].likely(hash)));
            let found = || found.iter().flatten();
            black_box(found().fold(0, |sum, (name, _)| sum ^ name.as_str().len()));
            black_box(found().fold(0, |sum, (name, shard)| {
                sum ^ u64::from(name.as_str().as_bytes()[0]) ^ shard.older_bytes()
            }));
            black_box(found().fold(0, |sum, (_, shard)| sum ^ shard.ends().0.len() ^ shard.ends().1.len()));
            // Freeing an entry reads the allocator's headers on both sides of it.
            let oldest = found().map(|(_, shard)| shard.ends().0);
            black_box(
                oldest.fold(0, |sum, data| sum ^ data.first().unwrap_or(&0) ^ data.last().unwrap_or(&0)),
            );
        }
    }
}
