//! Opens a layer, whether it is on the disk or offloaded.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, Write};
use std::num::NonZero;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use bytes::Bytes;
use headwater_layer::{Index, ReadAt, Stubbed, write_stub};
use rustix::fs::{Advice, fadvise};

use super::cache::{Cache, Version};
use super::maintenance::STACK_BYTES;
use super::mirror::Mirrored;
use super::remote::{AHEAD_BYTES, Object};
use super::{Layer, LayerStore, UNAVAILABLE};
use crate::durable::flush_data;

const FILL_THREADS: usize = 8;

pub(super) type Cursor = headwater_layer::Cursor<Arc<Source>>;

/// Whether a reader may access the archive, or only the local disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// Only the disk. Whatever needs the archive fails as [`UNAVAILABLE`].
    Disk,
    /// The archive too, from which it requests up to this many bytes ahead.
    Archive(u64),
    /// The archive too, for a pass that will be repeated. What it downloads stays on the disk for a while.
    Mirror,
}

impl Reach {
    pub(super) const SEQUENTIAL: Reach = Reach::Archive(AHEAD_BYTES);

    /// The reach for the remaining layers after `error`, so that a pass waits for an unavailable archive only once.
    pub(super) fn after(self, error: &io::Error) -> Reach {
        if error.kind() == UNAVAILABLE { Reach::Disk } else { self }
    }
}

/// Where a layer's bytes are.
enum Backing {
    File(Arc<File>),
    Offloaded(Box<Stubbed<Arc<File>, Object>>),
    Mirrored(Box<Stubbed<Arc<File>, Mirrored>>),
}

impl ReadAt for Backing {
    fn size(&self) -> io::Result<u64> {
        match self {
            Backing::File(file) => file.size(),
            Backing::Offloaded(stubbed) => stubbed.size(),
            Backing::Mirrored(stubbed) => stubbed.size(),
        }
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        match self {
            Backing::File(file) => file.read_range(range),
            Backing::Offloaded(stubbed) => stubbed.read_range(range),
            Backing::Mirrored(stubbed) => stubbed.read_range(range),
        }
    }
}

pub(super) struct Source {
    backing: Backing,
    cache: Option<(Arc<Cache>, Version)>,
}

impl Source {
    pub(super) fn is_local(&self) -> bool {
        matches!(self.backing, Backing::File(_))
    }

    /// Starts to read a row group, or a part of a local one.
    pub(super) fn prefetch(&self, range: Range<u64>) -> io::Result<()> {
        match &self.backing {
            _ if self.cached(&range).is_some() => Ok(()),
            // The advice is only a hint, so its error is ignored.
            Backing::File(file) => {
                fadvise(file, range.start, NonZero::new(range.end - range.start), Advice::WillNeed).or(Ok(()))
            }
            Backing::Offloaded(stubbed) => stubbed.layer().prefetch(range),
            Backing::Mirrored(_) => Ok(()),
        }
    }

    fn cached(&self, range: &Range<u64>) -> Option<Bytes> {
        self.cache.as_ref().and_then(|(cache, version)| cache.block(*version, range.clone()))
    }
}

impl ReadAt for Source {
    fn size(&self) -> io::Result<u64> {
        self.backing.size()
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        if let Some(block) = self.cached(&range) {
            return Ok(block);
        }
        let block = self.backing.read_range(range.clone())?;
        if let Some((cache, version)) = &self.cache {
            cache.add_block(*version, range, &block);
        }
        Ok(block)
    }
}

impl LayerStore {
    /// A cursor for a pass over the layer. It bypasses the cache, from which it would displace what clients read.
    pub(super) fn cursor(&self, layer: &Arc<Layer>, reach: Reach) -> io::Result<Cursor> {
        self.with_filled_stub(layer, reach, || {
            let backing = self.backing(layer, File::open(&layer.path)?.into(), reach)?;
            Cursor::open(Source { backing, cache: None }.into(), &layer.name.range())
        })
    }

