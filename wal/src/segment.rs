//! Segment files: fixed-size ranges of the log's LSN space.
//!
//! The file `<first LSN, 20 digits>.wal` holds a 4,096-byte header and then the bytes of LSNs
//! `[first, first + segment bytes)`, where `first` is a multiple of the segment size. Records may span
//! segments. Every epoch starts on a segment boundary. The header is little-endian:
//!
//! | byte | size | field |
//! | --- | --- | --- |
//! | 0 | 8 | magic: `HEADWAL` and a zero |
//! | 8 | 4 | format version: 1 |
//! | 12 | 4 | bytes of the cluster's name, 1 to 64 |
//! | 16 | 16 | cluster id |
//! | 32 | 8 | first LSN |
//! | 40 | 8 | segment bytes |
//! | 48 | 8 | ring bytes of the RW that created it |
//! | 56 | 8 | epoch in which it was created |
//! | 64 | 64 | cluster's name, then zeros |
//! | 128 | 3,960 | zeros |
//! | 4,088 | 8 | XXH3-64 of the bytes before it |
//!
//! A file gets its name only once its header, its reserved space and, in an epoch's first segment, the
//! epoch-start record are durable. A short segment or an invalid header is therefore corruption, never the
//! result of a crash.
//!
//! Files are preallocated: that detects a full disk before a record is accepted, and a growing file flushes
//! more slowly. They are never reused, because old data would have to be distinguished from corruption.

mod writer;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use headwater_protocol::limits::{CLUSTER_NAME_BYTES_MAX, SEGMENT_BYTES};
use headwater_protocol::{Epoch, Lsn};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::durable::{flush_all, flush_data};
use crate::error::{FileError, OpenError};
use crate::record::WORD_BYTES;
use crate::{cow, dir_watch, sentinel};
pub(crate) use writer::SegmentWriter;

const MAGIC: [u8; 8] = *b"HEADWAL\0";
const VERSION: u32 = 1;

