//! The store's side of shared storage: it replaces layers with stubs of the archive's (`docs/operations/shared-storage.md`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use headwater_protocol::Lsn;
use parking_lot::Mutex;

use super::source::Reach;
use super::{Layer, LayerName, LayerStore, Remote, cover, stub_path};
use crate::error::FileError;
use crate::segment::{remove_if_exists, sync_dir};

/// How far compaction and repair of offloaded layers may take the local ones beyond their limit.
const EXCESS_BYTES_MAX: u64 = 128 << 20;

/// What the current role has attached, and what it reports.
#[derive(Default)]
pub struct Offloading {
    remote: Mutex<Option<Arc<dyn Remote>>>,
    uploads: AtomicBool,
    /// The size of the offloaded layers, as of the last listing.
    pub bytes: AtomicU64,
    /// The bytes that were read from the archive.
    pub fetched_bytes: Arc<AtomicU64>,
    /// Whether the archive is the one to which the layers were offloaded, so that one it lacks is lost (A2).
    pub is_confirmed: AtomicBool,
    /// Why the archive cannot be used.
    pub error: Mutex<Option<String>>,
}

impl Offloading {
    /// Makes the store read offloaded layers from `remote`. `uploads` says that this node archives its layers.
    pub fn attach(&self, remote: Arc<dyn Remote>, uploads: bool) {
        *self.remote.lock() = Some(remote);
        self.uploads.store(uploads, Relaxed);
    }

    pub(super) fn remote(&self) -> Option<Arc<dyn Remote>> {
        self.remote.lock().clone()
    }
}

/// A layer of which the archive has returned every byte intact. Only these can replace a local file (A1).
pub struct Verified(LayerName);

/// Creates an empty stub, which takes no space. An existing one keeps its index.
pub(super) fn create_stub(dir: &Path, name: LayerName) -> Result<(), FileError> {
    let path = stub_path(dir, name);
    File::options().append(true).create(true).open(&path).map(drop).map_err(FileError::of("create", &path))
}

impl LayerStore {
    /// The size of the local layers above which it offloads the oldest.
    pub fn offload_above(&self) -> Option<u64> {
        self.limits.offload_above
    }

    /// Whether the archive has, or may come to have, its only copy of some entries.
    pub fn is_shared(&self) -> bool {
        self.offload_above().is_some() || self.layers().iter().any(|layer| layer.is_offloaded())
    }

    /// How far the local layers exceed their limit.
    pub fn excess_bytes(&self) -> u64 {
        let local: u64 = self.layers().iter().map(|layer| layer.bytes).sum();
        local.saturating_sub(self.offload_above().unwrap_or(u64::MAX))
    }

    /// Whether an offloaded layer may be replaced with a local one now. All of them would not fit on the disk (A5).
    pub fn has_room(&self) -> bool {
        self.excess_bytes() < EXCESS_BYTES_MAX
    }

    /// Whether it compacts offloaded layers, and uploads what it rewrites. The other nodes follow the archive (A3).
    pub fn rewrites_archive(&self) -> bool {
        self.offload_above().is_some() && self.offloading.uploads.load(Relaxed)
    }

    /// Downloads an archived layer and checks it, unless the store has done that for one of its stubs.
    pub fn verify_archived(&self, name: LayerName) -> io::Result<Verified> {
        let is_verified =
            |layer: &Layer| layer.is_offloaded() && !layer.is_corrupt() && layer.verified.lock().is_some();
        if !self.layers().iter().any(|layer| layer.name == name && is_verified(layer)) {
            let contents = self.contents(&Layer::offloaded(&self.dir, name, 0))?;
            headwater_layer::verify(&contents, &name, |_| Ok(()))?;
        }
        Ok(Verified(name))
    }

    /// Whether [`LayerStore::offload`] would now replace `old` with stubs of `names`.
    pub fn can_offload(&self, old: &Arc<Layer>, names: &[LayerName]) -> bool {
        self.has(old) && Splice::plan(&self.layers(), Some(old), &self.stubs(names)).is_safe()
    }

    /// Replaces `old` with stubs of layers that cover its range, and deletes the files that this makes redundant.
    ///
    /// The caller ensures that the state has applied their horizons, and that recovery reaches those (H3, H5).
    pub fn offload(&self, old: &Arc<Layer>, archived: &[Verified]) -> Result<(), FileError> {
        let names = Vec::from_iter(archived.iter().map(|Verified(name)| *name));
        let exclusive = (self.working.read(), self.replacing.lock());
        let extending = names.iter().any(|name| name.to > self.end()).then(|| self.extending.lock());
        if !self.can_offload(old, &names) {
            return Ok(());
        }
        let stubs = self.add_stubs(Some(old), &names)?;
        drop((extending, exclusive));
        // Copy the indexes into the stubs only now: on a full disk, that needs the space of the deleted files.
        stubs.iter().try_for_each(|stub| {
            *stub.verified.lock() = Some(Instant::now());
            match self.fill_stub(stub, Reach::SEQUENTIAL) {
                Err(error) if self.has(stub) => Err(FileError::of("write", &stub.path)(error)),
                _ => Ok(()),
            }
        })
    }

