//! An archive of layers in memory.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use headwater_wal::FileError;
use headwater_wal::layers::{Layer, LayerName, LayerStore, Pending, ReadAt, Remote, Staging};
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Archive(Mutex<BTreeMap<LayerName, Bytes>>, Mutex<u64>);

impl Archive {
    /// Adds the history files of a data directory.
    pub(crate) fn upload(&self, data_dir: &Path) {
        let layers = LayerStore::open(data_dir, Default::default()).unwrap().layers();
        for layer in layers.iter().filter(|layer| layer.is_valid_file()) {
            self.0.lock().entry(layer.name).or_insert_with(|| fs::read(&layer.path).unwrap().into());
        }
    }

    /// The bytes that were requested since the last call.
    pub(crate) fn take_downloaded(&self) -> u64 {
        std::mem::take(&mut self.1.lock())
    }

    pub(crate) fn names(&self) -> Vec<LayerName> {
        self.0.lock().keys().copied().collect()
    }

    /// Replaces a stub with its file, as a node does once offloading is off.
    pub(crate) fn recall(&self, store: &LayerStore, stub: &Arc<Layer>) {
        let staging = Staging::at(store.dir().with_extension("recall"));
        staging.discard().unwrap();
        fs::create_dir(staging.dir()).unwrap();
        let parts = [Ok(self.get(&stub.name).unwrap().into())];
        assert!(staging.add::<FileError>(stub.name, parts.into_iter()).unwrap());
        store.repair(stub, &[Layer::at(staging.dir(), stub.name).unwrap()], &|| false).unwrap();
    }

    fn get(&self, name: &LayerName) -> io::Result<Bytes> {
        self.0.lock().get(name).cloned().ok_or(ErrorKind::NotFound.into())
    }
}

impl Remote for Archive {
    fn locate(&self, name: &LayerName, _: Instant) -> io::Result<u64> {
        self.get(name)?.size()
    }

    fn request(&self, name: &LayerName, range: Range<u64>) -> Pending {
        *self.1.lock() += range.end - range.start;
        let layer = self.get(name);
        Box::new(|| layer?.read_range(range))
    }
}

/// Verifies the archived layers `names`, and replaces `old` with their stubs.
pub(crate) fn offload(store: &LayerStore, old: &Arc<Layer>, names: &[LayerName]) -> Result<(), FileError> {
    store.offload(old, &Vec::from_iter(names.iter().map(|name| store.verify_archived(*name).unwrap())))
}

/// Asserts that no layer is corrupt, and that the directory has one file or stub for each and nothing else.
pub(crate) fn assert_files_match(store: &LayerStore) {
    let entries = fs::read_dir(store.dir()).into_iter().flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    files.sort();
    assert_eq!(files, Vec::from_iter(store.layers().iter().map(|layer| layer.path.clone())));
    assert!(store.layers().iter().all(|layer| !layer.is_corrupt()), "{:?}", store.layers());
}