const VERSION_AT: usize = MAGIC.len();
const NAME_BYTES_AT: usize = VERSION_AT + size_of::<u32>();
const CLUSTER_ID_AT: usize = NAME_BYTES_AT + size_of::<u32>();
const FIRST_AT: usize = CLUSTER_ID_AT + 16;
const SEGMENT_BYTES_AT: usize = FIRST_AT + WORD_BYTES;
const RING_BYTES_AT: usize = SEGMENT_BYTES_AT + WORD_BYTES;
const EPOCH_AT: usize = RING_BYTES_AT + WORD_BYTES;
const NAME_AT: usize = EPOCH_AT + WORD_BYTES;
const ZEROS_AT: usize = NAME_AT + CLUSTER_NAME_BYTES_MAX;
/// Bytes of a segment file before its first log byte.
pub(crate) const BLOCK_BYTES: usize = 4096;
const CHECKSUM_AT: usize = BLOCK_BYTES - WORD_BYTES;
const _: () = assert!(ZEROS_AT == 128 && CHECKSUM_AT == 4088);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    pub(crate) cluster: String,
    pub(crate) cluster_id: Uuid,
    pub(crate) first: Lsn,
    pub(crate) segment_bytes: u64,
    pub(crate) ring_bytes: u64,
    pub(crate) epoch: Epoch,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        let mut put = |at: usize, bytes: &[u8]| block[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &MAGIC);
        put(VERSION_AT, &VERSION.to_le_bytes());
        put(NAME_BYTES_AT, &(self.cluster.len() as u32).to_le_bytes());
        put(CLUSTER_ID_AT, self.cluster_id.as_bytes());
        put(FIRST_AT, &self.first.get().to_le_bytes());
        put(SEGMENT_BYTES_AT, &self.segment_bytes.to_le_bytes());
        put(RING_BYTES_AT, &self.ring_bytes.to_le_bytes());
        put(EPOCH_AT, &self.epoch.get().to_le_bytes());
        put(NAME_AT, self.cluster.as_bytes());
        let checksum = xxh3_64(&block[..CHECKSUM_AT]);
        block[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
        block
    }

    /// Checks the version before the checksum, which a later version may store elsewhere.
    pub(crate) fn decode(block: &[u8; BLOCK_BYTES], file: &Path) -> Result<SegmentHeader, OpenError> {
        let bad = |what| OpenError::Header { file: file.to_owned(), what };
        let word = |at| u64::from_le_bytes(array(block, at));
        let half = |at| u32::from_le_bytes(array(block, at));
        if array(block, 0) != MAGIC {
            return Err(bad("not a Headwater segment file"));
        }
        // If the checksum holds with this version in place, only the version field is corrupt.
        let mut as_known = *block;
        as_known[VERSION_AT..NAME_BYTES_AT].copy_from_slice(&VERSION.to_le_bytes());
        let checksum_holds = xxh3_64(&as_known[..CHECKSUM_AT]) == word(CHECKSUM_AT);
        match half(VERSION_AT) {
            VERSION if checksum_holds => {}
            found if found > VERSION && !checksum_holds => {
                return Err(OpenError::Version { file: file.to_owned(), found, known: VERSION });
            }
            _ => return Err(bad("checksum mismatch")),
        }
        let name = block[NAME_AT..ZEROS_AT].get(..half(NAME_BYTES_AT) as usize).unwrap_or_default();
        let cluster = std::str::from_utf8(name).unwrap_or_default().to_owned();
        let header = SegmentHeader {
            cluster,
            cluster_id: Uuid::from_bytes(array(block, CLUSTER_ID_AT)),
            first: Lsn::new(word(FIRST_AT)),
            segment_bytes: word(SEGMENT_BYTES_AT),
            ring_bytes: word(RING_BYTES_AT),
            epoch: Epoch::new(word(EPOCH_AT)),
        };
        if header.cluster.is_empty() {
            return Err(bad("invalid cluster name"));
        }
        if !valid_segment_bytes(header.segment_bytes)
            || !header.first.get().is_multiple_of(header.segment_bytes)
            || !header.first.is_possible()
        {
            return Err(bad("invalid segment size or first LSN"));
        }
        Ok(header)
    }
}

pub(crate) fn valid_segment_bytes(bytes: u64) -> bool {
    bytes.is_power_of_two() && SEGMENT_BYTES.contains(&bytes)
}

fn array<const N: usize>(block: &[u8; BLOCK_BYTES], at: usize) -> [u8; N] {
    block[at..].first_chunk().copied().expect("every field lies inside the block")
}

/// Maps LSNs to segment files and offsets.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) dir: PathBuf,
    pub(crate) segment_bytes: u64,
}

/// A segment file found in a log's directory.
#[derive(Clone, Debug)]
pub(crate) struct SegmentFile {
    pub(crate) path: PathBuf,
    pub(crate) header: SegmentHeader,
    /// The file's size, including its header.
    pub(crate) file_bytes: u64,
}

impl SegmentFile {
    /// The end of the LSN space that the file holds.
    pub(crate) fn end(&self) -> Lsn {
        self.header.first.advance(self.file_bytes - BLOCK_BYTES as u64)
    }
}

/// All segment files of a directory by first LSN, their headers verified.
pub(crate) fn list(dir: &Path) -> Result<Vec<SegmentFile>, OpenError> {
    let mut segments = Vec::new();
    for path in files_with(dir, &[SEGMENT_EXTENSION])? {
        let file = File::open(&path).map_err(FileError::of("open", &path))?;
        let file_bytes = file.metadata().map_err(FileError::of("inspect", &path))?.len();
        let mut block = [0; BLOCK_BYTES];
        if file_bytes < BLOCK_BYTES as u64 {
            return Err(OpenError::Header { file: path, what: "the file is shorter than a header" });
        }
        file.read_exact_at(&mut block, 0).map_err(FileError::of("read", &path))?;
        let header = SegmentHeader::decode(&block, &path)?;
        if path.file_name().is_none_or(|name| name != file_name(header.first).as_str()) {
            return Err(OpenError::Header { file: path, what: "its first LSN does not match the file name" });
        }
        segments.push(SegmentFile { path, header, file_bytes });
    }
    segments.sort_by_key(|segment| segment.header.first);
    Ok(segments)
}

