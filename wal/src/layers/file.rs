//! One layer in a directory: its file, or the stub that says that the archive has it.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use headwater_protocol::Lsn;
use parking_lot::Mutex;

use super::LayerName;
use crate::error::FileError;
use crate::segment::remove_if_exists;

/// What a stub's name adds to its layer's.
const STUB_SUFFIX: &str = ".offloaded";

/// One history file.
#[derive(Debug)]
pub struct Layer {
    /// What it contains.
    pub name: LayerName,
    /// Where it is. Compaction can delete the file at any time, after replacing it in its store.
    pub path: PathBuf,
    /// Its size; 0 if it is offloaded, or stands for a missing file.
    pub bytes: u64,
    /// Unique in the process. A repaired or offloaded layer can have the name of its predecessor.
    pub(super) id: u64,
    is_offloaded: bool,
    pub(super) stub_bytes: AtomicU64,
    /// When this node learned of it.
    pub(super) since: Instant,
    pub(super) is_corrupt: AtomicBool,
    pub(super) corrupt_reads: AtomicU64,
    /// When retention last found entries to remove in it.
    pub(super) last_expiry: Mutex<Option<Instant>>,
    pub(super) awaits_upload: AtomicBool,
    pub(super) verified: Mutex<Option<Instant>>,
}

impl Layer {
    /// The file `name` in `dir`, or else its stub.
    pub fn at(dir: &Path, name: LayerName) -> Result<Arc<Layer>, FileError> {
        let path = dir.join(name.to_string());
        match fs::metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                fs::metadata(stub_path(dir, name)).map(|stub| Layer::offloaded(dir, name, stub.len()))
            }
            file => file.map(|file| Layer::new(dir, name, file.len())),
        }
        .map_err(FileError::of("inspect", &path))
    }

    pub(super) fn new(dir: &Path, name: LayerName, bytes: u64) -> Arc<Layer> {
        let path = dir.join(name.to_string());
        Arc::new(Layer { bytes, is_corrupt: (bytes == 0).into(), ..Layer::named(name, path) })
    }

    pub(super) fn offloaded(dir: &Path, name: LayerName, stub_bytes: u64) -> Arc<Layer> {
        let path = stub_path(dir, name);
        Arc::new(Layer { is_offloaded: true, stub_bytes: stub_bytes.into(), ..Layer::named(name, path) })
    }

    fn named(name: LayerName, path: PathBuf) -> Layer {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let (bytes, is_offloaded, stub_bytes, is_corrupt, awaits_upload, verified) = Default::default();
        Layer {
            name,
            path,
            bytes,
            is_offloaded,
            stub_bytes,
            id: NEXT_ID.fetch_add(1, Relaxed),
            since: Instant::now(),
            corrupt_reads: 0.into(),
            last_expiry: Mutex::default(),
            is_corrupt,
            awaits_upload,
            verified,
        }
    }

    pub(super) fn missing(dir: &Path, range: Range<Lsn>) -> Arc<Layer> {
        tracing::error!(dir = %dir.display(), from = %range.start, to = %range.end, "history file missing");
        Layer::new(dir, LayerName::new(range.clone(), range.end, 0), 0)
    }

    /// Whether it is known to be corrupt or missing. Its intact parts are still read.
    pub fn is_corrupt(&self) -> bool {
        self.is_corrupt.load(Relaxed)
    }

    /// Checks every byte of the file.
    pub fn verify(&self) -> io::Result<()> {
        headwater_layer::verify(&File::open(&self.path)?, &self.name, |_| Ok(()))
    }

    /// Whether its entries are only in the archive. `path` is then its stub.
    pub fn is_offloaded(&self) -> bool {
        self.is_offloaded
    }

    /// Whether the disk has it, and it is not known to be corrupt.
    pub fn is_valid_file(&self) -> bool {
        !self.is_offloaded && !self.is_corrupt()
    }

    /// Whether it replaces layers in the archive, and must stay on the disk until it is uploaded (A3).
    pub fn awaits_upload(&self) -> bool {
        self.awaits_upload.load(Relaxed)
    }

    /// Notes that the archive has it.
    pub fn set_uploaded(&self) {
        self.awaits_upload.store(false, Relaxed);
    }

    /// Notes that it is no longer missing or corrupt.
    pub fn set_valid(&self) {
        self.is_corrupt.store(false, Relaxed);
    }
}

/// The layers in `dir`, in order, including offloaded ones. A missing directory has none.
pub fn list(dir: &Path) -> Result<Vec<LayerName>, FileError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(FileError::of("list", dir))?,
    };
    let parse = |name: &str| LayerName::parse(name.strip_suffix(STUB_SUFFIX).unwrap_or(name));
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(FileError::of("list", dir))?.file_name().to_str().and_then(parse));
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

pub(super) fn stub_path(dir: &Path, name: LayerName) -> PathBuf {
    dir.join(format!("{name}{STUB_SUFFIX}"))
}

/// Deletes a layer's file and its stub.
pub(super) fn remove(dir: &Path, name: LayerName) -> Result<(), FileError> {
    remove_if_exists(&dir.join(name.to_string())).and_then(|()| remove_if_exists(&stub_path(dir, name)))
}
