//! Reads a layer.

use std::cmp::Ordering;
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
use crate::pages::{self, Page};
use crate::{LayerName, corrupt};

/// The end of a Parquet file: its footer's length, and a magic number.
const TAIL_BYTES: u64 = 8;
const VERIFIED_BYTES: u64 = 256 << 10;
const RESTART_LEAVES: usize = 8;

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

/// The verified root of a layer's index, which cursors can share.
pub struct Index {
    size: u64,
    to: Lsn,
    /// From the first leaf to the end of the trailer.
    pub(crate) place: Range<u64>,
    root_bytes: u64,
    /// The root from its start, and from every [`RESTART_LEAVES`] leaves on, so that a seek can bisect it.
    restarts: Vec<Root>,
}

impl Index {
    /// Reads it from the layer of `range`.
    pub fn read(source: &impl ReadAt, range: &Range<Lsn>) -> io::Result<Index> {
        let size = source.size()?;
        let from_end = |bytes| size.checked_sub(bytes).ok_or_else(|| corrupt("it is incomplete"));
        let footer_bytes = u64::from(source.read_range(from_end(TAIL_BYTES)?..size)?.get_u32_le());
        let trailer = from_end(TAIL_BYTES + footer_bytes + TRAILER_BYTES)?;
        let extent = decode_trailer(source.read_range(trailer..trailer + TRAILER_BYTES)?, range)?;
        if extent.offset.checked_add(extent.bytes) != Some(trailer) {
            return Err(corrupt("its index is misplaced"));
        }
        let mut root = Root::new(verified(source.read_range(extent.range())?, extent)?)?;
        let (place, mut restarts) = (root.next.unwrap_or(extent).offset..trailer + TRAILER_BYTES, Vec::new());
        while restarts.is_empty() || root.next.is_some() {
            restarts.push(root.clone());
            (0..RESTART_LEAVES).try_for_each(|_| root.pop().map(drop))?;
        }
        restarts.shrink_to_fit();
        Ok(Index { size, to: range.end, place, root_bytes: extent.bytes, restarts })
    }

    /// The memory that it takes.
    pub fn memory(&self) -> u64 {
        let restarts = self.restarts.iter().map(|root| (size_of::<Root>() + root.shard.len()) as u64);
        self.root_bytes + restarts.sum::<u64>()
    }
}

fn verified(bytes: Bytes, Extent { offset, checksum, .. }: Extent) -> io::Result<Bytes> {
    if xxh3_64(&bytes) == checksum {
        Ok(bytes)
    } else {
        Err(corrupt(format_args!("checksum mismatch at byte {offset}")))
    }
}

/// Some entries of a run, and where they are.
pub struct Selection {
    group: Group,
    seqnos: Range<u64>,
    rows: Range<usize>,
    /// `None` if the whole row group is to be read.
    pages: Option<Vec<Page>>,
}

impl Selection {
    /// The bytes from its first page to its last. `None` if it needs the whole row group.
    pub fn pages(&self) -> Option<Range<u64>> {
        let pages = self.pages.as_ref()?;
        Some(pages.first()?.extent.offset..pages.last()?.extent.range().end)
    }
}

/// A position among a layer's runs, initially before the first. Everything that it returns is verified.
///
/// Discard it after an error.
#[derive(Clone)]
pub struct Cursor<R> {
    source: R,
    index: Arc<Index>,
    root: Root,
    leaf: Leaf,
    /// The row group that was decoded last.
    decoded: (Group, Vec<Row>),
}

impl<R: ReadAt> Cursor<R> {
    /// Opens the layer of `range`.
    pub fn open(source: R, range: &Range<Lsn>) -> io::Result<Cursor<R>> {
        Index::read(&source, range).map(|index| Cursor::with_index(source, index.into()))
    }