fn file_name(first: Lsn) -> String {
    format!("{:020}.{SEGMENT_EXTENSION}", first.get())
}

impl Layout {
    /// First LSN of the segment that holds the byte at `lsn`.
    pub(crate) fn first(&self, lsn: Lsn) -> Lsn {
        Lsn::new(lsn.get() - lsn.get() % self.segment_bytes)
    }

    /// The first segment boundary at or after `lsn`.
    pub(crate) fn boundary(&self, lsn: Lsn) -> Lsn {
        self.first(lsn.advance(self.segment_bytes - 1))
    }

    /// The file that holds the byte at `lsn`.
    pub(crate) fn path(&self, lsn: Lsn) -> PathBuf {
        self.dir.join(file_name(self.first(lsn)))
    }

    /// The file offset of the byte at `lsn`.
    pub(crate) fn offset(&self, lsn: Lsn) -> u64 {
        BLOCK_BYTES as u64 + lsn.get() % self.segment_bytes
    }

    /// The size of a segment file that has not been truncated.
    pub(crate) fn file_bytes(&self) -> u64 {
        BLOCK_BYTES as u64 + self.segment_bytes
    }

    /// Words from `lsn` on that lie in the same segment, at most `words`.
    fn words_until_boundary(&self, lsn: Lsn, words: usize) -> usize {
        let bytes = self.first(lsn).advance(self.segment_bytes).since(lsn);
        words.min(bytes as usize / WORD_BYTES)
    }

    /// Reads the words from `from` on, which must be in segment files.
    pub(crate) fn read(&self, mut from: Lsn, mut out: &mut [u64]) -> Result<(), FileError> {
        while !out.is_empty() {
            let (part, rest) = out.split_at_mut(self.words_until_boundary(from, out.len()));
            let path = self.path(from);
            let file = File::open(&path).map_err(FileError::of("open", &path))?;
            file.read_exact_at(bytemuck::cast_slice_mut(part), self.offset(from))
                .map_err(FileError::of("read", &path))?;
            from = from.advance(size_of_val(part) as u64);
            out = rest;
        }
        Ok(())
    }

    /// Writes the log bytes `at..end` again, and flushes them.
    pub(crate) fn rewrite(&self, mut at: Lsn, end: Lsn) -> Result<(), FileError> {
        let mut buffer = vec![0; end.since(at).min(1 << 20) as usize];
        while at < end {
            let (path, until) = (self.path(at), end.min(self.first(at).advance(self.segment_bytes)));
            let file = File::options().read(true).write(true).open(&path);
            let file = file.map_err(FileError::of("open", &path))?;
            while at < until {
                let length = buffer.len().min(until.since(at) as usize);
                let bytes = &mut buffer[..length];
                file.read_exact_at(bytes, self.offset(at)).map_err(FileError::of("read", &path))?;
                file.write_all_at(bytes, self.offset(at)).map_err(FileError::of("write", &path))?;
                at = at.advance(length as u64);
            }
            flush_data(&file).map_err(FileError::of("flush", &path))?;
        }
        Ok(())
    }

    /// Durably creates a segment with `records` followed by padding. An error leaves no file, unless only the final flush
    /// of the directory failed.
    pub(crate) fn create(&self, header: &SegmentHeader, records: &[u64]) -> Result<(), FileError> {
        self.create_with(header, records, |temp| allocate(temp, self.file_bytes()))
    }

