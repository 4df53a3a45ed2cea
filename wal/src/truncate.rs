//! Truncates the log at a record's end, to continue it there or to start an epoch.
//!
//! The end may lie anywhere in any epoch. After each file operation, the directory holds a valid log that reaches at
//! least that end. Recovery (`recover.rs`) dictates the order:
//!
//! 1. The marker is lowered, because a log that ends before it is corrupt.
//! 2. The last file of each finished epoch is extended, because only a later epoch justifies a short file.
//! 3. Files are deleted newest first, so that no gap appears. A directory's changes become durable in order.
//! 4. The deletions are flushed before the last file changes, because a later epoch proves its records durable.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use headwater_protocol::Lsn;

use crate::durable::flush_all;
use crate::error::FileError;
use crate::record::WORD_BYTES;
use crate::segment::{self, Layout, SegmentHeader, remove_if_exists};
use crate::{flush_mark, marker, reserve, sentinel};

/// How many bytes are checked and zeroed at a time.
const ERASE_BYTES: u64 = 1 << 20;

impl Layout {
    /// Durably erases the log from `end` on: deletes the later files, and leaves only padding in the one that holds `end`.
    pub(crate) fn erase_from(&self, end: Lsn) -> Result<(), FileError> {
        self.remove_from(end)?;
        self.sync_dir()?;
        change_if_exists(&self.path(end), "erase the end of", |file| {
            if file.metadata()?.len() < self.file_bytes() {
                file.set_len(self.file_bytes())?;
            }
            let segment_end = self.first(end).advance(self.segment_bytes);
            let mut words = Vec::new();
            let mut at = end;
            while at < segment_end {
                words.resize(segment_end.since(at).min(ERASE_BYTES) as usize / WORD_BYTES, 0);
                file.read_exact_at(bytemuck::cast_slice_mut(&mut words), self.offset(at))?;
                if !sentinel::is_all_padding(&words, at) {
                    words.fill(0);
                    file.write_all_at(bytemuck::cast_slice(&words), self.offset(at))?;
                }
                at = at.advance(size_of_val(&words[..]) as u64);
            }
            match self.write_sentinel(file, end) {
                // The block may be a hole. Without its sentinel, a crash only leaves the log in doubt.
                Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {}
                written => written?,
            }
            flush_all(file)
        })
    }

    /// Preallocates the segment of `end` again. Its tail was freed if a later epoch was started and then abandoned.
    pub(crate) fn reserve_after(&self, end: Lsn) -> Result<(), FileError> {
        change_if_exists(&self.path(end), "reserve space for", |file| {
            segment::reserve(file, self.file_bytes())
        })
    }

    /// Ends the log at `end`, and creates the next epoch's first segment with `records`. May be repeated after an
    /// error.
    ///
    /// On a full disk it uses the failover reserve, or else the space that the previous epoch no longer needs.
    pub(crate) fn start_epoch(
        &self,
        end: Lsn,
        header: &SegmentHeader,
        records: &[u64],
    ) -> Result<(), FileError> {
        self.remove_from(end)?;
        let mut created = self.create(header, records);
        if created.as_ref().is_err_and(FileError::is_disk_full) {
            if let Some(spare) = reserve::segment(&self.dir, self.file_bytes()) {
                created = self.create_from(&spare, header, records);
            } else if self.sync_dir().and_then(|()| self.free_after(end)).is_ok() {
                created = self.create(header, records);
            }
        }
        created?;
        self.truncate_segment(end)
    }

    /// Deletes the segments that begin at or after `end` (steps 1 to 3). The caller flushes the directory.
    fn remove_from(&self, end: Lsn) -> Result<(), FileError> {
        marker::lower(&self.dir, end)?;
        if end > Lsn::ZERO {
            flush_mark::reset(&self.dir, end);
        }
        let mut firsts = self.firsts()?;
        firsts.retain(|first| *first >= self.first(end));
        firsts.sort();
        for path in firsts.iter().rev().skip(1).map(|first| self.path(*first)) {
            // The extension is a hole, so it needs no space.
            if fs::metadata(&path).map_err(FileError::of("inspect", &path))?.len() < self.file_bytes() {
                let extend = |file: &File| file.set_len(self.file_bytes()).and_then(|()| flush_all(file));
                change_if_exists(&path, "extend", extend)?;
            }
        }
        firsts.retain(|first| *first >= end);
        firsts.iter().rev().try_for_each(|first| remove_if_exists(&self.path(*first)))
    }
}

fn change_if_exists(
    path: &Path,
    op: &'static str,
    change: impl FnOnce(&File) -> io::Result<()>,
) -> Result<(), FileError> {
    match File::options().read(true).write(true).open(path) {
        Ok(file) => change(&file).map_err(FileError::of(op, path)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(FileError::of("open", path)(error)),
    }
}
