//! Temporary files that save reading a layer repeatedly (H9).
//!
//! They have no name and are never flushed, so a crash leaves nothing behind. Every reader works without them.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use headwater_protocol::status::DiskStatus;
use parking_lot::Mutex;
use tracing::warn;

use super::mirror::Mirror;
use super::spill::Spill;
use super::{Layer, policy};
use crate::reserve::free_bytes;

/// After an I/O error, no file is created for this long.
const RETRY: Duration = Duration::from_secs(60);
const WARN_EVERY: Duration = Duration::from_secs(600);
/// A file counts as in use for this long after each use.
const IN_USE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Scratch {
    dir: PathBuf,
    /// The sum of the sizes that the files may reach.
    reserved: Arc<AtomicU64>,
    pub(super) budget: Mutex<DiskStatus>,
    failed: Mutex<Option<Instant>>,
    warned: Mutex<Option<Instant>>,
    pub(super) mirrors: Slots<Mirror>,
    pub(super) spills: Slots<Spill>,
}

/// A file, and its share of the disk space.
pub(super) struct ScratchFile {
    pub(super) file: File,
    bytes: u64,
    reserved: Arc<AtomicU64>,
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        self.reserved.fetch_sub(self.bytes, Relaxed);
    }
}

impl Scratch {
    pub(super) fn new(dir: PathBuf) -> Scratch {
        Scratch { dir, ..Scratch::default() }
    }

    /// A file for up to `bytes`, if its kind has a free slot and the disk can easily spare them.
    pub(super) fn create(&self, has_slot: bool, bytes: u64) -> Option<ScratchFile> {
        // Twice what keeping it takes, so that the next sweep does not delete it.
        if !has_slot || !self.can_spare(2 * (self.reserved.load(Relaxed) + bytes)) {
            let mut warned = self.warned.lock();
            if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                let why = if has_slot { "too little free disk space" } else { "too many are in use" };
                warn!(why, "no temporary file; reading history files repeatedly");
                *warned = Some(Instant::now());
            }
            return None;
        }
        if self.has_failed() {
            return None;
        }
        let file = tempfile::tempfile_in(&self.dir).inspect_err(|error| self.fail(error)).ok()?;
        self.reserved.fetch_add(bytes, Relaxed);
        Some(ScratchFile { file, bytes, reserved: self.reserved.clone() })
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed.lock().is_some_and(|at| at.elapsed() < RETRY)
    }

    /// Reports an error of one of the files, and deletes them all.
    pub(super) fn fail(&self, error: &std::io::Error) {
        warn!(%error, dir = %self.dir.display(), "cannot use a temporary file; reading history files directly");
        *self.failed.lock() = Some(Instant::now());
        self.retain(|_| false);
    }

    /// Deletes the files that have expired or whose layer was replaced, or all if the disk is filling up.
    pub(super) fn sweep(&self, is_listed: impl Fn(&Arc<Layer>) -> bool) {
        let reserved = self.reserved.load(Relaxed);
        let has_room = reserved == 0 || self.can_spare(reserved);
        self.retain(|layer| has_room && is_listed(layer));
    }

    fn retain(&self, keep: impl Fn(&Arc<Layer>) -> bool) {
        self.mirrors.retain(&keep);
        self.spills.retain(&keep);
    }

    /// Whether optional work may take this much disk space.
    pub(super) fn can_spare(&self, bytes: u64) -> bool {
        free_bytes(&self.dir)
            .is_ok_and(|free| policy::can_spare(free, self.budget.lock().headroom_bytes, bytes))
    }
}

struct Slot<T> {
    layer: Arc<Layer>,
    value: Arc<T>,
    expires: Instant,
}

/// The files of one kind. They are closed outside the lock, because freeing their blocks takes long.
pub(super) struct Slots<T>(Mutex<Vec<Slot<T>>>);

impl<T> Default for Slots<T> {
    fn default() -> Slots<T> {
        Slots(Mutex::default())
    }
}

impl<T> Slots<T> {
    /// Finds a file of `layer`, and makes it expire after `lifetime`.
    pub(super) fn renew(
        &self,
        layer: &Layer,
        lifetime: Duration,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Option<Arc<T>> {
        let mut slots = self.0.lock();
        let slot = slots.iter_mut().find(|slot| slot.layer.id == layer.id && is_wanted(&slot.value))?;
        slot.expires = Instant::now() + lifetime;
        Some(slot.value.clone())
    }

    /// Whether a new file would replace none that is in use. Readers that displaced each other's would never reuse one.
    pub(super) fn has_room(&self, lifetime: Duration, count_max: usize) -> bool {
        let renewed = |slot: &&Slot<T>| slot.expires + IN_USE > Instant::now() + lifetime;
        self.0.lock().iter().filter(renewed).count() < count_max
    }

    /// Adds a file. Beyond `count_max`, it replaces the one that expires first.
    pub(super) fn add(&self, layer: &Arc<Layer>, value: T, lifetime: Duration, count_max: usize) -> Arc<T> {
        let (value, mut slots) = (Arc::new(value), self.0.lock());
        slots.sort_by_key(|slot| slot.expires);
        let replaced = (slots.len() >= count_max).then(|| slots.remove(0));
        slots.push(Slot { layer: layer.clone(), value: value.clone(), expires: Instant::now() + lifetime });
        drop((slots, replaced));
        value
    }

    pub(super) fn retain(&self, keep: &impl Fn(&Arc<Layer>) -> bool) {
        let is_unused = |slot: &mut Slot<T>| slot.expires <= Instant::now() || !keep(&slot.layer);
        let unused = Vec::from_iter(self.0.lock().extract_if(.., is_unused));
        drop(unused);
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;

    use super::*;

    #[test]
    fn h9_files_are_bounded_in_number_and_expire() {
        let (slots, hour) = (Slots::default(), Duration::from_secs(3600));
        let layer = Layer::missing(&PathBuf::new(), Lsn::ZERO..Lsn::new(8));
        let kept = || Vec::from_iter(slots.0.lock().iter().map(|slot| *slot.value));
        for (value, lifetime) in [(1, hour), (2, hour / 2), (3, hour)] {
            assert!(slots.has_room(hour, 2), "{value}");
            slots.add(&layer, value, lifetime, 2);
        }
        assert_eq!((kept(), slots.has_room(hour, 2)), (vec![1, 3], false));
        slots.renew(&layer, Duration::ZERO, |value| *value == 1).unwrap();
        slots.retain(&|_| true);
        assert_eq!(kept(), [3]);
    }
}
