//! A feed's part of one layer, partitioned by LSN in a temporary file: the first half of an external sort.
//!
//! A layer is sorted by shard, so a feed whose window is smaller would have to read all of it for each window.
//!
//! Each *bucket* has an equal part of the layer's LSN range, and is a chain of chunks from its last to its first. A chunk
//! has entries, and then the place of the previous chunk. A spill's memory therefore does not grow with its size.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::{Buf, BufMut, Bytes};
use headwater_layer::ReadAt;
use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno};
use headwater_shard_log::feed::changes_memory;
use xxhash_rust::xxh3::xxh3_64;

use super::scratch::ScratchFile;

/// The memory of a bucket's changes, if their number allows it. Even the smallest window holds several.
const BUCKET_BYTES: u64 = 256 << 10;
const BUCKETS: Range<u64> = 16..2048;
const CHUNK_BYTES: Range<u64> = 1 << 10..16 << 10;
/// The size of an entry without its name and data.
const ENTRY_BYTES: usize = 2 + 4 + 8 + PackedMeta::BYTES;
const LINK_BYTES: usize = 24;

/// The place of a chunk. An empty one ends a chain.
#[derive(Clone, Copy, Default)]
pub(super) struct Link {
    offset: u64,
    pub(super) bytes: u64,
    checksum: u64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Bucket {
    pub(super) last: Link,
    /// The memory of its entries in a window.
    pub(super) memory: u64,
}

/// Invariant: it has every entry of its layer under `prefixes` that has an LSN and is still live. Bucket `i` has those in
/// `(range.start + i * width, range.start + (i + 1) * width]`.
pub(super) struct Spill {
    pub(super) prefixes: Vec<String>,
    out: ScratchFile,
    range: Range<Lsn>,
    width: u64,
    buckets: Vec<Bucket>,
}

impl Spill {
    /// The largest file for `count` entries with `bytes` of names and data.
    pub(super) fn bytes_max(count: u64, bytes: u64) -> u64 {
        count * (ENTRY_BYTES + LINK_BYTES) as u64 + bytes
    }

    /// The buckets that can have entries after `done`, each with the end of its LSNs.
    pub(super) fn buckets_after(&self, done: Lsn) -> impl Iterator<Item = (Bucket, Lsn)> {
        let ends = (1..).map(|count| self.range.start.advance(count * self.width).min(self.range.end));
        self.buckets.iter().copied().zip(ends).skip_while(move |(_, end)| *end <= done)
    }

    /// Passes the entries of a chunk to `visit`, and returns the previous chunk. Their data keeps the chunk in memory.
    pub(super) fn read(
        &self,
        link: Link,
        mut visit: impl FnMut(&[u8], Entry, PackedMeta) -> io::Result<()>,
    ) -> io::Result<Link> {
        let chunk: Bytes = self.out.file.read_range(link.offset..link.offset + link.bytes)?;
        if xxh3_64(&chunk) != link.checksum {
            return Err(io::Error::new(ErrorKind::InvalidData, "a temporary file is corrupt"));
        }
        // The checksums form a chain from memory, so these are the bytes that `Builder` wrote.
        let mut rest = &chunk[..];
        while rest.len() > LINK_BYTES {
            let (name_bytes, data_bytes) = (rest.get_u16_le() as usize, rest.get_u32_le() as usize);
            let seqno = Seqno::new(rest.get_u64_le()).expect("a seqno was written");
            let meta =
                PackedMeta::from_bytes(rest.get_u128_le().to_le_bytes()).expect("metadata was written");
            let (name, data) = rest[..name_bytes + data_bytes].split_at(name_bytes);
            visit(name, Entry { seqno, data: chunk.slice_ref(data) }, meta)?;
            rest.advance(name_bytes + data_bytes);
        }
        Ok(Link { offset: rest.get_u64_le(), bytes: rest.get_u64_le(), checksum: rest.get_u64_le() })
    }
}

pub(super) struct Builder {
    spill: Spill,
    /// The unwritten chunk of each bucket.
    chunks: Vec<Vec<u8>>,
    chunk_bytes: usize,
    written: u64,
}

impl Builder {
    /// Starts a spill of entries that take `memory` in windows. Its buffers take up to about `room`.
    pub(super) fn new(
        out: ScratchFile,
        prefixes: &[String],
        range: Range<Lsn>,
        memory: u64,
        room: u64,
    ) -> Builder {
        let count = (memory / BUCKET_BYTES).min(room / CHUNK_BYTES.start).clamp(BUCKETS.start, BUCKETS.end);
        let width = range.end.since(range.start).div_ceil(count).next_multiple_of(8);
        let count = range.end.since(range.start).div_ceil(width);
        let buckets = vec![Bucket::default(); count as usize];
        Builder {
            chunks: vec![Vec::new(); buckets.len()],
            spill: Spill { prefixes: prefixes.into(), out, range, width, buckets },
            chunk_bytes: (room / count).clamp(CHUNK_BYTES.start, CHUNK_BYTES.end) as usize,
            written: 0,
        }
    }

    /// The memory of its buffers.
    pub(super) fn memory(&self) -> u64 {
        (self.chunks.len() * self.chunk_bytes) as u64
    }

    /// Adds an entry of the layer that has an LSN. One that exceeds a chunk gets its own.
    pub(super) fn push(
        &mut self,
        shard: &[u8],
        Entry { seqno, data }: Entry,
        meta: PackedMeta,
    ) -> io::Result<()> {
        let index = meta.lsn().since(self.spill.range.start).saturating_sub(1) / self.spill.width;
        let (index, payload) = ((index as usize).min(self.chunks.len() - 1), shard.len() + data.len());
        let needed = ENTRY_BYTES + payload + LINK_BYTES;
        if self.chunks[index].len() + needed > self.chunk_bytes {
            self.write(index)?;
        }
        self.spill.buckets[index].memory += changes_memory(1, payload as u64);
        let chunk = &mut self.chunks[index];
        chunk.reserve_exact(needed.max(self.chunk_bytes) - chunk.len());
        chunk.put_u16_le(shard.len() as u16);
        chunk.put_u32_le(data.len() as u32);
        chunk.put_u64_le(seqno.get());
        [&meta.to_bytes(), shard, &data].into_iter().for_each(|part| chunk.put_slice(part));
        if needed > self.chunk_bytes {
            self.write(index)?;
            self.chunks[index] = Vec::new();
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Spill> {
        (0..self.chunks.len()).try_for_each(|index| self.write(index)).map(|()| self.spill)
    }

    fn write(&mut self, index: usize) -> io::Result<()> {
        let (chunk, last) = (&mut self.chunks[index], &mut self.spill.buckets[index].last);
        if !chunk.is_empty() {
            [last.offset, last.bytes, last.checksum].into_iter().for_each(|word| chunk.put_u64_le(word));
            self.spill.out.file.write_all_at(chunk, self.written)?;
            *last = Link { offset: self.written, bytes: chunk.len() as u64, checksum: xxh3_64(chunk) };
            self.written += last.bytes;
            chunk.clear();
        }
        Ok(())
    }
}
