//! Log recovery: verifies every record, and distinguishes a torn tail from corruption.
//!
//! A crash can leave any subset of the unflushed sectors on disk. Where the newest epoch's records stop
//! verifying, the log is therefore *torn* and ends, unless there is proof that those bytes were durable. It
//! is then *corrupt*, and continuing would lose acknowledged writes. These count as proof:
//!
//! - A later epoch, whose start records where the recovered log ended.
//! - A later record of the same epoch whose commit LSN is past that position. This holds only on the RW's
//!   disk; an RO's copy uses its marker file instead (`marker.rs`).
//! - A missing or short segment file, because a file is named only once it is complete (see `segment.rs`).
//!   [`LogFiles::may_end_short`] is the one exception.
//!
//! Corruption in the last batch before a crash has no such proof. It is truncated like a torn tail, so both can leave
//! the log in doubt (`recover/end.rs`). A graceful shutdown covers that batch with a close record, unless writes were still
//! waiting for ROs.

mod end;
mod verified;

use std::path::{Path, PathBuf};

use headwater_protocol::{EpochStart, History, LastRecord, Lsn};
use uuid::Uuid;

use crate::checkpoint::{self, Metadata};
use crate::cursor::Cursor;
use crate::error::{Corruption, FileError, Flaw, OpenError};
use crate::identity::LogIdentity;
use crate::node_file::read_node_id;
use crate::record::{
    BODY_BYTES_MAX, EPOCH_START_BYTES, HEADER_BYTES, HEADER_WORDS, Header, Kind, Record, RecordInfo,
    WORD_BYTES, body_words, record_bytes, without_receipt,
};
use crate::segment::{self, Layout, SegmentFile, remove_if_exists};
use crate::{marker, sentinel};
pub(crate) use end::Doubt;
use verified::Verified;

/// Words that are read from disk at a time.
const CHUNK_WORDS: usize = (1 << 20) / WORD_BYTES;

/// A summary of a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// Its epochs.
    pub history: History,
    /// Valid records.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The end of the last valid record.
    pub end: Lsn,
    /// The chained checksum there.
    pub chain: u64,
    /// The commit LSN in the last record: the log was durable at least up to here.
    pub flushed: Lsn,
    /// Any bytes after the last valid record. The next start truncates them.
    pub torn: Option<Torn>,
    /// Whether the log was closed gracefully, which proves that its end is complete.
    pub closed: bool,
}

/// A torn tail: bytes after the last valid record that were never durable as far as the log shows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Torn {
    /// The segment file in which it begins.
    pub file: PathBuf,
    /// The byte offset in that file.
    pub offset: u64,
    /// The same position as an LSN.
    pub lsn: Lsn,
    /// The length up to the last byte that is not padding.
    pub bytes: u64,
    /// Why its first bytes are not a valid record.
    pub what: Flaw,
}

/// Verifies a log, and calls `visit` with each record, its file and its offset. It is read-only and takes no
/// lock, so in a log that is in use a half-written record may appear as a torn tail.
///
/// Fails as [`DataDir::recover_log`](crate::DataDir::recover_log) would. On corruption, it first visits the
/// preceding records.
pub fn check_log(
    dir: &Path,
    mut visit: impl FnMut(&Path, u64, &RecordInfo, &Record),
) -> Result<Report, OpenError> {
    walk_all(dir, &mut |file, offset, info, record| {
        visit(file, offset, &info, &record);
        Ok(())
    })
}

pub(crate) fn walk_all(
    dir: &Path,
    visit: &mut impl FnMut(&Path, u64, RecordInfo, Record) -> Result<(), OpenError>,
) -> Result<Report, OpenError> {
    let is_from_zero = segment::list(dir)?.first().is_some_and(|file| file.header.first == Lsn::ZERO);
    // Check as much log as possible: from LSN 0 if that segment exists, or else from the oldest checkpoint.
    let oldest = checkpoint::list(dir)?.into_iter().next_back().filter(|_| !is_from_zero);
    let origin =
        oldest.map(|(_, path)| checkpoint::inspect(&path)).transpose()?.map(|(metadata, _)| metadata);
    let log = LogFiles::read(dir, origin.as_ref())?.ok_or_else(|| OpenError::NoLog(dir.to_owned()))?;
    log.walk(&mut |info, record| {
        let (info, record) = without_receipt((info, record));
        visit(&log.layout.path(info.start), log.layout.offset(info.start), info, record)
    })
}

