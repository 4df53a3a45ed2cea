//! Locates flushed log bytes in their segment files, for a caller that reads or sends them itself.

use std::fs::File;

use headwater_protocol::Lsn;

use crate::error::{FileError, ReadError};
use crate::record::WORD_BYTES;
use crate::wal::Wal;

/// A range of the log within one segment file.
#[derive(Clone, Copy, Debug)]
pub struct SegmentRange<'a> {
    /// The segment, open for reading.
    pub file: &'a File,
    /// The range's first byte in the file.
    pub offset: u64,
    /// The range's length.
    pub words: usize,
}

/// Keeps one segment of one log open between reads.
///
/// An open segment keeps its disk space when it is deleted, so [`close`](SegmentReader::close) an idle reader.
#[derive(Debug, Default)]
pub struct SegmentReader {
    /// The segment's first LSN, and its file.
    open: Option<(Lsn, File)>,
}

impl SegmentReader {
    /// Locates up to `words_max` words at `from`. The range ends no later than the segment, the epoch and the
    /// flushed log.
    ///
    /// Fails with [`ReadError::OutOfRange`] if the word at `from` is not flushed or has been deleted, and with
    /// [`ReadError::Io`] if its segment cannot be opened.
    pub fn locate(&mut self, wal: &Wal, from: Lsn, words_max: usize) -> Result<SegmentRange<'_>, ReadError> {
        let first = wal.layout.first(from);
        let epoch_end = wal.history().end_of_epoch_at(from).unwrap_or_else(|| wal.flushed());
        let end = epoch_end.min(first.advance(wal.layout.segment_bytes));
        if from >= end || from < wal.oldest() || !from.get().is_multiple_of(WORD_BYTES as u64) {
            return Err(ReadError::OutOfRange { from, to: from.advance(WORD_BYTES as u64) });
        }
        let open = match self.open.take().filter(|(open, _)| *open == first) {
            Some(open) => open,
            None => {
                let path = wal.layout.path(from);
                (first, File::open(&path).map_err(FileError::of("open", &path))?)
            }
        };
        let (_, file) = self.open.insert(open);
        let words = words_max.min(end.since(from) as usize / WORD_BYTES);
        Ok(SegmentRange { file, offset: wal.layout.offset(from), words })
    }

    /// Closes the open segment, if any.
    pub fn close(&mut self) {
        self.open = None;
    }
}
