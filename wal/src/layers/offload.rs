//! The store's side of shared storage: it replaces layers with stubs of the archive's (`docs/shared-storage.md`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use headwater_protocol::Lsn;
use parking_lot::Mutex;

use super::source::Reach;
use super::{Layer, LayerName, LayerStore, Remote, cover, stub_path};
use crate::error::FileError;
use crate::segment::{remove_if_there, sync_dir};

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
    /// Why the archive cannot be used.
    pub error: Mutex<Option<String>>,
}

impl Offloading {
    /// Has offloaded layers read from `remote`. `uploads` says that this node archives its layers.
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

    /// Whether an offloaded layer may be replaced with a local one now. All of them would not fit on the disk (A5).
    pub fn has_room(&self) -> bool {
        let local: u64 = self.layers().iter().map(|layer| layer.bytes).sum();
        self.offload_above().is_none_or(|limit| local.saturating_sub(limit) < EXCESS_BYTES_MAX)
    }

    /// Whether it compacts offloaded layers, and uploads what it rewrites. The other nodes follow the archive (A3).
    pub(super) fn rewrites_archive(&self) -> bool {
        self.offload_above().is_some() && self.offloading.uploads.load(Relaxed)
    }

    /// Downloads an archived layer and checks it, unless the store already relies on it.
    pub fn verify_archived(&self, name: LayerName) -> io::Result<Verified> {
        if !self
            .layers()
            .iter()
            .any(|layer| layer.name == name && layer.is_offloaded() && !layer.is_corrupt())
        {
            headwater_layer::verify(&self.contents(&Layer::offloaded(&self.dir, name, 0))?, &name, |_| {
                Ok(())
            })?;
        }
        Ok(Verified(name))
    }

    /// Replaces `old` with stubs of layers that cover its range, and deletes the files that this makes redundant.
    ///
    /// The caller ensures that the state has applied their horizons, and that recovery reaches those (H3, H5).
    pub fn offload(&self, old: &Arc<Layer>, archived: &[Verified]) -> Result<(), FileError> {
        let stubs =
            Vec::from_iter(archived.iter().map(|Verified(name)| Layer::offloaded(&self.dir, *name, 0)));
        let exclusive = (self.working.read(), self.replacing.lock());
        let extending = stubs.iter().any(|stub| stub.name.to > self.end()).then(|| self.extending.lock());
        if !self.has(old) {
            return Ok(());
        }
        self.create_dir()?;
        // H5: the stubs are durable before any file is deleted.
        stubs.iter().try_for_each(|stub| create_stub(&self.dir, stub.name))?;
        sync_dir(&self.dir)?;
        let before = self.list_stubs(Some(old), &stubs);
        let after = self.layers();
        let is_used = |layer: &Layer| {
            let index = after.binary_search_by_key(&layer.name, |layer| layer.name);
            index.is_ok_and(|index| after[index].is_offloaded() == layer.is_offloaded())
        };
        let mut unused = before.iter().chain(&stubs).filter(|layer| !is_used(layer));
        unused.try_for_each(|layer| remove_if_there(&layer.path))?;
        drop((extending, exclusive));
        // Last, so that offloading works on a full disk.
        stubs.iter().try_for_each(|stub| match self.fill_stub(stub, Reach::SEQUENTIAL) {
            Err(error) if self.has(stub) => Err(FileError::of("write", &stub.path)(error)),
            _ => Ok(()),
        })
    }

    /// Extends the store with stubs of `names`, as for [`LayerStore::extend`]. One flush serves any number (A4).
    pub fn extend_offloaded(&self, names: &[LayerName]) -> Result<(), FileError> {
        self.create_dir()?;
        names.iter().try_for_each(|name| create_stub(&self.dir, *name))?;
        sync_dir(&self.dir)?;
        self.list_stubs(
            None,
            &Vec::from_iter(names.iter().map(|name| Layer::offloaded(&self.dir, *name, 0))),
        );
        Ok(())
    }

    /// Lists what a restart would choose with `stubs` in place of `old`. Returns the previous list.
    fn list_stubs(&self, old: Option<&Arc<Layer>>, stubs: &[Arc<Layer>]) -> Arc<[Arc<Layer>]> {
        let mut layers = self.layers.lock();
        let kept = layers.iter().filter(|layer| old.is_none_or(|old| !Arc::ptr_eq(old, layer)));
        let mut all = BTreeMap::new();
        all.extend(stubs.iter().chain(kept).map(|layer| (layer.name, layer)));
        let end = stubs.iter().chain(layers.last()).map(|layer| layer.name.to).max().unwrap_or_default();
        let (names, gaps) = cover(all.keys().copied(), Lsn::ZERO..end);
        assert!(gaps.is_empty(), "the layers have a gap");
        let listed = names.iter().map(|name| all[name].clone()).collect();
        std::mem::replace(&mut *layers, listed)
    }
}
