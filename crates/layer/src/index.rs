//! The index of a layer: a trailer, which locates the root, which locates the leaves, which list the runs.

use std::io;
use std::ops::Range;

use bytes::{Buf, Bytes};
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{Lsn, Seqno};
use xxhash_rust::xxh3::xxh3_64;

use crate::columns::{COLUMNS, ROWS_MAX};
use crate::corrupt;

const MAGIC: u64 = u64::from_le_bytes(*b"HEADLAY1");
pub(crate) const TRAILER_BYTES: u64 = 48;
/// A leaf ends with the row group that takes it to this size.
const LEAF_BYTES: usize = 2048;

/// A checksummed part of the file.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
    pub(crate) checksum: u64,
}

/// A row group. Its extent has the column chunks, and then any page directory.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Group {
    pub(crate) extent: Extent,
    pub(crate) column_bytes: [u64; COLUMNS],
    pub(crate) rows: usize,
}

impl Group {
    /// Where its data pages are.
    pub(crate) fn data(&self) -> Range<u64> {
        let end = self.extent.offset + self.column_bytes.iter().sum::<u64>();
        end - self.column_bytes[COLUMNS - 1]..end
    }

    /// Where its page directory is. `None` if it was written without one.
    pub(crate) fn directory(&self) -> Option<Range<u64>> {
        Some(self.data().end..self.extent.range().end).filter(|range| !range.is_empty())
    }
}

/// Consecutive entries of one shard in one row group.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Run {
    /// The shard's name.
    pub shard: Vec<u8>,
    /// The entries' seqnos: valid ones, and at least one.
    pub seqnos: Range<u64>,
    /// The size of their data.
    pub data_bytes: u64,
}

/// Writes an unsigned LEB128.
pub(crate) fn put(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads an unsigned LEB128 of at most `max`.
#[inline]
pub(crate) fn take(input: &mut Bytes, max: u64) -> io::Result<u64> {
    if let Some(&byte) = input.first().filter(|byte| u64::from(**byte) <= max.min(0x7f)) {
        input.advance(1);
        return Ok(byte.into());
    }
    take_long(input, max)
}

fn take_long(input: &mut Bytes, max: u64) -> io::Result<u64> {
    let mut number = 0u128;
    for (index, byte) in input.iter().take(10).enumerate() {
        number |= u128::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            input.advance(index + 1);
            return if number <= max.into() { Ok(number as u64) } else { Err(malformed()) };
        }
    }
    Err(malformed())
}

#[cold]
pub(crate) fn malformed() -> io::Error {
    corrupt("its index is malformed")
}

/// Writes a name as its difference from `previous`, and replaces that.
fn put_name(out: &mut Vec<u8>, previous: &mut Vec<u8>, name: &[u8]) {
    let shared = previous.iter().zip(name).take_while(|(a, b)| a == b).count();
    put(out, shared as u64);
    put(out, (name.len() - shared) as u64);
    out.extend_from_slice(&name[shared..]);
    name.clone_into(previous);
}

fn take_name(input: &mut Bytes, name: &mut Vec<u8>) -> io::Result<()> {
    name.truncate(take(input, name.len() as u64)? as usize);
    let added = take(input, (SHARD_NAME_BYTES_MAX - name.len()) as u64)? as usize;
    name.extend_from_slice(input.get(..added).ok_or_else(malformed)?);
    input.advance(added);
    Ok(())
}

impl Extent {
    /// Every decoder has checked that this does not overflow.
    pub(crate) fn range(self) -> Range<u64> {
        self.offset..self.offset + self.bytes
    }

    fn of(offset: u64, bytes: &[u8]) -> Extent {
        Extent { offset, bytes: bytes.len() as u64, checksum: xxh3_64(bytes) }
    }

    fn put(self, out: &mut Vec<u8>) {
        [self.offset, self.bytes, self.checksum].into_iter().for_each(|number| put(out, number));
    }

    fn take(input: &mut Bytes) -> io::Result<Extent> {
        let offset = take(input, u64::MAX)?;
        Ok(Extent { offset, bytes: take(input, u64::MAX - offset)?, checksum: take(input, u64::MAX)? })
    }
}

/// Collects the index while the row groups are written.
#[derive(Default)]
pub(crate) struct Builder {
    /// Each leaf, after its first run.
    leaves: Vec<(Run, Vec<u8>)>,
    previous: Vec<u8>,
}

