//! Keeps the bounds of shards as they were at one LSN, so that a long listing does not have to stop writers.
//!
//! An append with metadata needs no image, because [`Shard::at`] can undo it (R8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno, ShardName};
use parking_lot::{Mutex, RwLock};

use super::ShardLog;
use crate::names::Tombstone;
use crate::shard::{Earlier, Shard};
use crate::{AsyncLog, ColdRead};

/// The memory of one before-image, without its name and its head's data.
const IMAGE_BYTES: usize = 256;
/// A before-image includes the head's data up to this size.
const HEAD_BYTES_MAX: usize = 64;
/// The images that one record may save. It bounds the time for which a commit holds the maps' locks.
const RECORD_IMAGES_MAX: usize = 10_000;

/// The before-images of the shards that lose their state at one LSN. Recording ends when it is dropped.
///
/// Invariant: a shard's image is saved under the lock of its change, so a reader that has seen the change finds the
/// image. There is none if the pin is full, if a large commit served only older pins, or after a checkpoint's load.
pub struct Pin {
    log: Arc<ShardLog>,
    recorder: Arc<Recorder>,
}

struct Recorder {
    lsn: Lsn,
    covers: Box<dyn Fn(&str) -> bool + Send + Sync>,
    images: Mutex<Images>,
}

struct Image {
    state: Earlier,
    /// Only if its data is small.
    head: Option<(Entry, PackedMeta)>,
    /// The head and its LSN, if it was evicted.
    evicted_head: Option<(Seqno, Lsn)>,
}

struct Images {
    shards: BTreeMap<ShardName, Image>,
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
        let (covers, snapshot) = (Box::new(covers), self.snapshot());
        let recorder = Arc::new(Recorder { lsn: snapshot.lsn(), covers, images: Mutex::new(images) });
        let mut recorders = self.pins.recorders.write();
        recorders.push(recorder.clone());
        self.pins.is_any.store(true, Ordering::Relaxed);
        Pin { log: self.clone(), recorder }
    }
}

impl Pin {
    /// The LSN of the newest change in the pinned state.
    pub fn lsn(&self) -> Lsn {
        self.recorder.lsn
    }

    /// The pinned state of a shard, if it was saved. Call it after [`Shard::at`] has failed.
    pub fn before(&self, name: &ShardName) -> Option<Earlier> {
        Some(self.recorder.images.lock().shards.get(name)?.state)
    }

    /// The entry `seqno`, if it is the head of a saved state and its data is small.
    pub fn entry(&self, name: &ShardName, seqno: Seqno) -> Option<(Entry, PackedMeta)> {
        self.recorder.images.lock().shards.get(name)?.head.clone().filter(|(head, _)| head.seqno == seqno)
    }

    /// The read of the entry `seqno`, if it was the head of an idle shard. Its layer has it until compaction.
    pub fn evicted_entry(&self, name: &ShardName, seqno: Seqno) -> Option<(AsyncLog, ColdRead)> {
        let (head, lsn) = self.recorder.images.lock().shards.get(name)?.evicted_head?;
        (head == seqno).then(|| (self.log.clone().into(), ColdRead::of_entry(name, head, lsn)))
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

/// A shard if it is live, and its tombstone if it is deleted.
type Stored<'a> = (Option<&'a Shard>, Option<Tombstone>);

impl Pins {
    /// Saves a shard before it loses entries or gains one without metadata, in a record of `changes` changes. The
    /// caller holds the write lock of its map.
    #[inline]
    pub(super) fn save<'a>(&self, name: &ShardName, changes: usize, stored: impl FnOnce() -> Stored<'a>) {
        if self.is_any.load(Ordering::Relaxed) {
            self.save_in_oldest((RECORD_IMAGES_MAX / changes).max(1), name, stored());
        }
    }

    /// The oldest pins are preferred, so that some listing always finishes.
    #[cold]
    fn save_in_oldest(&self, mut count: usize, name: &ShardName, stored: Stored) {
        for recorder in self.recorders.read().iter().filter(|recorder| (recorder.covers)(name.as_str())) {
            let images = &mut *recorder.images.lock();
            if images.is_full {
                continue;
            }
            if !images.shards.contains_key(name)
                && let Some(image) = Image::of(stored, recorder.lsn)
            {
                images.bytes += IMAGE_BYTES + name.as_str().len();
                images.is_full = !(images.reserve)(images.bytes);
                if !images.is_full {
                    images.shards.insert(name.clone(), image);
                }
            }
            count -= 1;
            if count == 0 {
                return;
            }
        }
    }
}

impl Image {
    /// `None` if an earlier change has already lost the state at `lsn`.
    fn of(stored: Stored, lsn: Lsn) -> Option<Image> {
        let state = match stored {
            (Some(shard), _) => shard.at(lsn)?,
            (None, Some(tombstone)) => (tombstone.lsn <= lsn).then_some(Earlier::Deleted(tombstone.lsn))?,
            (None, None) => Earlier::Unwritten,
        };
        let (Some(shard), Earlier::Live(bounds)) = (stored.0, state) else {
            return Some(Image { state, head: None, evicted_head: None });
        };
        let data = shard
            .entries_from(bounds.head)
            .next()
            .filter(|data| data.len() <= HEAD_BYTES_MAX && bounds.head >= shard.first_resident());
        let head =
            data.map(|data| (Entry { seqno: bounds.head, data: data.clone() }, shard.meta(bounds.head)));
        let lsns = shard.cold_from(bounds.head).map(|cold| cold.lsn_of(bounds.head.get()));
        let evicted_head =
            lsns.filter(|lsns| lsns.start() == lsns.end()).map(|lsns| (bounds.head, *lsns.end()));
        Some(Image { state, head, evicted_head })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Bounds, Change, Step, StepKind};

    const FIRST: Earlier = Earlier::Live(Bounds { lo: Seqno::ZERO, head: Seqno::ZERO, lsn: Lsn::new(1) });

    #[test]
    fn r8_only_a_removal_saves_an_image_and_that_omits_later_appends() {
        let (log, name) = (Arc::new(ShardLog::new()), |name| ShardName::new(name).unwrap());
        let (record, seqno) = (|lsn| log.record(Lsn::new(lsn), Some(0)), |n| Seqno::new(n).unwrap());
        let append =
            |shard, n| Change::Append { shard: name(shard), seqno: seqno(n), data: n.to_string().into() };
        record(0).start_meta();
        record(1).change(append("a", 0)).unwrap();
        let pin = log.pin(|_| true, |_| true);
        record(2).change(append("a", 1)).unwrap();
        record(3).change(append("b", 0)).unwrap();
        record(4).commit(vec![Step::adding(StepKind::Append, name("b"), seqno(1), Bytes::new())]).unwrap();
        assert_eq!(pin.recorder.images.lock().bytes, 0);
        for (lsn, shard, before) in [(5, "a", FIRST), (6, "b", Earlier::Unwritten)] {
            record(lsn).change(Change::Truncate { shard: name(shard), cut: seqno(1) }).unwrap();
            assert_eq!(pin.before(&name(shard)), Some(before));
        }
        let (head, meta) = pin.entry(&name("a"), seqno(0)).unwrap();
        assert_eq!((head.data, meta.lsn()), ("0".into(), Lsn::new(1)));
    }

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
        let saved = ["a1", "a2", "a3", "b"].map(|shard| pin.before(&name(shard)));
        assert_eq!(saved, [Some(FIRST), Some(Earlier::Unwritten), None, None]);
        drop(pin);
        assert!(!log.pins.is_any.load(Ordering::Relaxed));
    }
}