/// One epoch's segment files, by first LSN.
///
/// - They are contiguous from the epoch's start, or the origin, to its end. Those of the newest epoch have their full
///   length, unless [`LogFiles::may_end_short`].
struct EpochFiles {
    start: EpochStart,
    files: Vec<SegmentFile>,
}

impl EpochFiles {
    /// The end of the LSN space that its files hold.
    fn end(&self) -> Lsn {
        self.files[self.files.len() - 1].end()
    }
}

/// A log's segment files. Only their headers, lengths and epoch-start records are verified.
///
/// - The log begins at `origin`: LSN 0, or a checkpoint's start. Segments that end before it are ignored.
/// - Without any segment file it ends at its origin, too.
pub(crate) struct LogFiles {
    pub(crate) layout: Layout,
    pub(crate) cluster: String,
    pub(crate) cluster_id: Uuid,
    pub(crate) history: History,
    pub(crate) origin: LastRecord,
    /// The directory's node id, if it can be read.
    node: Option<Uuid>,
    /// The LSN in `log.copied`, before which this RO's log is durable. The file exists from when the node follows an RW
    /// until it starts its own epoch.
    copied: Option<Lsn>,
    ring_bytes: u64,
    epochs: Vec<EpochFiles>,
}

impl LogFiles {
    /// Returns `None` if `dir` has no segments and there is no origin.
    pub(crate) fn read(dir: &Path, origin: Option<&Metadata>) -> Result<Option<LogFiles>, OpenError> {
        let mut files = segment::list(dir)?;
        let from = origin.map_or(Lsn::ZERO, |origin| origin.from.lsn);
        files.retain(|file| file.header.first.advance(file.header.segment_bytes) > from);
        let header = files.first().map(|file| file.header.clone());
        let (node, copied) = (read_node_id(dir).ok().flatten(), marker::read(dir));
        let mut log = match (origin, &header) {
            (Some(origin), _) => LogFiles {
                layout: Layout { dir: dir.to_owned(), segment_bytes: origin.segment_bytes },
                cluster: origin.cluster.clone(),
                cluster_id: origin.cluster_id,
                history: origin.history.clone(),
                origin: origin.from,
                node,
                copied,
                ring_bytes: 0,
                epochs: Vec::new(),
            },
            (None, Some(header)) => LogFiles {
                layout: Layout { dir: dir.to_owned(), segment_bytes: header.segment_bytes },
                cluster: header.cluster.clone(),
                cluster_id: header.cluster_id,
                history: History::default(),
                origin: LastRecord::default(),
                node,
                copied,
                ring_bytes: 0,
                epochs: Vec::new(),
            },
            (None, None) => return Ok(None),
        };
        for file in &files {
            let same = file.header.cluster_id == log.cluster_id
                && file.header.cluster == log.cluster
                && file.header.segment_bytes == log.layout.segment_bytes;
            if !same {
                return Err(OpenError::Header { file: file.path.clone(), what: "it belongs to another log" });
            }
        }
        for files in files.chunk_by(|a, b| a.header.epoch == b.header.epoch) {
            log.add_epoch(files)?;
        }
        log.check_files()?;
        Ok(Some(log))
    }

    pub(crate) fn identity(&self) -> LogIdentity {
        LogIdentity {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id,
            segment_bytes: self.layout.segment_bytes,
            ring_bytes: self.ring_bytes,
            history: self.history.clone(),
        }
    }

    /// Adds an epoch's files, and verifies its epoch-start record unless the checkpoint's history has the epoch. That
    /// record was durable before its file was named, so any flaw in it is corruption.
    fn add_epoch(&mut self, files: &[SegmentFile]) -> Result<(), OpenError> {
        let SegmentFile { header, path, file_bytes } = &files[0];
        self.ring_bytes = header.ring_bytes;
        if let Some(start) = self.history.0.iter().find(|start| start.epoch == header.epoch) {
            self.epochs.push(EpochFiles { start: *start, files: files.to_vec() });
            return Ok(());
        }
        let corrupt = |what| self.corrupt(header.first, what);
        if self.history.current().is_none() && header.first > Lsn::ZERO {
            return Err(self.corrupt(Lsn::ZERO, Flaw::Missing));
        }
        if *file_bytes < self.layout.offset(header.first) + EPOCH_START_RECORD_BYTES {
            let expected = self.layout.file_bytes();
            return Err(corrupt(Flaw::FileLength { found: *file_bytes, expected }));
        }
        let mut words = [0; EPOCH_START_RECORD_BYTES as usize / WORD_BYTES];
        self.layout.read(header.first, &mut words)?;
        let (head, body) =
            words.split_first_chunk::<HEADER_WORDS>().expect("a record is longer than its header");
        let head = Header::decode(head, header.first, header.epoch).map_err(corrupt)?;
        if head.lsn.since(header.first) != EPOCH_START_RECORD_BYTES {
            // An epoch's first segment is missing: this one begins inside the epoch.
            return Err(corrupt(Flaw::History));
        }
        let Record::EpochStart(start, cluster_id, _) = head.record(body).map_err(corrupt)? else {
            return Err(corrupt(Flaw::History));
        };
        if !head.continues(start.previous_chain) {
            return Err(corrupt(Flaw::Chain));
        }
        if cluster_id != self.cluster_id {
            return Err(OpenError::Header {
                file: path.clone(),
                what: "its epoch-start record belongs to another cluster",
            });
        }
        self.history.0.push(start);
        if start.start != header.first || !self.history.is_valid(self.layout.segment_bytes) {
            return Err(self.corrupt(header.first, Flaw::History));
        }
        self.epochs.push(EpochFiles { start, files: files.to_vec() });
        Ok(())
    }