    /// Extends the store with stubs of `names`, as for [`LayerStore::extend`]. One flush serves any number (A4).
    pub fn extend_offloaded(&self, names: &[LayerName]) -> Result<(), FileError> {
        self.add_stubs(None, names).map(drop)
    }

    /// Creates stubs of `names` in place of `old`, and deletes the redundant files. Returns the stubs that were added.
    fn add_stubs(&self, old: Option<&Arc<Layer>>, names: &[LayerName]) -> Result<Vec<Arc<Layer>>, FileError> {
        self.create_dir()?;
        // H5: the stubs are durable before any file is deleted.
        names.iter().try_for_each(|name| create_stub(&self.dir, *name))?;
        sync_dir(&self.dir)?;
        let (mut stubs, mut layers) = (self.stubs(names), self.layers.lock());
        let Splice { window, chosen, unused } = Splice::plan(&layers, old, &stubs);
        *layers = [&layers[..window.start], &chosen, &layers[window.end..]].concat().into();
        drop(layers);
        self.sweep();
        unused.iter().try_for_each(|layer| remove_if_exists(&layer.path))?;
        stubs.retain(|stub| self.has(stub));
        Ok(stubs)
    }

    fn stubs(&self, names: &[LayerName]) -> Vec<Arc<Layer>> {
        names.iter().map(|name| Layer::offloaded(&self.dir, *name, 0)).collect()
    }
}

/// A change to the list of layers: `chosen` takes the place of those in `window`.
struct Splice {
    window: Range<usize>,
    chosen: Vec<Arc<Layer>>,
    /// The files and stubs to delete.
    unused: Vec<Arc<Layer>>,
}

impl Splice {
    /// Plans to replace `old` with `stubs`. Selects among overlapping layers as [`LayerStore::open`] would after a
    /// restart. Panics if the result has a gap.
    fn plan(layers: &[Arc<Layer>], old: Option<&Arc<Layer>>, stubs: &[Arc<Layer>]) -> Splice {
        let changed = || stubs.iter().chain(old).map(|layer| layer.name);
        let from = changed().map(|name| name.from).min().unwrap_or_default();
        let to = changed().map(|name| name.to).max().unwrap_or_default();
        let window = layers.partition_point(|layer| layer.name.to <= from)
            ..layers.partition_point(|layer| layer.name.from <= to);
        let (all, mut by_name) = (stubs.iter().chain(&layers[window.clone()]), BTreeMap::new());
        // A listed layer takes precedence over a new stub of its name.
        let kept = all.clone().filter(|layer| old.is_none_or(|old| !Arc::ptr_eq(old, layer)));
        by_name.extend(kept.map(|layer| (layer.name, layer)));
        let end_before = |index: usize| layers[..index].last().map_or(Lsn::ZERO, |layer| layer.name.to);
        let (names, gaps) =
            cover(by_name.keys().copied(), end_before(window.start)..end_before(window.end).max(to));
        assert!(gaps.is_empty(), "the layers have a gap");
        let is_used = |layer: &Layer| {
            names.binary_search(&layer.name).is_ok() && by_name[&layer.name].path == layer.path
        };
        let unused = all.filter(|layer| !is_used(layer)).cloned().collect();
        Splice { window, chosen: names.iter().map(|name| by_name[name].clone()).collect(), unused }
    }

    /// A1: false if it deletes a valid file, and leaves a part of its range to a corrupt or missing layer.
    fn is_safe(&self) -> bool {
        let valid = || self.chosen.iter().filter(|layer| !layer.is_corrupt()).map(|layer| layer.name);
        self.unused.iter().filter(|layer| layer.is_valid_file()).all(|file| {
            self.chosen.iter().filter(|layer| layer.is_corrupt()).all(|corrupt| {
                cover(valid(), file.name.from.max(corrupt.name.from)..file.name.to.min(corrupt.name.to))
                    .1
                    .is_empty()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layers::Limits;

    fn name(from: u64, to: u64) -> LayerName {
        LayerName::new(Lsn::new(from)..Lsn::new(to), Lsn::new(to), 0)
    }

    #[test]
    fn a1_a_missing_layer_makes_no_file_redundant() {
        let (store, dir) = (LayerStore::default(), Path::new(""));
        let layers = [
            Layer::new(dir, name(0, 10), 1),
            Layer::new(dir, name(10, 20), 1),
            Layer::offloaded(dir, name(15, 30), 0),
        ];
        *store.layers.lock() = layers.clone().into();
        assert!(store.can_offload(&layers[0], &[name(0, 15)]));
        layers[2].is_corrupt.store(true, Relaxed);
        assert_eq!([14, 15, 20].map(|to| store.can_offload(&layers[0], &[name(0, to)])), [true, false, true]);
    }

    #[test]
    fn a5_only_a_store_far_above_its_limit_lacks_room() {
        let has_room = |limit| {
            let store = LayerStore::empty(Path::new(""), Limits::default().offloading(limit));
            store.insert(Layer::new(store.dir(), name(0, 10), 200 << 20));
            store.has_room()
        };
        assert_eq!([None, Some(73 << 20), Some(72 << 20)].map(has_room), [true, true, false]);
    }
}
