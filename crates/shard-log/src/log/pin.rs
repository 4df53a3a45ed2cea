//! Keeps the bounds of shards as they were at one LSN, so that a long listing does not have to stop writers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_protocol::{Lsn, ShardInfo, ShardName};
use parking_lot::{Mutex, RwLock};

use super::ShardLog;
use crate::names::Tombstone;
use crate::shard::Shard;

/// The memory of one before-image, without its name and its head's data.
const IMAGE_BYTES: usize = 256;
/// A before-image includes the head's data up to this size.
const HEAD_BYTES_MAX: usize = 64;
/// The images that one record may save. It bounds the time for which a commit holds the maps' locks.
const RECORD_IMAGES_MAX: usize = 10_000;

/// The before-images of the shards that changed after one LSN. Recording ends when it is dropped.
///
/// Invariant: a shard's image is saved under the lock of its change, so a reader that has seen the change finds the
/// image. There is none if the pin is full, if a large commit served only older pins, or after a checkpoint's load.
pub struct Pin {
    log: Arc<ShardLog>,
    lsn: Lsn,
    recorder: Arc<Recorder>,
}

struct Recorder {
    covers: Box<dyn Fn(&str) -> bool + Send + Sync>,
    images: Mutex<Images>,
}

struct Images {
    /// `None` for a shard that had never been written.
    shards: BTreeMap<ShardName, Option<ShardInfo>>,
    bytes: usize,
    is_full: bool,
    reserve: Box<dyn FnMut(usize) -> bool + Send>,
}

/// The pins of one log.
#[derive(Default)]
pub(super) struct Pins {
    /// Set within a snapshot, which excludes changes, so none misses a pin.
    is_any: AtomicBool,
    /// The oldest first.
    recorders: RwLock<Vec<Arc<Recorder>>>,
}

impl ShardLog {
    /// The number of pins and prefix subscriptions. Each can add to the cost of every change.
    pub fn observers(&self) -> usize {
        self.pins.recorders.read().len() + self.prefix_watches()
    }

    /// Pins the current state of the shards whose names satisfy `covers`. Hold it only while reading.
    ///
    /// Before an image is saved, `reserve` receives the memory of all images. Once it refuses, the pin is full. Both
    /// functions run under the applying thread's locks, so they must be short and must not call this log.
    pub fn pin(
        self: &Arc<Self>,
        covers: impl Fn(&str) -> bool + Send + Sync + 'static,
        reserve: impl FnMut(usize) -> bool + Send + 'static,
    ) -> Pin {
        let images = Images { shards: BTreeMap::new(), bytes: 0, is_full: false, reserve: Box::new(reserve) };
        let recorder = Arc::new(Recorder { covers: Box::new(covers), images: Mutex::new(images) });
        let snapshot = self.snapshot();
        let mut recorders = self.pins.recorders.write();
        recorders.push(recorder.clone());
        self.pins.is_any.store(true, Ordering::Relaxed);
        Pin { log: self.clone(), lsn: snapshot.lsn(), recorder }
    }
}

impl Pin {
    /// The LSN of the newest change in the pinned state.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// The pinned state of a shard that has changed since, or `None` if it was not saved. `Some(None)` means that
    /// the shard had never been written. The head's data is included only if it is small.
    pub fn before(&self, name: &ShardName) -> Option<Option<ShardInfo>> {
        let image = self.recorder.images.lock().shards.get(name).cloned();
        // After a change that saved no image, the next one saves a later state.
        image.filter(|image| image.as_ref().is_none_or(|info| info.lsn <= self.lsn))
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut recorders = self.log.pins.recorders.write();
        recorders.retain(|recorder| !Arc::ptr_eq(recorder, &self.recorder));
        self.log.pins.is_any.store(!recorders.is_empty(), Ordering::Relaxed);
        drop(recorders);
        let count = self.recorder.images.lock().shards.len();
        let empty = Images { shards: BTreeMap::new(), bytes: 0, is_full: true, reserve: Box::new(|_| false) };
        let images = std::mem::replace(&mut *self.recorder.images.lock(), empty);
        // An image takes about as long to free as several entries.
        super::free(8 * count, images);
    }
}

impl Pins {
    /// Saves the state of a shard that is about to change, in a record of `changes` changes. The caller holds the
    /// write lock of its map.
    #[inline]
    pub(super) fn save(&self, name: &ShardName, changes: usize, state: impl Fn() -> Option<ShardInfo>) {
        if self.is_any.load(Ordering::Relaxed) {
            self.save_in_oldest((RECORD_IMAGES_MAX / changes).max(1), name, &state);
        }
    }

    /// The oldest pins are preferred, so that some listing always finishes.
    #[cold]
    fn save_in_oldest(&self, mut count: usize, name: &ShardName, state: &dyn Fn() -> Option<ShardInfo>) {
        for recorder in self.recorders.read().iter().filter(|recorder| (recorder.covers)(name.as_str())) {
            let images = &mut *recorder.images.lock();
            if images.is_full {
                continue;
            }
            if !images.shards.contains_key(name) {
                images.bytes += IMAGE_BYTES + name.as_str().len();
                images.is_full = !(images.reserve)(images.bytes);
                if !images.is_full {
                    images.shards.insert(name.clone(), state());
                }
            }
            count -= 1;
            if count == 0 {
                return;
            }
        }
    }
}

/// The before-image of a shard that is live, deleted, or neither.
pub(super) fn image(
    name: &ShardName,
    live: Option<&Shard>,
    deleted: Option<&Tombstone>,
) -> Option<ShardInfo> {
    let Some(shard) = live else {
        return deleted.map(|tombstone| ShardInfo::tombstone(name.clone(), tombstone.head, tombstone.lsn));
    };
    let bounds = shard.bounds();
    let mut info = ShardInfo::new(name.clone(), bounds.lo, bounds.head, bounds.lsn, shard.size().data_bytes);
    info.head_data = Some(shard.head_data()).filter(|data| data.len() <= HEAD_BYTES_MAX).cloned();
    Some(info)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use headwater_protocol::Seqno;

    use super::*;
    use crate::Change;

    #[test]
    fn a_pin_saves_the_first_change_of_each_shard_until_it_is_full() {
        let (log, name) = (Arc::new(ShardLog::new()), |name| ShardName::new(name).unwrap());
        let append = |shard, seqno, lsn| {
            let change =
                Change::Append { shard: name(shard), seqno: Seqno::new(seqno).unwrap(), data: Bytes::new() };
            log.apply(change, Lsn::new(lsn)).unwrap();
        };
        append("a1", 0, 1);
        let pin = log.pin(|name| name.starts_with('a'), |bytes| bytes < 3 * IMAGE_BYTES);
        for (lsn, (shard, seqno)) in (2..).zip([("b", 0), ("a1", 1), ("a1", 2), ("a2", 0), ("a3", 0)]) {
            append(shard, seqno, lsn);
        }
        let head = |shard| pin.before(&name(shard)).map(|image| image.map(|info| info.head.get()));
        assert_eq!(["a1", "a2", "a3", "b"].map(head), [Some(Some(0)), Some(None), None, None]);
        drop(pin);
        assert!(!log.pins.is_any.load(Ordering::Relaxed));
    }
}