    /// Checks that no segment from the origin on is missing or has the wrong length.
    fn check_files(&self) -> Result<(), OpenError> {
        let origin = self.layout.first(self.origin.lsn);
        // The first record may lie in a later epoch's first file: an epoch can end where the origin is.
        let first_start = self.layout.first(self.history.next_start(self.origin.lsn));
        for (i, epoch) in self.epochs.iter().enumerate() {
            let end = self.history.end_of_epoch_at(epoch.start.start);
            let first = epoch.files[0].header.first;
            let mut expected = match i {
                0 if first == origin => origin,
                0 => first_start,
                _ => epoch.start.start,
            };
            for file in epoch.files.iter().filter(|file| end.is_none_or(|end| file.header.first < end)) {
                let first = file.header.first;
                if first != expected {
                    return Err(self.corrupt(expected, Flaw::Missing));
                }
                expected = first.advance(self.layout.segment_bytes);
                // The last file of a finished epoch may be truncated to the epoch's end.
                let full_bytes = self.layout.file_bytes();
                let needed = match end {
                    Some(end) if end < expected => self.layout.offset(end),
                    None if self.may_end_short(file) => file.file_bytes.min(full_bytes),
                    _ => full_bytes,
                };
                if file.file_bytes < needed || file.file_bytes > full_bytes {
                    return Err(
                        self.corrupt(first, Flaw::FileLength { found: file.file_bytes, expected: needed })
                    );
                }
            }
            if end.is_some_and(|end| expected < end) {
                return Err(self.corrupt(expected, Flaw::Missing));
            }
        }
        Ok(())
    }

    /// Whether `file` may be short although no later epoch follows.
    ///
    /// Version 0.1.0 deletes an abandoned epoch before it extends the previous epoch's last file again, so a kill
    /// can leave that file short. The node was following an RW then, and the file still holds all that is known to
    /// be durable. [`LogFiles::check_short_end`] verifies that it does not end inside a record.
    fn may_end_short(&self, file: &SegmentFile) -> bool {
        file.end() == self.files_end()
            && file.file_bytes.is_multiple_of(WORD_BYTES as u64)
            && file.end() > file.header.first
            && self.copied.is_some_and(|copied| copied.max(self.origin.lsn) <= file.end())
    }

    /// Reports a torn tail as corruption if the last file is short: the file was then cut inside a record.
    fn check_short_end(&self, torn: Option<&Torn>) -> Result<(), OpenError> {
        let expected = self.layout.file_bytes();
        match self.epochs.last().and_then(|epoch| epoch.files.last()) {
            Some(last) if torn.is_some() && last.file_bytes < expected => {
                Err(self.corrupt(last.header.first, Flaw::FileLength { found: last.file_bytes, expected }))
            }
            _ => Ok(()),
        }
    }

    /// The start of the newest epoch that has a file, or else the origin.
    fn newest_start(&self) -> Lsn {
        self.epochs.last().map_or(self.origin.lsn, |newest| newest.start.start)
    }

    /// The end of the LSN space that the files hold.
    pub(crate) fn files_end(&self) -> Lsn {
        self.epochs.last().map_or(self.origin.lsn, EpochFiles::end)
    }

    /// The end of the LSN space that a record at `start` can occupy.
    fn limit(&self, start: Lsn) -> Lsn {
        self.history.end_of_epoch_at(start).unwrap_or(self.files_end())
    }

