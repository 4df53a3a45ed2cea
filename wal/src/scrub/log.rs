//! Scrubs the checkpoints and the log. A new checkpoint from memory makes the corrupt ones unnecessary.
//!
//! The node writes and deletes these files meanwhile. So only committed and flushed records are read, and a failure counts
//! as corruption only if recovery still needs those bytes afterwards.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};

use headwater_protocol::{LastRecord, Lsn};
use tracing::error;

use crate::checkpoint;
use crate::data_dir::DataDir;
use crate::durable::flush_all;
use crate::error::{FileError, OpenError};
use crate::identity::LogIdentity;
use crate::pace::{Pace, drop_cached};
use crate::reader::LogReader;
use crate::record::WORD_BYTES;
use crate::segment::{self, BLOCK_BYTES, Layout, SegmentHeader};

const READ_BYTES: u64 = 256 << 10;

pub(super) struct LogScrub<'a> {
    dir: &'a DataDir,
    log: &'a dyn Fn() -> Option<(LogIdentity, Lsn)>,
    /// Corruption was found before this LSN. Only a checkpoint that starts here or later is free of it.
    corrupt_end: Lsn,
}

/// The committed and flushed part of the log.
struct Log {
    identity: LogIdentity,
    layout: Layout,
    end: Lsn,
}

/// A record that cannot be read or verified.
struct Failure {
    /// The record before it.
    after: LastRecord,
    why: String,
}

impl<'a> LogScrub<'a> {
    pub(super) fn new(dir: &'a DataDir, log: &'a dyn Fn() -> Option<(LogIdentity, Lsn)>) -> LogScrub<'a> {
        LogScrub { dir, log, corrupt_end: Lsn::ZERO }
    }

    /// Returns true if the node can recover from its files. False means that the call must be repeated, for example
    /// after the checkpoint that it has requested.
    pub(super) fn run(&mut self, pace: &mut Pace<'_>) -> Result<bool, OpenError> {
        let newest = checkpoint::list(self.dir.path())?.first().map_or(Lsn::ZERO, |(from, _)| *from);
        if newest < self.corrupt_end || self.log().is_none() || !self.verify_checkpoints(pace)? {
            return Ok(false);
        }
        let Some(log) = self.log() else { return Ok(false) };
        let Some(mut from) = self.first_needed(&log)? else { return Ok(false) };
        let mut suspect = None;
        while let Some(Failure { after, why }) = log.verify(from, pace)? {
            let Some(needed) = self.first_needed(&log)? else { return Ok(false) };
            from = if needed.lsn > after.lsn { needed } else { after };
            // The second read rules out a race with the writer of the same block.
            if from == after && suspect.replace(after) == Some(after) {
                let at = log.identity.history.next_start(after.lsn);
                let file = log.layout.path(at);
                error!(%at, file = %file.display(), why, "corrupt log; a new checkpoint replaces it");
                self.replace(log.end);
                return Ok(false);
            }
        }
        // Only now: with a valid header and length, recovery could take a wiped segment for the end of the log.
        self.repair_segments(&log, pace)?;
        Ok(true)
    }

    fn log(&self) -> Option<Log> {
        let (identity, end) = (self.log)().filter(|(_, end)| *end > Lsn::ZERO)?;
        let layout = Layout { dir: self.dir.path().to_owned(), segment_bytes: identity.segment_bytes };
        Some(Log { identity, layout, end })
    }

    /// Counts a corruption, and requests a checkpoint that starts at `end` or later.
    fn replace(&mut self, end: Lsn) {
        self.corrupt_end = self.corrupt_end.max(end);
        self.dir.request_checkpoint(end);
        self.dir.health().count_corruption();
    }

    /// Quarantines the corrupt checkpoints, and returns whether there was none.
    fn verify_checkpoints(&mut self, pace: &mut Pace<'_>) -> Result<bool, OpenError> {
        let mut are_valid = true;
        for (from, path) in checkpoint::list(self.dir.path())? {
            let inode = || fs::metadata(&path).ok().map(|file| file.ino());
            let listed = inode();
            // Stops at a deleted file, whose space is freed only when it is closed.
            let is_current = || listed.is_some() && inode() == listed;
            drop_cached(&path);
            match checkpoint::verify_while(&path, &mut |bytes| pace.consume(bytes) && is_current()) {
                Err(OpenError::Io(error)) if !error.is_data_loss() => return Err(error.into()),
                Err(error) if is_current() => {
                    checkpoint::quarantine(&path, &error)?;
                    self.replace(self.log().map_or(from, |log| log.end.max(from)));
                    are_valid = false;
                }
                _ => {}
            }
        }
        Ok(are_valid)
    }

    /// The record after which recovery replays the log, if all later checkpoints fail. `None` while that is changing.
    ///
    /// The checkpointer deletes a checkpoint before its log, and the log oldest first. So this never returns a position
    /// before log that was deleted on purpose, unless every checkpoint is missing.
    fn first_needed(&self, log: &Log) -> Result<Option<LastRecord>, OpenError> {
        if self.dir.is_adopting()? {
            return Ok(None);
        }
        let is_complete = self.dir.origin()? == Lsn::ZERO && log.layout.path(Lsn::ZERO).exists();
        let checkpoints = checkpoint::list(self.dir.path())?;
        match checkpoints.iter().rfind(|(from, _)| *from >= self.corrupt_end) {
            Some((_, path)) if !is_complete || self.corrupt_end > Lsn::ZERO => {
                Ok(checkpoint::inspect(path).ok().map(|(metadata, _)| metadata.from))
            }
            _ => Ok((self.corrupt_end == Lsn::ZERO).then(LastRecord::default)),
        }
    }

    /// Restores what recovery checks even where it reads no record: every header, and the current epoch's file lengths.
    fn repair_segments(&self, log: &Log, pace: &mut Pace<'_>) -> Result<(), FileError> {
        let Log { identity, layout, end } = log;
        for first in layout.firsts()?.into_iter().filter(|first| first < end) {
            let Some(epoch) = identity.history.epoch_at(first) else { continue };
            if !pace.consume(BLOCK_BYTES as u64) {
                break;
            }
            let path = layout.path(first);
            let file = match File::options().read(true).write(true).open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                file => file.map_err(FileError::of("open", &path))?,
            };
            let mut block = [0; BLOCK_BYTES];
            let is_valid = match file.read_exact_at(&mut block, 0).map_err(FileError::of("read", &path)) {
                Err(error) if !error.is_data_loss() => return Err(error),
                Err(_) => false,
                Ok(()) => SegmentHeader::decode(&block, &path)
                    .is_ok_and(|header| (header.cluster_id, header.first) == (identity.cluster_id, first)),
            };
            if !is_valid {
                // Ring buffers never shrink from one epoch to the next, so the current size bounds the original (E2).
                let LogIdentity { cluster, cluster_id, segment_bytes, ring_bytes, .. } = identity.clone();
                let header = SegmentHeader {
                    cluster,
                    cluster_id,
                    first,
                    segment_bytes,
                    ring_bytes,
                    epoch: epoch.epoch,
                };
                let written = file.write_all_at(&header.encode(), 0).and_then(|()| flush_all(&file));
                written.map_err(FileError::of("write", &path))?;
                error!(file = %path.display(), "corrupt segment header rewritten");
                self.dir.health().count_corruption();
            }
            let is_last_corrupt =
                first < self.corrupt_end && self.corrupt_end.since(first) < layout.segment_bytes;
            if is_last_corrupt && identity.history.current() == Some(epoch) {
                let extended = segment::reserve(&file, layout.file_bytes()).and_then(|()| flush_all(&file));
                extended.map_err(FileError::of("reserve space for", &path))?;
            }
        }
        Ok(())
    }
}

