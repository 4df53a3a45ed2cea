//! Reads a layer.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::columns::{self, Row};
use crate::index::{Extent, Group, Leaf, Root, Run, TRAILER_BYTES, decode_trailer};
use crate::{LayerName, corrupt};

/// The end of a Parquet file: its footer's length, and a magic number.
const TAIL_BYTES: u64 = 8;
const VERIFIED_BYTES: u64 = 256 << 10;

/// The bytes of a layer.
pub trait ReadAt {
    /// Their number.
    fn size(&self) -> io::Result<u64>;

    /// Reads all of a range that is within the size.
    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes>;
}

impl ReadAt for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.read_exact_at(&mut bytes, range.start).map(|()| bytes.into())
    }
}

impl<R: ReadAt + ?Sized> ReadAt for Arc<R> {
    fn size(&self) -> io::Result<u64> {
        R::size(self)
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        R::read_range(self, range)
    }
}

impl ReadAt for Bytes {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        Ok(self.slice(range.start as usize..range.end as usize))
    }
}

/// Checks every byte against the checksum in `name`. Passes each part to `progress`, and stops at its error.
pub fn verify(
    source: &impl ReadAt,
    name: &LayerName,
    mut progress: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (size, mut hash) = (source.size()?, Xxh3Default::new());
    for at in (0..size).step_by(VERIFIED_BYTES as usize) {
        let part = source.read_range(at..size.min(at + VERIFIED_BYTES))?;
        hash.update(&part);
        progress(&part)?;
    }
    if hash.digest() == name.checksum { Ok(()) } else { Err(corrupt("checksum mismatch")) }
}

/// What a layer tells about the place of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Found {
    /// The cursor's run has the entry.
    Here,
    /// The layer has later entries of its shard.
    Earlier,
    /// The layer has only earlier entries of its shard.
    Later,
    /// The layer has no entry of its shard.
    Unknown,
}

/// A position among a layer's runs, initially before the first. Everything that it returns is verified.
///
/// Discard it after an error.
#[derive(Clone)]
pub struct Cursor<R> {
    source: R,
    size: u64,
    /// From the first leaf to the end of the trailer.
    pub(crate) index: Range<u64>,
    encoded_root: Bytes,
    root: Root,
    leaf: Leaf,
    /// The row group that was decoded last.
    decoded: (Group, Vec<Row>),
}

impl<R: ReadAt> Cursor<R> {
    /// Opens the layer of `range`.
    pub fn open(source: R, range: &Range<Lsn>) -> io::Result<Cursor<R>> {
        let size = source.size()?;
        let from_end = |bytes| size.checked_sub(bytes).ok_or_else(|| corrupt("it is incomplete"));
        let footer_bytes = u64::from(source.read_range(from_end(TAIL_BYTES)?..size)?.get_u32_le());
        let trailer = from_end(TAIL_BYTES + footer_bytes + TRAILER_BYTES)?;
        let extent = decode_trailer(source.read_range(trailer..trailer + TRAILER_BYTES)?, range)?;
        if extent.offset.checked_add(extent.bytes) != Some(trailer) {
            return Err(corrupt("its index is misplaced"));
        }
        let (index, encoded_root, root, leaf, decoded) = Default::default();
        let mut cursor = Cursor { source, size, index, encoded_root, root, leaf, decoded };
        cursor.encoded_root = cursor.read(extent)?;
        cursor.root = Root::new(cursor.encoded_root.clone())?;
        cursor.index = cursor.root.next.unwrap_or(extent).offset..trailer + TRAILER_BYTES;
        Ok(cursor)
    }

    /// Moves to the next run, and reads only the index. False at the end.
    pub fn advance(&mut self) -> io::Result<bool> {
        while !self.leaf.advance()? {
            let Some(leaf) = self.root.pop()? else { return Ok(false) };
            self.leaf = Leaf::new(self.read(leaf)?);
        }
        Ok(true)
    }

    /// Moves to the run with an entry, and reads only the index.
    pub fn seek(&mut self, shard: &[u8], seqno: u64) -> io::Result<Found> {
        let mut found = Found::Later;
        if self.run().shard != shard || self.run().seqnos.end != seqno {
            (self.root, found) = (Root::new(self.encoded_root.clone())?, Found::Unknown);
            let mut leaf = None;
            while self.root.next.is_some() && (&*self.root.shard, self.root.seqno) <= (shard, seqno) {
                leaf = self.root.pop()?;
            }
            self.leaf = Leaf::new(leaf.map(|leaf| self.read(leaf)).transpose()?.unwrap_or_default());
        }
        while self.advance()? && *self.run().shard <= *shard {
            match self.run() {
                run if run.shard != shard => {}
                run if run.seqnos.end <= seqno => found = Found::Later,
                run if run.seqnos.start <= seqno => return Ok(Found::Here),
                _ => return Ok(Found::Earlier),
            }
        }
        Ok(found)
    }

    /// Moves to the first run whose shard is not below `prefix`, and reads only the index. False if there is none.
    pub fn seek_prefix(&mut self, prefix: &[u8]) -> io::Result<bool> {
        self.seek(prefix, 0).map(|_| !self.run().seqnos.is_empty() && *self.run().shard >= *prefix)
    }

    /// The current run.
    pub fn run(&self) -> &Run {
        &self.leaf.run
    }

    /// The source, and the offset and length of what [`Cursor::entries`] reads from it.
    pub fn place(&self) -> (&R, u64, u64) {
        (&self.source, self.leaf.group.extent.offset, self.leaf.group.extent.bytes)
    }

    /// The entries of the current run. Their data keeps its whole row group in memory.
    pub fn entries(&mut self) -> io::Result<Vec<(Entry, PackedMeta)>> {
        let Leaf { group, rows, run, .. } = &self.leaf;
        if self.decoded.0 != *group {
            self.decoded = (*group, columns::decode(group, self.read(group.extent)?)?);
        }
        let entries = run.seqnos.clone().flat_map(Seqno::new).zip(&self.decoded.1[rows.clone()]);
        let entries =
            entries.map(|(seqno, (meta, data))| (Entry { seqno, data: data.clone() }, *meta)).collect();
        if rows.end == group.rows {
            // A merge has many cursors, and a row group can be one large entry.
            self.decoded = Default::default();
        }
        Ok(entries)
    }

    fn read(&self, Extent { offset, bytes, checksum }: Extent) -> io::Result<Bytes> {
        let end = offset.checked_add(bytes).filter(|end| *end <= self.size);
        let bytes = self.source.read_range(offset..end.ok_or_else(|| corrupt("it is incomplete"))?)?;
        if xxh3_64(&bytes) == checksum {
            Ok(bytes)
        } else {
            Err(corrupt(format_args!("checksum mismatch at byte {offset}")))
        }
    }
}
