//! Reads a checkpoint's blocks as one stream of verified bytes.

use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use rustix::fs::Advice;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::layout::{BLOCK_BYTES, CHECKSUM_BYTES, Opened, RUN_HEADER_BYTES, corrupt, half, word};
use crate::error::{CheckpointFlaw, FileError, OpenError};
use crate::read_ahead::{ReadAhead, read_ahead};

/// How far ahead the kernel is asked to read: enough to keep a disk busy.
const PREFETCH_BYTES: u64 = 8 << 20;

/// The most bytes that one call of [`Blocks::take`] may request.
const PART_BYTES_MAX: usize = SHARD_NAME_BYTES_MAX;
const _: () = assert!(RUN_HEADER_BYTES <= PART_BYTES_MAX);

/// Where a block begins in its buffer. The rest of the previous block goes in front of it.
const BLOCK_AT: usize = PART_BYTES_MAX;

fn new_buffer() -> Vec<u8> {
    vec![0; BLOCK_AT + BLOCK_BYTES]
}

/// A position between two blocks. All blocks before it are verified.
#[derive(Clone, Copy)]
struct Reader<'a> {
    opened: &'a Opened,
    /// The offset of the next block.
    at: u64,
    /// The checksum of the previous block.
    chain: u64,
    /// The end of what the kernel was asked to read.
    prefetched: u64,
}

impl<'a> Reader<'a> {
    fn new(opened: &'a Opened) -> Reader<'a> {
        Reader { opened, at: opened.blocks, chain: opened.header_checksum, prefetched: opened.blocks }
    }

    fn left(&self) -> u64 {
        self.opened.trailer - self.at
    }

    /// The size of the next block without its checksum; 0 if there is no such block.
    fn content_bytes(&self) -> usize {
        (self.left().min(BLOCK_BYTES as u64) as usize).saturating_sub(CHECKSUM_BYTES)
    }

    /// Reads and verifies the next block, which must exist, and steps past it.
    fn read(&mut self, buffer: &mut [u8]) -> Result<(), OpenError> {
        self.prefetch();
        let (path, bytes) = (&self.opened.info.path, self.content_bytes());
        let block = &mut buffer[BLOCK_AT..][..bytes + CHECKSUM_BYTES];
        self.opened.file.read_exact_at(block, self.at).map_err(FileError::of("read", path))?;
        if xxh3_64_with_seed(&block[..bytes], self.chain) != word(block, bytes) {
            return Err(corrupt(path, self.at, CheckpointFlaw::Checksum));
        }
        self.step(buffer);
        Ok(())
    }

    /// Steps past the next block, which is in `buffer` and verified.
    fn step(&mut self, buffer: &[u8]) {
        let bytes = self.content_bytes();
        self.chain = word(buffer, BLOCK_AT + bytes);
        self.at += (bytes + CHECKSUM_BYTES) as u64;
    }

    fn prefetch(&mut self) {
        let until = self.opened.trailer.min(self.at + PREFETCH_BYTES);
        if let Some(bytes) = NonZeroU64::new(until - self.prefetched) {
            // The advice is only a hint, so its error is ignored.
            let _ = rustix::fs::fadvise(&self.opened.file, self.prefetched, Some(bytes), Advice::WillNeed);
            self.prefetched = until;
        }
    }
}

/// The contents of a file's blocks.
///
/// Invariant: `buffer[from..to]` holds the verified bytes that were not taken yet. They end where `reader` is.
pub(super) struct Blocks<'a> {
    reader: Reader<'a>,
    ahead: ReadAhead<Vec<u8>>,
    buffer: Vec<u8>,
    from: usize,
    to: usize,
}

impl<'a> Blocks<'a> {
    /// A stream that the calling thread reads and verifies.
    pub(super) fn new(opened: &'a Opened) -> Blocks<'a> {
        Blocks {
            reader: Reader::new(opened),
            ahead: ReadAhead::default(),
            buffer: new_buffer(),
            from: 0,
            to: 0,
        }
    }

    /// Calls `consume` with a stream that a second thread reads and verifies.
    pub(super) fn read_ahead<R>(opened: &'a Opened, consume: impl FnOnce(Blocks<'a>) -> R) -> R {
        let mut reader = Reader::new(opened);
        let fill = move |buffer: &mut Vec<u8>| reader.content_bytes() > 0 && reader.read(buffer).is_ok();
        read_ahead(opened.info.bytes, new_buffer, fill, |ahead| {
            consume(Blocks { ahead, ..Blocks::new(opened) })
        })
    }

    pub(super) fn at_end(&self) -> bool {
        self.from == self.to && self.reader.left() == 0
    }

    /// The checksum of the last block that was read.
    pub(super) fn chain(&self) -> u64 {
        self.reader.chain
    }

    /// Verifies and discards the rest, for as long as `proceed` accepts the next block's size.
    pub(super) fn skip_while(&mut self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), OpenError> {
        while self.reader.left() > 0 && proceed(self.reader.content_bytes() as u64) {
            self.from = self.to;
            self.next_block()?;
        }
        Ok(())
    }

    /// The next bytes, at most [`PART_BYTES_MAX`].
    #[inline]
    pub(super) fn take(&mut self, bytes: usize) -> Result<&[u8], OpenError> {
        while self.to - self.from < bytes {
            self.next_block()?;
        }
        let taken = self.from;
        self.from += bytes;
        Ok(&self.buffer[taken..self.from])
    }

    /// The next entry's data, in its own allocation.
    #[inline]
    pub(super) fn entry(&mut self) -> Result<Bytes, OpenError> {
        let bytes = half(self.take(size_of::<u32>())?, 0) as usize;
        if bytes as u64 > self.reader.left() + (self.to - self.from) as u64 {
            return Err(self.malformed("invalid entry length"));
        }
        let mut data = Vec::with_capacity(bytes);
        loop {
            let part = (bytes - data.len()).min(self.to - self.from);
            data.extend_from_slice(&self.buffer[self.from..self.from + part]);
            self.from += part;
            if data.len() == bytes {
                return Ok(data.into());
            }
            self.next_block()?;
        }
    }

    /// Appends the next block to the bytes that were not taken, which are fewer than [`PART_BYTES_MAX`].
    #[cold]
    fn next_block(&mut self) -> Result<(), OpenError> {
        let bytes = self.reader.content_bytes();
        if bytes == 0 {
            return Err(self.malformed("the data ends within a shard"));
        }
        let mut rest = [0; PART_BYTES_MAX];
        let rest = &mut rest[..self.to - self.from];
        rest.copy_from_slice(&self.buffer[self.from..self.to]);
        if self.ahead.exchange(&mut self.buffer) {
            self.reader.step(&self.buffer);
        } else {
            self.reader.read(&mut self.buffer)?;
        }
        (self.from, self.to) = (BLOCK_AT - rest.len(), BLOCK_AT + bytes);
        self.buffer[self.from..BLOCK_AT].copy_from_slice(rest);
        Ok(())
    }

    /// The error for invalid contents at the current position, in a block whose checksum is valid.
    #[cold]
    pub(super) fn malformed(&self, what: &'static str) -> OpenError {
        let offset = self.reader.at - ((self.to - self.from) + CHECKSUM_BYTES) as u64;
        corrupt(&self.reader.opened.info.path, offset, CheckpointFlaw::Content(what))
    }
}