    /// Like [`Layout::create`], but needs no free space: it consumes `spare`, a preallocated file of zeros.
    pub(crate) fn create_from(
        &self,
        spare: &Path,
        header: &SegmentHeader,
        records: &[u64],
    ) -> Result<(), FileError> {
        self.create_with(header, records, |temp| {
            fs::rename(spare, temp).map_err(FileError::of("rename a file to", temp))?;
            // A power loss must not return the file to its old name with records in it.
            self.sync_dir()?;
            File::options().write(true).open(temp).map_err(FileError::of("open", temp))
        })
    }

    fn create_with(
        &self,
        header: &SegmentHeader,
        records: &[u64],
        allocate: impl FnOnce(&Path) -> Result<File, FileError>,
    ) -> Result<(), FileError> {
        let path = self.path(header.first);
        let temp = path.with_extension(TEMP_EXTENSION);
        let created = allocate(&temp).and_then(|file| {
            file.write_all_at(&header.encode(), 0).map_err(FileError::of("write", &temp))?;
            file.write_all_at(bytemuck::cast_slice(records), self.offset(header.first))
                .map_err(FileError::of("write", &temp))?;
            // Inside a block, zeros suffice to show the end.
            let end = header.first.advance(size_of_val(records) as u64);
            if end.get().is_multiple_of(BLOCK_BYTES as u64) {
                self.write_sentinel(&file, end).map_err(FileError::of("write", &temp))?;
            }
            flush_all(&file).map_err(FileError::of("flush", &temp))?;
            fs::rename(&temp, &path).map_err(FileError::of("rename a file to", &path))
        });
        if let Err(error) = created {
            // If this fails, the next start removes the file.
            let _ = fs::remove_file(&temp);
            return Err(error);
        }
        self.sync_dir()
    }

    /// Proves that the log ends at `end`, if that is inside `file`.
    pub(crate) fn write_sentinel(&self, file: &File, end: Lsn) -> std::io::Result<()> {
        if end == self.first(end) {
            return Ok(());
        }
        file.write_all_at(&sentinel::at(end).to_le_bytes(), self.offset(end))
    }

    /// The end of the LSN space that the segment files hold; LSN 0 if there are none.
    pub(crate) fn files_end(&self) -> Result<Lsn, FileError> {
        let last = self.firsts()?.into_iter().max();
        Ok(last.map_or(Lsn::ZERO, |first| first.advance(self.segment_bytes)))
    }

    /// The first LSN that a segment file holds; LSN 0 if there are none.
    pub(crate) fn oldest(&self) -> Result<Lsn, FileError> {
        Ok(self.firsts()?.into_iter().min().unwrap_or_default())
    }

    /// The first LSN of every segment file, in no order.
    pub(crate) fn firsts(&self) -> Result<Vec<Lsn>, FileError> {
        let files = files_with(&self.dir, &[SEGMENT_EXTENSION])?;
        Ok(files.iter().filter_map(|path| path.file_stem()?.to_str()?.parse().ok()).map(Lsn::new).collect())
    }

    /// Deletes the segments that end at or before `lsn`, oldest first so that no gap appears. Returns their number.
    pub(crate) fn remove_before(&self, lsn: Lsn) -> Result<usize, FileError> {
        let is_before = |first: &Lsn| first.advance(self.segment_bytes) <= lsn;
        let mut before: Vec<_> = self.firsts()?.into_iter().filter(is_before).collect();
        before.sort();
        before.iter().try_for_each(|first| remove_if_exists(&self.path(*first)))?;
        Ok(before.len())
    }