    pub(crate) fn corrupt(&self, lsn: Lsn, what: Flaw) -> OpenError {
        let (file, offset) = (self.layout.path(lsn), self.layout.offset(lsn));
        OpenError::Damaged(Box::new(Corruption { file, offset, lsn, what }))
    }

    /// Verifies the records in order, and passes each to `visit`. Stops at its first error.
    pub(crate) fn walk(
        &self,
        visit: &mut dyn FnMut(RecordInfo, Record) -> Result<(), OpenError>,
    ) -> Result<Report, OpenError> {
        let cursor = Cursor::new(self.history.clone(), self.origin.lsn, self.origin.chain);
        Verified::read_ahead(self, cursor.clone(), |verified| self.walk_from(cursor, verified, visit))
    }

    fn walk_from(
        &self,
        mut cursor: Cursor,
        mut verified: Verified,
        visit: &mut dyn FnMut(RecordInfo, Record) -> Result<(), OpenError>,
    ) -> Result<Report, OpenError> {
        let mut window = Window { layout: &self.layout, begin: Lsn::ZERO, words: Vec::new() };
        let (mut records, mut bytes, mut flushed, mut closed) = (0, 0, self.origin.lsn, false);
        let mut read_again = None;
        let torn = loop {
            let start = cursor.next_start();
            let next = match verified.next(&cursor) {
                Some((header, body)) => {
                    let record = header.decode_body(body).and_then(|record| cursor.accept(header, record));
                    record.map(|record| (header.info(), record))
                }
                None => window.next(&mut cursor, self.limit(start))?,
            };
            match next {
                Ok((info, record)) => {
                    records += 1;
                    bytes += info.end.since(info.start);
                    flushed = info.flushed;
                    closed = info.kind == Kind::Close;
                    visit(info, record)?;
                }
                Err(_) if self.epochs.is_empty() => break None,
                Err(flaw) if start <= self.newest_start() => return Err(self.corrupt(start, flaw)),
                Err(flaw) => match self.classify_tail(start, flaw) {
                    // `check_log` can race with a writer, which may have written both this record and the proof of its
                    // durability since the window was read. A second read rules that out.
                    Err(OpenError::Damaged(_)) if read_again != Some(start) => {
                        read_again = Some(start);
                        window.words.clear();
                    }
                    tail => break tail?,
                },
            }
        };
        self.check_short_end(torn.as_ref())?;
        Ok(Report {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id,
            history: self.history.clone(),
            records,
            bytes,
            end: cursor.end(),
            chain: cursor.chain(),
            flushed,
            torn,
            closed,
        })
    }

    /// Classifies the bytes after `end`, where verification failed with `flaw`: corrupt (an error) if they are proven
    /// to have been durable, otherwise a torn tail, or `None` if all are padding.
    fn classify_tail(&self, end: Lsn, flaw: Flaw) -> Result<Option<Torn>, OpenError> {
        let files_end = self.files_end();
        let is_copy = self.is_copy();
        if is_copy && end < self.copied.unwrap_or_default() {
            return Err(self.corrupt(end, flaw));
        }
        let mut last_byte = end;
        let mut words = Vec::new();
        let mut at = end;
        while at < files_end {
            words.resize(CHUNK_WORDS.min(files_end.since(at) as usize / WORD_BYTES), 0);
            self.layout.read(at, &mut words)?;
            // Most chunks are preallocated space and all zero. Skip them with a test that the compiler vectorizes.
            let searched = if words.iter().fold(0, |any, word| any | word) == 0 { &[] } else { &words[..] };
            for (i, word) in searched.iter().enumerate().filter(|(_, word)| **word != 0) {
                let position = at.advance((i * WORD_BYTES) as u64);
                if sentinel::is_padding(*word, position) {
                    continue;
                }
                last_byte = position
                    .advance((word.to_le_bytes().iter().rposition(|b| *b != 0).unwrap_or(0) + 1) as u64);
                if !is_copy
                    && let Some(head) = words[i..].first_chunk()
                    && self.proves_durable(head, position, end)?
                {
                    return Err(self.corrupt(end, flaw));
                }
            }
            // Chunks overlap by one word less than a header, so each header is entirely within one of them.
            let step = if words.len() == CHUNK_WORDS { CHUNK_WORDS - HEADER_WORDS + 1 } else { words.len() };
            at = at.advance((step * WORD_BYTES) as u64);
        }
        let torn = Torn {
            file: self.layout.path(end),
            offset: self.layout.offset(end),
            lsn: end,
            bytes: last_byte.since(end),
            what: flaw,
        };
        Ok((torn.bytes > 0).then_some(torn))
    }