impl Log {
    /// Verifies the records after `last`, up to the first failure or a stop. An error says nothing about the log.
    fn verify(&self, mut last: LastRecord, pace: &mut Pace<'_>) -> Result<Option<Failure>, FileError> {
        let Log { identity: LogIdentity { history, .. }, layout, end } = self;
        let mut reader = LogReader::new(history.clone(), last);
        let mut words = Vec::new();
        let mut segment = None;
        loop {
            match reader.next_record() {
                Err(flaw) => return Ok(Some(Failure { after: last, why: flaw.to_string() })),
                Ok(Some((info, _))) => {
                    last = LastRecord { lsn: info.end, chain: info.chain, ..LastRecord::default() };
                    continue;
                }
                Ok(None) => {}
            }
            let at = reader.needs();
            let epoch_end = history.end_of_epoch_at(history.next_start(last.lsn));
            let segment_end = layout.first(at).advance(layout.segment_bytes);
            let bytes = segment_end.min(epoch_end.unwrap_or(*end)).min(*end).since(at).min(READ_BYTES);
            if bytes < WORD_BYTES as u64 || !pace.consume(bytes) {
                return Ok(None);
            }
            if segment.replace(segment_end) != Some(segment_end) {
                drop_cached(&layout.path(at));
            }
            words.resize(bytes as usize / WORD_BYTES, 0);
            match layout.read(at, &mut words) {
                Ok(()) => reader.push(bytemuck::cast_slice(&words)),
                Err(error) if error.is_data_loss() => {
                    return Ok(Some(Failure { after: last, why: error.to_string() }));
                }
                Err(error) => return Err(error),
            }
        }
    }
}