impl Builder {
    pub(crate) fn add(&mut self, group: &Group, runs: &[Run]) {
        if self.leaves.last().is_none_or(|(_, leaf)| leaf.len() >= LEAF_BYTES) {
            self.leaves.push((runs[0].clone(), Vec::new()));
            self.previous.clear();
        }
        let (_, leaf) = self.leaves.last_mut().expect("a leaf was just added");
        group.extent.put(leaf);
        group.column_bytes.into_iter().chain([group.rows as u64]).for_each(|number| put(leaf, number));
        for Run { shard, seqnos, data_bytes } in runs {
            put_name(leaf, &mut self.previous, shard);
            [seqnos.start, seqnos.end - seqnos.start, *data_bytes]
                .into_iter()
                .for_each(|number| put(leaf, number));
        }
    }

    /// The parts of the index of a layer of `range`, to be written from `offset` on.
    pub(crate) fn finish(self, mut offset: u64, range: &Range<Lsn>) -> Vec<Vec<u8>> {
        let (mut parts, mut root, mut previous) = (Vec::new(), Vec::new(), Vec::new());
        for (first, leaf) in self.leaves {
            put_name(&mut root, &mut previous, &first.shard);
            put(&mut root, first.seqnos.start);
            Extent::of(offset, &leaf).put(&mut root);
            offset += leaf.len() as u64;
            parts.push(leaf);
        }
        let Extent { offset, bytes, checksum } = Extent::of(offset, &root);
        let trailer = [MAGIC, range.start.get(), range.end.get(), offset, bytes, checksum];
        parts.extend([root, trailer.map(u64::to_le_bytes).concat()]);
        parts
    }
}

/// Locates the root. The trailer needs no checksum, because a wrong location fails the root's.
pub(crate) fn decode_trailer(mut trailer: Bytes, range: &Range<Lsn>) -> io::Result<Extent> {
    let [magic, from, to, offset, bytes, checksum] = std::array::from_fn(|_| trailer.get_u64_le());
    if [magic, from, to] != [MAGIC, range.start.get(), range.end.get()] {
        return Err(corrupt("its index is missing, or belongs to another LSN range"));
    }
    Ok(Extent { offset, bytes, checksum })
}

/// The unread part of the root.
#[derive(Clone, Default)]
pub(crate) struct Root {
    input: Bytes,
    /// The first entry of the leaf `next`.
    pub(crate) shard: Vec<u8>,
    pub(crate) seqno: u64,
    pub(crate) next: Option<Extent>,
}

impl Root {
    pub(crate) fn new(input: Bytes) -> io::Result<Root> {
        let mut root = Root { input, ..Root::default() };
        root.pop().map(|_| root)
    }

    /// Returns the next leaf, and steps past it.
    pub(crate) fn pop(&mut self) -> io::Result<Option<Extent>> {
        let leaf = self.next.take();
        if !self.input.is_empty() {
            take_name(&mut self.input, &mut self.shard)?;
            self.seqno = take(&mut self.input, Seqno::MAX.get())?;
            self.next = Some(Extent::take(&mut self.input)?);
        }
        Ok(leaf)
    }
}

/// A position in a leaf. `run` is at `rows` of `group`.
#[derive(Clone, Default)]
pub(crate) struct Leaf {
    input: Bytes,
    pub(crate) group: Group,
    pub(crate) rows: Range<usize>,
    pub(crate) run: Run,
}

impl Leaf {
    pub(crate) fn new(input: Bytes) -> Leaf {
        Leaf { input, ..Leaf::default() }
    }

    /// Moves to the next run. False at the leaf's end.
    pub(crate) fn advance(&mut self) -> io::Result<bool> {
        let Leaf { input, group, rows, run } = self;
        if rows.end == group.rows {
            if input.is_empty() {
                return Ok(false);
            }
            *rows = 0..0;
            group.extent = Extent::take(input)?;
            let mut left = group.extent.bytes;
            for bytes in &mut group.column_bytes {
                *bytes = take(input, left)?;
                left -= *bytes;
            }
            group.rows = take(input, ROWS_MAX as u64)? as usize;
        }
        take_name(input, &mut run.shard)?;
        let first = take(input, Seqno::MAX.get())?;
        let count = take(input, ((group.rows - rows.end) as u64).min(Seqno::MAX.get() - first + 1))?;
        (run.seqnos, run.data_bytes) = (first..first + count, take(input, u32::MAX.into())?);
        *rows = rows.end..rows.end + count as usize;
        if count == 0 { Err(malformed()) } else { Ok(true) }
    }
}
