//! Decides which layers to merge so that each shard's entries lie together, without I/O.
//!
//! A shard that is written slowly has a few entries in each of many layers, and a read pays for each layer.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::policy::MERGED_MAX;

const SAMPLES: usize = 64;
const MERGED_MIN: usize = 3;
/// With more of a shard in a layer, finding that costs little beside reading it.
const FRAGMENT_BYTES_MAX: u64 = 16 << 10;

/// The live entries of one layer, by shard.
#[derive(Clone, Default, Debug)]
pub(super) struct Fragments {
    bytes: u64,
    shards: u64,
    last_hash: u64,
    /// The lowest hashes of the shards' names, ascending. All layers thus sample the same shards.
    sample: Vec<u64>,
}

impl Fragments {
    /// Adds a run. Those of one shard are adjacent.
    pub(super) fn add(&mut self, shard: &[u8], bytes: u64) {
        let hash = xxh3_64(shard);
        self.bytes += bytes;
        if bytes > 0 && std::mem::replace(&mut self.last_hash, hash) != hash {
            self.shards += 1;
            if self.sample.get(SAMPLES - 1).is_none_or(|highest| hash < *highest) {
                self.sample.truncate(SAMPLES - 1);
                self.sample.insert(self.sample.partition_point(|lower| *lower < hash), hash);
            }
        }
    }
}

/// The groups of adjacent layers to merge into one of at least `bytes_min` each. `None` is a layer that must stay.
///
/// H10: such a result is too large to be merged again, so clustering writes an entry only once.
pub(super) fn groups(layers: &[Option<Fragments>], bytes_min: u64) -> Vec<Range<usize>> {
    let (mut groups, mut start) = (Vec::new(), 0);
    while start < layers.len() {
        let small = layers[start..]
            .iter()
            .map_while(|layer| layer.as_ref().filter(|layer| layer.bytes < bytes_min / 3 * 2));
        let (small, mut bytes) = (Vec::from_iter(small.take(MERGED_MAX)), 0);
        let count = (1..=small.len()).find(|count| {
            bytes += small[count - 1].bytes;
            *count == MERGED_MAX || (*count >= MERGED_MIN && bytes >= bytes_min)
        });
        let group = count.filter(|count| pays(&small[..*count])).map(|count| start..start + count);
        start = group.as_ref().map_or(start + 1, |group| group.end);
        groups.extend(group);
    }
    groups
}

/// Whether the fragments are small, and merging at least halves their number.
fn pays(layers: &[&Fragments]) -> bool {
    let (bytes, fragments) =
        layers.iter().fold((0, 0), |sum, layer| (sum.0 + layer.bytes, sum.1 + layer.shards));
    let mut hashes = Vec::from_iter(layers.iter().flat_map(|layer| &layer.sample));
    hashes.sort_unstable();
    // Each of the lowest hashes of all is in the sample of every layer that has its shard.
    let counts = Vec::from_iter(hashes.chunk_by(PartialEq::eq).take(SAMPLES).map(<[_]>::len));
    bytes < fragments * FRAGMENT_BYTES_MAX && counts.iter().sum::<usize>() >= 2 * counts.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layer(shards: Range<u64>, bytes: u64) -> Option<Fragments> {
        let (mut layer, each) = (Fragments::default(), bytes / (shards.end - shards.start));
        shards
            .for_each(|shard| [each / 2; 2].into_iter().for_each(|run| layer.add(&shard.to_le_bytes(), run)));
        Some(layer)
    }

    #[test]
    fn h10_layers_are_clustered_once_and_only_if_they_share_small_fragments() {
        let plan = |layer: &dyn Fn(u64) -> Option<Fragments>| {
            let groups = groups(&Vec::from_iter((0..11).map(layer)), 4_000_000);
            Vec::from_iter(groups.into_iter().map(|group| (group.start, group.end)))
        };
        assert_eq!(plan(&|_| layer(0..1000, 1_000_000)), [(0, 4), (4, 8)]);
        assert_eq!(plan(&|n| layer(0..1000, 1_000_000).filter(|_| n != 2)), [(3, 7), (7, 11)]);
        assert_eq!(plan(&|_| layer(0..1000, 4_000_000)), [], "already clustered");
        assert_eq!(plan(&|_| layer(0..10, 1_000_000)), [], "long shards");
        assert_eq!(plan(&|n| layer(n * 900..n * 900 + 1000, 1_000_000)), [], "short-lived shards");
    }
}
