//! Verifies a checkpoint and loads its shards.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{ShardLog, entries_memory};
use rustix::fs::Advice;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::layout::{
    BLOCK_BYTES, CHECKSUM_BYTES, Opened, RUN_ENTRIES_MAX, RUN_HEADER_BYTES, RunHeader, flawed, half, word,
};
use super::{About, Info};
use crate::bounded::Budget;
use crate::error::{CheckpointFlaw, FileError, OpenError};

/// Bytes that the system is asked to read ahead: enough to keep a disk busy meanwhile.
const AHEAD_BYTES: u64 = 8 << 20;

/// Bytes of the longest part that is taken in one piece.
const PART_BYTES_MAX: usize = SHARD_NAME_BYTES_MAX;
const _: () = assert!(RUN_HEADER_BYTES <= PART_BYTES_MAX);

/// Loads a checkpoint's shards into `log`, except those of which it has a newer version. Call it from the
/// applying thread. Needs a few MiB of memory beyond the loaded data.
///
/// Each block is verified as it is read, so an error can occur after some shards were loaded; the caller must
/// then discard the state. The state is inconsistent until the log is replayed to [`Info::whole`].
pub fn load(path: &Path, log: &ShardLog) -> Result<(About, Info), OpenError> {
    load_within(path, log, &Budget::unlimited())
}

/// Like [`load`], within a memory budget.
pub(crate) fn load_within(
    path: &Path,
    log: &ShardLog,
    budget: &Budget<'_>,
) -> Result<(About, Info), OpenError> {
    let opened = Opened::open(path)?;
    let mut blocks = Blocks::new(path, &opened);
    let (mut shards, mut entries, mut data_bytes) = (0, 0, 0);
    log.begin_load(opened.version);
    while !blocks.at_end() {
        let shard = Shard::read(&mut blocks, &opened, budget, log.memory_bytes())?;
        if shard.entries.is_empty() {
            log.install_tombstone(shard.name, shard.lo, shard.lsn);
            continue;
        }
        shards += 1;
        entries += shard.entries.len() as u64;
        data_bytes += shard.data_bytes;
        log.install(shard.name, shard.lo, shard.lsn, shard.entries);
    }
    let info = &opened.info;
    if blocks.chain != opened.chain {
        return Err(flawed(
            path,
            opened.trailer,
            CheckpointFlaw::Content("the trailer does not match the last block"),
        ));
    }
    if (shards, entries, data_bytes) != (info.shards, info.entries, info.data_bytes) {
        return Err(flawed(
            path,
            opened.trailer,
            CheckpointFlaw::Content("the trailer's counts do not match the contents"),
        ));
    }
    Ok((opened.about, opened.info))
}

/// Verifies all checksums of a checkpoint without loading it, and returns its metadata.
pub fn verify(path: &Path) -> Result<(About, Info), OpenError> {
    let opened = Opened::open(path)?;
    let mut blocks = Blocks::new(path, &opened);
    while blocks.at < blocks.end {
        blocks.from = blocks.to;
        blocks.read_block()?;
    }
    Ok((opened.about, opened.info))
}

/// A shard as it is in the file. Without entries it is a tombstone, and `lo` is its head.
struct Shard {
    name: ShardName,
    lo: Seqno,
    lsn: Lsn,
    entries: VecDeque<Bytes>,
    data_bytes: u64,
}

impl Shard {
    fn read(
        blocks: &mut Blocks<'_>,
        opened: &Opened,
        budget: &Budget<'_>,
        used: u64,
    ) -> Result<Shard, OpenError> {
        budget.check(used, blocks.path)?;
        let header = Shard::read_header(blocks)?;
        let name = ShardName::from_bytes(blocks.take(usize::from(header.name_bytes))?);
        let name = name.map_err(|_| blocks.malformed("invalid shard name"))?;
        let head = Seqno::new(header.head).map_err(|_| blocks.malformed("invalid shard head"))?;
        if !header.lsn.is_possible() {
            return Err(blocks.malformed("invalid shard LSN"));
        }
        if header.lsn > opened.info.whole {
            return Err(blocks.malformed("a shard's LSN is past the consistency point"));
        }
        let mut shard = Shard {
            name,
            lo: Seqno::ZERO,
            lsn: header.lsn,
            entries: VecDeque::with_capacity(header.entries as usize),
            data_bytes: 0,
        };
        if header.entries == 0 && header.first == header.head && opened.version >= 2 {
            return Ok(Shard { lo: head, ..shard });
        }
        let mut run = header;
        // Where a run begins at the earliest: where the one before it ended.
        let (mut earliest, mut loaded) = (0, 0);
        loop {
            if run.entries == 0 {
                return Err(blocks.malformed("invalid run header"));
            }
            let first = Seqno::new(run.first).ok().filter(|first| first.get() >= earliest && *first <= head);
            let first = first.ok_or_else(|| blocks.malformed("invalid first seqno in a run"))?;
            if u64::from(run.entries) > head.get() - first.get() + 1 {
                return Err(blocks.malformed("a run extends past its shard's head"));
            }
            if run.first > earliest || shard.entries.is_empty() {
                shard.entries.clear();
                (shard.lo, shard.data_bytes, loaded) = (first, 0, 0);
            }
            for seqno in run.first..run.first + u64::from(run.entries) {
                let data = blocks.entry()?;
                shard.data_bytes += data.len() as u64;
                let data = if budget.needs(&shard.name, seqno) { data } else { Bytes::new() };
                loaded += entries_memory(1, data.len() as u64);
                budget.check(used + loaded, blocks.path)?;
                shard.entries.push_back(data);
            }
            earliest = run.first + u64::from(run.entries);
            if earliest > head.get() {
                return Ok(shard);
            }
            run = Shard::read_header(blocks)?;
            if (run.lsn, run.head, run.name_bytes) != (header.lsn, header.head, 0) {
                return Err(blocks.malformed("a run does not continue its shard"));
            }
        }
    }

