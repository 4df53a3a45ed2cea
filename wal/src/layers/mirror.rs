//! Keeps the downloaded parts of an offloaded layer on the disk, while a retention limit passes through it.
//!
//! Each pass of retention reads the next entries of every shard, and so does the survey after it. Both thus touch most of
//! the layer every few seconds.

use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use headwater_layer::ReadAt;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::Layer;
use super::remote::Object;
use super::scratch::{Scratch, ScratchFile};

const MIRRORS_MAX: usize = 4;
/// Longer than the longest pause between two passes or surveys.
const LIFETIME: Duration = Duration::from_mins(15);
const BLOCK_BYTES: usize = 16 << 10;
/// A reader downloads as many blocks ahead as it has downloaded in a row, up to this number.
const AHEAD_BLOCKS_MAX: usize = 128;

/// A sparse copy of a layer.
pub(super) struct Mirror {
    copy: ScratchFile,
    size: u64,
    /// The checksum of each stored block, so that a fault of this disk is not taken for one of the archive.
    blocks: Box<[AtomicU64]>,
}

const NOT_STORED: u64 = 0;

impl Mirror {
    pub(super) fn find(scratch: &Scratch, layer: &Layer) -> Option<Arc<Mirror>> {
        scratch.mirrors.renew(layer, LIFETIME, |_| true)
    }

    fn create(scratch: &Scratch, layer: &Arc<Layer>, size: u64) -> Option<Arc<Mirror>> {
        let copy = scratch.create(scratch.mirrors.has_room(LIFETIME, MIRRORS_MAX), size)?;
        let blocks = (0..size.div_ceil(BLOCK_BYTES as u64)).map(|_| NOT_STORED.into()).collect();
        Some(scratch.mirrors.add(layer, Mirror { copy, size, blocks }, LIFETIME, MIRRORS_MAX))
    }

    fn range_of(&self, blocks: Range<usize>) -> Range<u64> {
        (blocks.start * BLOCK_BYTES) as u64..self.size.min((blocks.end * BLOCK_BYTES) as u64)
    }

    fn lacks(&self, block: usize) -> bool {
        self.blocks.get(block).is_some_and(|checksum| checksum.load(Relaxed) == NOT_STORED)
    }

    fn load(&self, block: usize) -> Option<Bytes> {
        let checksum = Some(self.blocks[block].load(Relaxed)).filter(|checksum| *checksum != NOT_STORED)?;
        self.copy
            .file
            .read_range(self.range_of(block..block + 1))
            .ok()
            .filter(|bytes| xxh3_64(bytes) == checksum)
    }

    fn store(&self, first: usize, bytes: &[u8]) -> io::Result<()> {
        self.copy.file.write_all_at(bytes, (first * BLOCK_BYTES) as u64)?;
        for (checksum, block) in self.blocks[first..].iter().zip(bytes.chunks(BLOCK_BYTES)) {
            checksum.store(xxh3_64(block), Relaxed);
        }
        Ok(())
    }
}

/// One reader's view of an offloaded layer, through its mirror if there is room for one.
pub(super) struct Mirrored {
    object: Object,
    layer: Arc<Layer>,
    scratch: Arc<Scratch>,
    /// Set by the first read. Most readers need only the stub.
    mirror: OnceLock<Option<Arc<Mirror>>>,
    /// The blocks of the latest downloads without a gap.
    streak: Mutex<Range<usize>>,
}

impl Mirrored {
    pub(super) fn new(object: Object, layer: &Arc<Layer>, scratch: &Arc<Scratch>) -> Mirrored {
        let (mirror, streak) = Default::default();
        Mirrored { object, layer: layer.clone(), scratch: scratch.clone(), mirror, streak }
    }

    /// Downloads and stores the first of `blocks`, and the missing ones that follow it.
    fn download(&self, mirror: &Mirror, blocks: Range<usize>) -> io::Result<Bytes> {
        let mut streak = self.streak.lock();
        if streak.end != blocks.start {
            *streak = blocks.start..blocks.start;
        }
        let wanted = blocks.len().max(streak.len()).min(AHEAD_BLOCKS_MAX);
        let count = 1 + (1..wanted).take_while(|next| mirror.lacks(blocks.start + next)).count();
        let bytes = self.object.request(mirror.range_of(blocks.start..blocks.start + count))?()?;
        streak.end += count;
        if let Err(error) = mirror.store(blocks.start, &bytes) {
            self.scratch.fail(&error);
        }
        Ok(bytes)
    }
}

impl ReadAt for Mirrored {
    fn size(&self) -> io::Result<u64> {
        self.object.size()
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let (size, Mirrored { scratch, layer, .. }) = (self.size()?, self);
        let mirror = self
            .mirror
            .get_or_init(|| Mirror::find(scratch, layer).or_else(|| Mirror::create(scratch, layer, size)));
        let Some(mirror) = mirror.as_ref().filter(|mirror| range.end <= mirror.size && !scratch.has_failed())
        else {
            return self.object.read_range(range);
        };
        let (mut at, end) = (range.start as usize, range.end as usize);
        let mut bytes = Vec::with_capacity(end - at);
        while at < end {
            let blocks = at / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);
            let part = mirror.load(blocks.start).map_or_else(|| self.download(mirror, blocks), Ok)?;
            let part = &part[at % BLOCK_BYTES..];
            bytes.extend_from_slice(&part[..part.len().min(end - at)]);
            at += part.len();
        }
        Ok(bytes.into())
    }
}
