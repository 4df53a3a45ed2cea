//! What clients' reads keep of layers: open files, indexes and recently read blocks (H9).
//!
//! Layers are sorted by shard. A bulk read, which takes the shards in that order, therefore finds its current block of each
//! layer here, and reads each block once, as a merge would.

use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashlink::LruCache;
use headwater_layer::Index;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::Layer;

/// These come out of the file descriptors that a node reserves for itself.
const FILES_MAX: usize = 48;
/// A larger block is a single large entry.
const BLOCK_BYTES_MAX: usize = 128 << 10;
/// H7: an older block is read again, so that the cache does not hide a lost object while a repair is still possible.
const BLOCK_AGE_MAX: Duration = headwater_protocol::limits::CACHE_AGE_MAX;
/// The memory of an item beside its contents.
const ITEM_BYTES: u64 = 192;
/// The key of a file's index. No block is empty.
const INDEX: Range<u64> = 0..0;

/// Identifies one state of one file. Cached items of any other state are unreachable, and age out.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Version(u64);

impl Version {
    /// H7: it changes if the file is overwritten, renamed or deleted, so that reads still notice that. It also changes
    /// after a corrupt read, because blocks are cached before they are verified.
    fn of(layer: &Layer, file: &Metadata) -> Version {
        let [seconds, nanos] = [file.ctime(), file.ctime_nsec()].map(i64::cast_unsigned);
        let words = [
            layer.id,
            layer.corrupt_reads.load(Relaxed),
            file.ino(),
            file.nlink(),
            file.len(),
            seconds,
            nanos,
        ];
        Version(xxh3_64(bytemuck::cast_slice(&words)))
    }
}

#[derive(Clone)]
struct OpenFile {
    layer: Arc<Layer>,
    file: Arc<File>,
    version: Version,
}

#[derive(Clone)]
enum Item {
    Index(Arc<Index>),
    /// With the time at which it was read.
    Block(Bytes, Instant),
}

impl Item {
    fn memory(&self) -> u64 {
        match self {
            Item::Index(index) => ITEM_BYTES + index.memory(),
            Item::Block(block, _) => ITEM_BYTES + block.len() as u64,
        }
    }
}

/// Invariant: `memory` is that of `by_place`.
struct Items {
    by_place: LruCache<(Version, Range<u64>), Item>,
    memory: u64,
}

/// No lock is held during I/O, which includes closing a deleted file.
pub(super) struct Cache {
    memory_max: u64,
    age_max: Duration,
    files: Mutex<LruCache<u64, OpenFile>>,
    items: Mutex<Items>,
}

impl Default for Cache {
    fn default() -> Cache {
        Cache::new(0)
    }
}

impl Cache {
    pub(super) fn new(memory_max: u64) -> Cache {
        let items = Items { by_place: LruCache::new_unbounded(), memory: 0 };
        Cache {
            memory_max,
            age_max: BLOCK_AGE_MAX,
            files: LruCache::new_unbounded().into(),
            items: items.into(),
        }
    }

    /// The layer's file or stub, as it is now.
    pub(super) fn open(&self, layer: &Arc<Layer>) -> io::Result<(Arc<File>, Version)> {
        let known = self.files.lock().get(&layer.id).cloned();
        if let Some(OpenFile { file, version, .. }) = known {
            if file.metadata().is_ok_and(|now| Version::of(layer, &now) == version && now.nlink() > 0) {
                return Ok((file, version));
            }
            self.files.lock().remove(&layer.id);
        }
        let file = Arc::new(File::open(&layer.path)?);
        let (version, mut files) = (Version::of(layer, &file.metadata()?), self.files.lock());
        let replaced = files.insert(layer.id, OpenFile { layer: layer.clone(), file: file.clone(), version });
        let oldest = (files.len() > FILES_MAX).then(|| files.remove_lru());
        drop((files, replaced, oldest));
        Ok((file, version))
    }

    /// Closes the files of replaced layers, which frees their disk space.
    pub(super) fn close_unless(&self, is_listed: impl Fn(&Arc<Layer>) -> bool) {
        let mut files = self.files.lock();
        let ids = Vec::from_iter(files.iter().filter(|(_, open)| !is_listed(&open.layer)).map(|(id, _)| *id));
        let closed = Vec::from_iter(ids.iter().map(|id| files.remove(id)));
        drop((files, closed));
    }

    pub(super) fn index(
        &self,
        version: Version,
        read: impl FnOnce() -> io::Result<Index>,
    ) -> io::Result<Arc<Index>> {
        if let Some(Item::Index(index)) = self.get(version, INDEX) {
            return Ok(index);
        }
        read().map(Arc::new).inspect(|index| self.insert(version, INDEX, Item::Index(index.clone())))
    }

    pub(super) fn block(&self, version: Version, range: Range<u64>) -> Option<Bytes> {
        let Item::Block(block, read) = self.get(version, range)? else { return None };
        (read.elapsed() < self.age_max).then_some(block)
    }

    /// `block` must not be a part of a larger allocation.
    pub(super) fn add_block(&self, version: Version, range: Range<u64>, block: &Bytes) {
        if (1..=BLOCK_BYTES_MAX).contains(&block.len()) {
            self.insert(version, range, Item::Block(block.clone(), Instant::now()));
        }
    }

    fn get(&self, version: Version, range: Range<u64>) -> Option<Item> {
        self.items.lock().by_place.get(&(version, range)).cloned()
    }

    fn insert(&self, version: Version, range: Range<u64>, item: Item) {
        let Items { by_place, memory } = &mut *self.items.lock();
        *memory += item.memory();
        *memory -= by_place.insert((version, range), item).map_or(0, |replaced| replaced.memory());
        while *memory > self.memory_max
            && let Some((_, oldest)) = by_place.remove_lru()
        {
            *memory -= oldest.memory();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h9_only_the_most_recently_used_blocks_stay() {
        let cache = Cache { age_max: Duration::MAX, ..Cache::new(3 * (1000 + ITEM_BYTES)) };
        let block = Bytes::from(vec![0; 1000]);
        let has = |version| cache.block(Version(version), 0..1000).is_some();
        for version in [0, 1, 1, 1, 2, 3, 4] {
            cache.add_block(Version(version), 0..1000, &block);
            assert!(has(0));
        }
        cache.add_block(Version(5), 0..1000, &vec![0; BLOCK_BYTES_MAX + 1].into());
        assert_eq!([0, 1, 2, 3, 4, 5].map(has), [true, false, false, true, true, false]);
        assert_eq!(Cache { age_max: Duration::ZERO, ..cache }.block(Version(0), 0..1000), None);
    }
}
