//! Writes a layer's file, and adds it to its store.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use headwater_layer::Writer;
use headwater_protocol::{Entry, Lsn, PackedMeta};
use rustix::fs::{Advice, fadvise};

use super::{Layer, LayerName, LayerStore};
use crate::durable::{flush_all, flush_data};
use crate::error::FileError;
use crate::segment::{TEMP_EXTENSION, remove_if_exists, sync_dir};

/// The file is flushed in parts of this size, because a WAL flush can have to wait for all unwritten bytes.
const FLUSH_BYTES: u64 = 4 * PART_BYTES;
/// Writeback starts after this many bytes. The pause that follows leaves the disk and the CPU to the WAL.
const PART_BYTES: u64 = 256 << 10;
const PAUSE: Duration = Duration::from_micros(500);

struct Output<'a> {
    file: File,
    written: u64,
    /// There are no pauses while a write waits for an eviction.
    is_urgent: &'a AtomicBool,
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = PART_BYTES - self.written % PART_BYTES;
        if self.written > 0 && room == PART_BYTES {
            if self.written.is_multiple_of(FLUSH_BYTES) {
                flush_data(&self.file)?;
            } else {
                // For dirty pages, this advice starts the writeback without waiting for it.
                let _ = fadvise(&self.file, self.written - PART_BYTES, None, Advice::DontNeed);
            }
            if !self.is_urgent.load(Relaxed) {
                thread::sleep(PAUSE);
            }
        }
        self.file
            .write(&bytes[..bytes.len().min(room as usize)])
            .inspect(|count| self.written += *count as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        flush_all(&self.file)
    }
}

/// A file that is deleted unless it has been renamed.
pub(super) struct TempFile(pub(super) PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        // If this fails, the next start deletes it.
        let _ = fs::remove_file(&self.0);
    }
}

/// A layer that is being written.
pub(super) struct Draft<'a> {
    pub(super) range: Range<Lsn>,
    writer: Writer<BufWriter<Output<'a>>>,
    temp: TempFile,
}

impl<'a> Draft<'a> {
    pub(super) fn new(store: &'a LayerStore, range: Range<Lsn>) -> Result<Draft<'a>, FileError> {
        store.create_dir()?;
        let temp =
            TempFile(store.dir.join(format!("{}-{}.{TEMP_EXTENSION}", range.start.get(), range.end.get())));
        let file = File::create(&temp.0).map_err(FileError::of("create", &temp.0))?;
        let out = Output { file, written: 0, is_urgent: &store.pressure.is_urgent };
        let out = BufWriter::with_capacity(PART_BYTES as usize, out);
        let writer = Writer::new(out, range.clone()).map_err(FileError::of("write", &temp.0))?;
        Ok(Draft { range, writer, temp })
    }

    pub(super) fn push(&mut self, shard: &[u8], entry: Entry, meta: PackedMeta) -> Result<(), FileError> {
        self.writer.push(shard, entry, meta).map_err(FileError::of("write", &self.temp.0))
    }

    /// Completes the file, which is deleted unless it is published.
    pub(super) fn finish(self, horizon: Lsn) -> Result<(TempFile, LayerName), FileError> {
        let checksum = self.writer.finish().map_err(FileError::of("write", &self.temp.0))?;
        Ok((self.temp, LayerName::new(self.range, horizon, checksum)))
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

    /// Moves a durable file into the store, and deletes the layers that it replaces. Recovery must be certain to reach its
    /// horizon (H5).
    pub(super) fn publish(&self, file: &Path, name: LayerName) -> Result<(), FileError> {
        self.publish_all(name.range(), &[(file, name)])
    }

    /// Like [`LayerStore::publish`], for layers that replace those within `range`. After a crash, recovery prefers the latter.
    pub(super) fn publish_all(
        &self,
        range: Range<Lsn>,
        files: &[(&Path, LayerName)],
    ) -> Result<(), FileError> {
        // Open the directory before the rename. Running out of descriptors after it would leave a layer's file that the
        // store does not know about.
        let (dir, mut layers) =
            (File::open(&self.dir).map_err(FileError::of("open", &self.dir))?, Vec::new());
        let moved = files.iter().try_for_each(|(file, name)| {
            let layer = Layer::new(
                &self.dir,
                *name,
                fs::metadata(file).map_err(FileError::of("inspect", file))?.len(),
            );
            fs::rename(file, &layer.path).map_err(FileError::of("rename a file to", &layer.path))?;
            layers.push(layer);
            Ok(())
        });
        if let Err(error) = moved.and_then(|()| flush_all(&dir).map_err(FileError::of("flush", &self.dir))) {
            for (layer, (file, _)) in layers.iter().zip(files) {
                if self.layers().iter().all(|listed| listed.path != layer.path) {
                    // Undo the rename, or each failed attempt would leave an unused file until the next start.
                    let _ = fs::rename(&layer.path, file);
                }
            }
            return Err(error);
        }
        for layer in &layers {
            *layer.verified.lock() = Some(Instant::now());
            self.written_bytes.fetch_add(layer.bytes, Relaxed);
            tracing::debug!(file = %layer.name, bytes = layer.bytes, "history file written");
            layer.awaits_upload.store(self.rewrites_archive() && layer.name.to <= self.end(), Relaxed);
        }
        let replaced: Vec<Arc<Layer>> = self.insert_all(range, &layers);
        // An eviction replaces none. Writes can wait for it, and closing a large deleted file takes long.
        if !replaced.is_empty() {
            self.sweep();
        }
        replaced
            .iter()
            .filter(|old| layers.iter().all(|layer| old.path != layer.path))
            .try_for_each(|old| remove_if_exists(&old.path).map(drop))
    }
}