    fn read_header(blocks: &mut Blocks<'_>) -> Result<RunHeader, OpenError> {
        let bytes = blocks.take(RUN_HEADER_BYTES)?.first_chunk().expect("take returns the requested length");
        RunHeader::decode(bytes)
            .filter(|run| run.entries <= RUN_ENTRIES_MAX)
            .filter(|run| usize::from(run.name_bytes) <= SHARD_NAME_BYTES_MAX)
            .ok_or_else(|| blocks.malformed("invalid run header"))
    }
}

/// The blocks of a file, one in memory at a time, verified.
struct Blocks<'a> {
    path: &'a Path,
    file: &'a std::fs::File,
    /// Where the next block begins.
    at: u64,
    /// Where they end.
    end: u64,
    /// Where what the system was asked to read ends.
    ahead: u64,
    /// What ends the block in memory.
    chain: u64,
    /// Bytes that were not taken yet: `buffer[from..to]`. They end with the block in memory.
    buffer: Vec<u8>,
    from: usize,
    to: usize,
}

impl<'a> Blocks<'a> {
    fn new(path: &'a Path, opened: &'a Opened) -> Blocks<'a> {
        Blocks {
            path,
            file: &opened.file,
            at: opened.blocks,
            end: opened.trailer,
            ahead: opened.blocks,
            chain: opened.header_checksum,
            buffer: vec![0; PART_BYTES_MAX + BLOCK_BYTES],
            from: 0,
            to: 0,
        }
    }

    fn at_end(&self) -> bool {
        self.from == self.to && self.at == self.end
    }

    /// The next bytes, at most [`PART_BYTES_MAX`].
    fn take(&mut self, bytes: usize) -> Result<&[u8], OpenError> {
        while self.to - self.from < bytes {
            self.read_block()?;
        }
        let taken = self.from;
        self.from += bytes;
        Ok(&self.buffer[taken..self.from])
    }

    /// The next entry's data: an allocation of its own.
    fn entry(&mut self) -> Result<Bytes, OpenError> {
        let bytes = half(self.take(size_of::<u32>())?, 0) as usize;
        let left = self.end - self.at + (self.to - self.from) as u64;
        if bytes as u64 > left {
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
            self.read_block()?;
        }
    }

    /// Reads and verifies the next block. What was not taken is kept in front of it.
    fn read_block(&mut self) -> Result<(), OpenError> {
        let bytes = (self.end - self.at).min(BLOCK_BYTES as u64) as usize;
        if bytes <= CHECKSUM_BYTES {
            return Err(self.malformed("the data ends within a shard"));
        }
        self.read_ahead();
        self.buffer.copy_within(self.from..self.to, 0);
        self.to -= self.from;
        self.from = 0;
        let block = &mut self.buffer[self.to..self.to + bytes];
        self.file.read_exact_at(block, self.at).map_err(FileError::of("read", self.path))?;
        let (content, checksum) = block.split_at(bytes - CHECKSUM_BYTES);
        let chain = xxh3_64_with_seed(content, self.chain);
        if chain != word(checksum, 0) {
            return Err(flawed(self.path, self.at, CheckpointFlaw::Checksum));
        }
        self.chain = chain;
        self.to += content.len();
        self.at += bytes as u64;
        Ok(())
    }

    /// Has the system begin to read what comes soon, so that disk and processor work at the same time.
    fn read_ahead(&mut self) {
        let until = self.end.min(self.at + AHEAD_BYTES);
        if let Some(bytes) = NonZeroU64::new(until - self.ahead) {
            // An error is none: the bytes are read when they are needed.
            let _ = rustix::fs::fadvise(self.file, self.ahead, Some(bytes), Advice::WillNeed);
            self.ahead = until;
        }
    }

    /// The checksums hold, and yet this is none of what can be at this place.
    fn malformed(&self, what: &'static str) -> OpenError {
        let offset = self.at - ((self.to - self.from) + CHECKSUM_BYTES) as u64;
        flawed(self.path, offset, CheckpointFlaw::Content(what))
    }
}