    /// Opens a layer whose index has been read before.
    pub fn with_index(source: R, index: Arc<Index>) -> Cursor<R> {
        Cursor {
            source,
            root: index.restarts[0].clone(),
            index,
            leaf: Leaf::default(),
            decoded: Default::default(),
        }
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
            let restarts = &self.index.restarts;
            let passed = restarts.partition_point(|root| (&*root.shard, root.seqno) <= (shard, seqno));
            (self.root, found) = (restarts[passed.saturating_sub(1)].clone(), Found::Unknown);
            let mut leaf = None;
            while self.root.next.is_some() && (&*self.root.shard, self.root.seqno) <= (shard, seqno) {
                leaf = self.root.pop()?;
            }
            self.leaf = Leaf::new(leaf.map(|leaf| self.read(leaf)).transpose()?.unwrap_or_default());
        }
        while self.advance()? {
            let Run { shard: name, seqnos, .. } = self.run();
            match name[..].cmp(shard) {
                Ordering::Less => {}
                Ordering::Greater => break,
                Ordering::Equal if seqnos.end <= seqno => found = Found::Later,
                Ordering::Equal if seqnos.start <= seqno => return Ok(Found::Here),
                Ordering::Equal => return Ok(Found::Earlier),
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

    /// The entries of the current run. It decodes the whole row group, which their data can keep in memory.
    pub fn entries(&mut self) -> io::Result<Vec<(Entry, PackedMeta)>> {
        let Leaf { group, rows, run, .. } = &self.leaf;
        if self.decoded.0 != *group {
            self.decoded = (*group, self.decode(group, 0..group.rows)?);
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

    /// Where the page directory is, if reading the current run's part of `seqnos` by pages saves over half of its row group.
    pub fn directory_for(&self, seqnos: &Range<u64>) -> Option<Range<u64>> {
        let group = &self.leaf.group;
        group.directory().filter(|_| 2 * self.select(seqnos).rows.len() < group.rows)
    }

    /// Selects the current run's part of `seqnos`, to be read with its whole row group.
    pub fn select(&self, seqnos: &Range<u64>) -> Selection {
        let Leaf { group, rows, run, .. } = &self.leaf;
        let start = seqnos.start.clamp(run.seqnos.start, run.seqnos.end);
        let end = seqnos.end.clamp(start, run.seqnos.end);
        let row = |seqno| rows.start + (seqno - run.seqnos.start) as usize;
        Selection { group: *group, seqnos: start..end, rows: row(start)..row(end), pages: None }
    }

    /// Like [`Cursor::select`], but to be read by pages if [that pays](Cursor::directory_for). It reads their directory.
    pub fn select_pages(&self, seqnos: &Range<u64>) -> io::Result<Selection> {
        let mut selection = self.select(seqnos);
        if let Some(directory) = self.directory_for(seqnos) {
            let directory = self.read_unverified(directory)?;
            selection.pages = Some(pages::find(&selection.group, self.index.to, directory, &selection.rows)?);
        }
        Ok(selection)
    }

    /// Reads a selection from this layer. The entries' data keeps their pages in memory.
    pub fn read_selected(&self, selection: Selection) -> io::Result<Vec<(Entry, PackedMeta)>> {
        let Selection { group, seqnos, rows, pages } = selection;
        let mut decoded =
            if pages.is_some() { Vec::with_capacity(rows.len()) } else { self.decode(&group, rows.clone())? };
        for page in pages.into_iter().flatten() {
            let compressed = self.read(page.extent)?;
            page.decode(&compressed, &rows, &mut decoded)?;
        }
        Ok(seqnos
            .flat_map(Seqno::new)
            .zip(decoded)
            .map(|(seqno, (meta, data))| (Entry { seqno, data }, meta))
            .collect())
    }

    /// Reads a whole row group, and decodes some of its rows.
    fn decode(&self, group: &Group, rows: Range<usize>) -> io::Result<Vec<Row>> {
        let bytes = self.read(group.extent)?;
        let Some(directory) = group.directory() else {
            return Ok(columns::decode(group, bytes)?.drain(rows).collect());
        };
        let offset = group.extent.offset;
        let within = |range: Range<u64>| (range.start - offset) as usize..(range.end - offset) as usize;
        let mut decoded = Vec::with_capacity(rows.len());
        for page in pages::find(group, self.index.to, bytes.slice(within(directory)), &rows)? {
            let compressed = &bytes[within(page.extent.range())];
            page.decode(compressed, &rows, &mut decoded)?;
        }
        Ok(decoded)
    }

    fn read(&self, extent: Extent) -> io::Result<Bytes> {
        verified(self.read_unverified(extent.range())?, extent)
    }

    fn read_unverified(&self, range: Range<u64>) -> io::Result<Bytes> {
        if range.end <= self.index.size {
            self.source.read_range(range)
        } else {
            Err(corrupt("it is incomplete"))
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::EntryMeta;

    use super::*;
    use crate::Writer;

    /// Files of format 3 have only the columns.
    #[test]
    fn the_columns_and_the_page_directory_give_the_same_rows() {
        let (mut file, range) = (Vec::new(), Lsn::ZERO..Lsn::new(8000));
        let mut writer = Writer::new(&mut file, range.clone()).unwrap();
        for n in 0..300 {
            let entry = Entry { seqno: Seqno::new(n).unwrap(), data: vec![n as u8; n as usize].into() };
            writer
                .push(b"s", entry, EntryMeta::new(Lsn::new(n / 7 * 8), n as u16 % 7, 999 - n).into())
                .unwrap();
        }
        writer.finish().unwrap();
        let mut cursor = Cursor::open(Bytes::from(file), &range).unwrap();
        assert!(cursor.advance().unwrap() && cursor.leaf.group.directory().is_some());
        let group = &cursor.leaf.group;
        let from_columns = columns::decode(group, cursor.read(group.extent).unwrap()).unwrap();
        assert_eq!(cursor.decode(group, 0..300).unwrap(), from_columns);
    }
}
