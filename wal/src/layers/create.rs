//! Writes a layer's file, and adds it to its store.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use headwater_layer::Writer;
use headwater_protocol::{Entry, Lsn, PackedMeta};

use super::{Layer, LayerName, LayerStore};
use crate::durable::{flush_all, flush_data};
use crate::error::FileError;
use crate::segment::{UNNAMED, remove_if_there, sync_dir};

/// The file is flushed in parts of this size, because a WAL flush can have to wait for all unwritten bytes.
const FLUSH_BYTES: usize = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;

struct Output {
    file: File,
    unflushed: usize,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unflushed >= FLUSH_BYTES {
            flush_data(&self.file)?;
            self.unflushed = 0;
        }
        self.file.write(&bytes[..bytes.len().min(FLUSH_BYTES)]).inspect(|written| self.unflushed += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        flush_all(&self.file)
    }
}

/// A file that is deleted unless it has been renamed.
struct Unnamed(PathBuf);

impl Drop for Unnamed {
    fn drop(&mut self) {
        // If this fails, the next start deletes it.
        let _ = fs::remove_file(&self.0);
    }
}

/// A layer that is being written.
pub(super) struct Draft<'a> {
    store: &'a LayerStore,
    pub(super) range: Range<Lsn>,
    writer: Writer<BufWriter<Output>>,
    unnamed: Unnamed,
}

impl<'a> Draft<'a> {
    pub(super) fn new(store: &'a LayerStore, range: Range<Lsn>) -> Result<Draft<'a>, FileError> {
        store.create_dir()?;
        let unnamed = Unnamed(store.dir.join(format!("{}-{}.{UNNAMED}", range.start.get(), range.end.get())));
        let file = File::create(&unnamed.0).map_err(FileError::of("create", &unnamed.0))?;
        let out = BufWriter::with_capacity(BUFFER_BYTES, Output { file, unflushed: 0 });
        let writer = Writer::new(out, range.clone()).map_err(FileError::of("write", &unnamed.0))?;
        Ok(Draft { store, range, writer, unnamed })
    }

    pub(super) fn push(&mut self, shard: &[u8], entry: Entry, meta: PackedMeta) -> Result<(), FileError> {
        self.writer.push(shard, entry, meta).map_err(FileError::of("write", &self.unnamed.0))
    }

    /// Completes the file, and lists it. Recovery must be certain to reach `horizon` (H5).
    pub(super) fn publish(self, horizon: Lsn) -> Result<(), FileError> {
        let checksum = self.writer.finish().map_err(FileError::of("write", &self.unnamed.0))?;
        self.store.publish(&self.unnamed.0, LayerName::new(self.range, horizon, checksum))
    }
}

impl LayerStore {
    /// Creates its directory, but not a deleted data directory.
    pub fn create_dir(&self) -> Result<(), FileError> {
        match fs::create_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && self.end() > Lsn::ZERO => Ok(()),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                Err(FileError::of("create", &self.dir)(error))
            }
            _ => sync_dir(&self.dir.join("..")),
        }
    }

    /// Moves a durable file into the store, and deletes the layers that it replaces.
    pub(super) fn publish(&self, file: &Path, name: LayerName) -> Result<(), FileError> {
        // Opened first: without a file descriptor, the rename would leave a layer that is not listed.
        let dir = File::open(&self.dir).map_err(FileError::of("open", &self.dir))?;
        let layer =
            Layer::new(&self.dir, name, fs::metadata(file).map_err(FileError::of("inspect", file))?.len());
        fs::rename(file, &layer.path).map_err(FileError::of("rename a file to", &layer.path))?;
        if let Err(error) = flush_all(&dir) {
            if self.layers().iter().all(|listed| listed.name != name) {
                // Otherwise each retry would leave a file until the next start.
                let _ = fs::rename(&layer.path, file);
            }
            return Err(FileError::of("flush", &self.dir)(error));
        }
        *layer.verified.lock() = Some(Instant::now());
        self.written_bytes.fetch_add(layer.bytes, Relaxed);
        tracing::debug!(file = %name, bytes = layer.bytes, "history file written");
        let replaced: Vec<Arc<Layer>> = self.insert(layer);
        replaced
            .iter()
            .filter(|old| old.name != name)
            .try_for_each(|old| remove_if_there(&old.path).map(drop))
    }
}