    /// A cursor for a read of one shard.
    pub(super) fn cached_cursor(&self, layer: &Arc<Layer>, reach: Reach) -> io::Result<Cursor> {
        self.with_filled_stub(layer, reach, || {
            let (file, version) = self.cache.open(layer)?;
            let backing = self.backing(layer, file, reach)?;
            let index = self.cache.index(version, || Index::read(&backing, &layer.name.range()))?;
            Ok(Cursor::with_index(
                Source { backing, cache: Some((self.cache.clone(), version)) }.into(),
                index,
            ))
        })
    }

    fn with_filled_stub(
        &self,
        layer: &Layer,
        reach: Reach,
        open: impl Fn() -> io::Result<Cursor>,
    ) -> io::Result<Cursor> {
        match open() {
            // The stub has no valid index, which is normal for a new one. Fetch the index from the archive.
            Err(error) if layer.is_offloaded() && error.kind() == ErrorKind::InvalidData => {
                self.fill_stub(layer, reach).and_then(|()| open())
            }
            opened => opened,
        }
    }

    fn backing(&self, layer: &Arc<Layer>, file: Arc<File>, reach: Reach) -> io::Result<Backing> {
        if !layer.is_offloaded() {
            return Ok(Backing::File(file));
        }
        let object = self.object(layer, reach);
        Ok(if reach == Reach::Mirror {
            Backing::Mirrored(Stubbed::open(file, Mirrored::new(object, layer, &self.scratch))?.into())
        } else {
            Backing::Offloaded(Stubbed::open(file, object)?.into())
        })
    }

    /// All bytes of a layer. They stay readable if compaction replaces it.
    pub fn contents(&self, layer: &Layer) -> io::Result<Arc<dyn ReadAt>> {
        if layer.is_offloaded() {
            Ok(Arc::new(self.object(layer, Reach::SEQUENTIAL)))
        } else {
            Ok(Arc::new(File::open(&layer.path)?))
        }
    }

    /// Copies an offloaded layer's index from the archive into its stub. It never creates the file, so it cannot bring
    /// back a deleted stub. Concurrent calls are safe, because they write the same bytes.
    pub(super) fn fill_stub(&self, layer: &Layer, reach: Reach) -> io::Result<()> {
        let mut file = File::options().write(true).open(&layer.path)?;
        let object = self.object(layer, if reach == Reach::Disk { reach } else { Reach::Archive(0) });
        // Each part follows a flush, so that after a crash, a stub with its last part has all others.
        write_stub(object, &layer.name.range(), |part| {
            flush_data(&file).and_then(|()| file.write_all(part))
        })?;
        let bytes = file.stream_position()?;
        layer.stub_bytes.store(bytes, Relaxed);
        file.set_len(bytes)
    }

    /// Fills the empty stubs, several at a time. It stops at an error, which the next reader of that layer reports.
    pub(super) fn fill_stubs(&self) {
        let layers = self.layers();
        let is_empty = |layer: &&Arc<Layer>| {
            layer.is_offloaded() && !layer.is_corrupt() && layer.stub_bytes.load(Relaxed) == 0
        };
        let empty = Vec::from_iter(layers.iter().filter(is_empty));
        thread::scope(|scope| {
            for part in empty.chunks(empty.len().div_ceil(FILL_THREADS).max(1)) {
                let fill =
                    || part.iter().try_for_each(|layer| self.cursor(layer, Reach::SEQUENTIAL).map(drop));
                let _ = thread::Builder::new()
                    .name("history-index".into())
                    .stack_size(STACK_BYTES)
                    .spawn_scoped(scope, fill);
            }
        });
    }

    fn object(&self, layer: &Layer, reach: Reach) -> Object {
        match reach {
            Reach::Disk => Object::new(None, layer.name, layer.since, 0),
            Reach::Archive(ahead) => Object::new(self.offloading.remote(), layer.name, layer.since, ahead),
            Reach::Mirror => self.object(layer, Reach::SEQUENTIAL),
        }
    }
}