    /// Whether a record with a valid body hash starts at `position`, and has a commit LSN past `end`. Its chained
    /// checksum cannot be checked, because its predecessor may be lost.
    fn proves_durable(&self, head: &[u64; HEADER_WORDS], position: Lsn, end: Lsn) -> Result<bool, FileError> {
        let Some(epoch) = self.history.current().map(|newest| newest.epoch) else { return Ok(false) };
        let Ok(header) = Header::decode(head, position, epoch) else { return Ok(false) };
        if header.committed <= end || header.lsn > self.files_end() {
            return Ok(false);
        }
        let mut body = vec![0; body_words(header.body_bytes)];
        self.layout.read(position.advance(HEADER_BYTES as u64), &mut body)?;
        Ok(header.verify(&body).is_ok())
    }

    /// Whether this node was an RO in the newest epoch. The records' commit LSNs then say nothing about this disk.
    fn is_copy(&self) -> bool {
        // After a quarantine, a node can receive an epoch of its own again.
        let is_received = |epoch: &EpochStart| self.copied > Some(epoch.start);
        self.history.current().is_some_and(|epoch| Some(epoch.node) != self.node || is_received(epoch))
    }

    /// Makes the recovered log durable before it is trusted (W7).
    ///
    /// Bytes that are not known to be flushed are rewritten first. After a failed flush, the kernel may mark
    /// pages clean that never reached the disk, and flushing again would skip them.
    pub(crate) fn make_durable(&self, report: &Report) -> Result<(), FileError> {
        let flushed = self.copied.unwrap_or(if self.is_copy() { Lsn::ZERO } else { report.flushed });
        self.layout.rewrite(flushed.max(self.newest_start()).max(self.origin.lsn), report.end)?;
        self.layout.sync_dir()
    }

    /// Truncates each finished epoch's files to its end. Call it after [`LogFiles::make_durable`]: without a durable
    /// next epoch, which records that end, a short file counts as corrupt.
    pub(crate) fn truncate_finished_epochs(&self) -> Result<(), FileError> {
        for epoch in &self.epochs {
            if let Some(end) = self.history.end_of_epoch_at(epoch.start.start) {
                self.layout.truncate_segment(end)?;
                for file in epoch.files.iter().rev().take_while(|file| file.header.first >= end) {
                    remove_if_exists(&file.path)?;
                }
            }
        }
        Ok(())
    }
}

const EPOCH_START_RECORD_BYTES: u64 = record_bytes(EPOCH_START_BYTES);

/// A read buffer for the log's words from `begin` on.
struct Window<'a> {
    layout: &'a Layout,
    begin: Lsn,
    words: Vec<u64>,
}

impl Window<'_> {
    /// Reads and verifies the next record, which must end by `limit`. The outer error is an I/O error.
    fn next(
        &mut self,
        cursor: &mut Cursor,
        limit: Lsn,
    ) -> Result<Result<(RecordInfo, Record), Flaw>, FileError> {
        let start = cursor.next_start();
        if limit.since(start) < HEADER_BYTES as u64 {
            return Ok(Err(Flaw::PastEnd));
        }
        let words = self.get(start, HEADER_WORDS, limit)?;
        let head = words.first_chunk().expect("get returns the requested length");
        let header = match cursor.header(head) {
            Ok(header) if header.lsn > limit => return Ok(Err(Flaw::PastEnd)),
            Ok(header) => header,
            Err(flaw) => return Ok(Err(flaw)),
        };
        let body = self.get(start.advance(HEADER_BYTES as u64), body_words(header.body_bytes), limit)?;
        Ok(cursor.step(&header, body).map(|record| (header.info(), record)))
    }

    /// Returns `count` words at `from`, which end by `limit`. `count` is a header's size or a verified body length, so
    /// corrupt data cannot cause a huge allocation.
    fn get(&mut self, from: Lsn, count: usize, limit: Lsn) -> Result<&[u64], FileError> {
        debug_assert!(count <= BODY_BYTES_MAX.div_ceil(WORD_BYTES), "{count}");
        let until = self.begin.advance((self.words.len() * WORD_BYTES) as u64);
        if from < self.begin || from.advance((count * WORD_BYTES) as u64) > until {
            self.words.resize(CHUNK_WORDS.min(limit.since(from) as usize / WORD_BYTES).max(count), 0);
            self.layout.read(from, &mut self.words)?;
            self.begin = from;
        }
        let skip = from.since(self.begin) as usize / WORD_BYTES;
        Ok(&self.words[skip..skip + count])
    }
}