    /// Durably truncates the segment that contains `end` to that LSN, if it exists and is longer.
    pub(crate) fn truncate_segment(&self, end: Lsn) -> Result<(), FileError> {
        // An epoch that ends with a segment leaves nothing to cut.
        if end == self.first(end) {
            return Ok(());
        }
        let (path, needed) = (self.path(end), self.offset(end));
        let cut = || match File::options().write(true).open(&path) {
            Ok(file) if file.metadata()?.len() > needed => {
                file.set_len(needed).and_then(|()| flush_all(&file))
            }
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        cut().map_err(FileError::of("truncate", &path))
    }

    /// Frees the blocks after `end` in its segment, without changing the file's length.
    pub(crate) fn free_after(&self, end: Lsn) -> Result<(), FileError> {
        let (path, from) = (self.path(end), self.offset(end));
        let free = || -> std::io::Result<()> {
            let file = File::options().write(true).open(&path)?;
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(&file, flags, from, self.file_bytes() - from)?)
        };
        free().map_err(FileError::of("free the end of", &path))
    }

    pub(crate) fn sync_dir(&self) -> Result<(), FileError> {
        sync_dir(&self.dir)
    }
}

/// Removes the temporary files that interrupted writes have left.
pub(crate) fn remove_temp_files(dir: &Path) -> Result<(), FileError> {
    let mut files = files_with(dir, &[TEMP_EXTENSION])?;
    files.retain(|path| !path.ends_with(STATE_COPY));
    files.iter().try_for_each(|path| fs::remove_file(path).map_err(FileError::of("remove", path)))
}

/// The entries of `dir` that have one of these extensions, sorted.
pub(crate) fn files_with(dir: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>, FileError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(FileError::of("list", dir))? {
        let path = entry.map_err(FileError::of("list", dir))?.path();
        if path.extension().is_some_and(|extension| extensions.iter().any(|listed| extension == *listed)) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Creates a file of `bytes` zeros that can be overwritten on a full disk.
pub(crate) fn allocate(path: &Path, bytes: u64) -> Result<File, FileError> {
    let file = File::create(path).map_err(FileError::of("create", path))?;
    match cow::disable(&file).map_err(FileError::of("set NOCOW on", path)) {
        Err(error) if !error.is_out_of_resources() => {
            tracing::warn!(%error, "segment is copy-on-write; a full disk can stop this node")
        }
        result => result?,
    }
    reserve(&file, bytes).map_err(FileError::of("reserve space for", path))?;
    Ok(file)
}

pub(crate) fn remove_if_exists(path: &Path) -> Result<(), FileError> {
    match dir_watch::remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(FileError::of("remove", path)(error)),
        _ => Ok(()),
    }
}

/// Extension of a file until it is complete.
pub(crate) const TEMP_EXTENSION: &str = "creating";
/// The copy of the small files in log formats 1 to 3 (`data_dir/migrate.rs`). Despite its extension, it is not temporary.
pub(crate) const STATE_COPY: &str = "state.creating";
pub(crate) const SEGMENT_EXTENSION: &str = "wal";

/// Makes a directory's names durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), FileError> {
    let opened = File::open(dir).map_err(FileError::of("open", dir))?;
    flush_all(&opened).map_err(FileError::of("flush", dir))
}

/// Allocates the file's first `bytes`, so that writing them later needs no free space (W5).
pub(crate) fn reserve(file: &File, bytes: u64) -> std::io::Result<()> {
    match rustix::io::retry_on_intr(|| rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
            let zeros = vec![0; 1 << 16];
            let mut at = file.metadata()?.len();
            while at < bytes {
                let part = zeros.len().min((bytes - at) as usize);
                file.write_all_at(&zeros[..part], at)?;
                at += part as u64;
            }
            Ok(())
        }
        // XFS needs free space even if the whole range is allocated already.
        Err(Errno::NOSPC | Errno::DQUOT) if is_allocated(&file.metadata()?, bytes) => Ok(()),
        other => other.map_err(Into::into),
    }
}

fn is_allocated(file: &fs::Metadata, bytes: u64) -> bool {
    file.len() >= bytes && file.blocks() * 512 >= bytes
}
