//! Appends to segment files, in whole blocks.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::PathBuf;

use headwater_protocol::Lsn;

use super::{BLOCK_BYTES, Layout};
use crate::dir_watch::Watched;
use crate::direct::{ALIGN_BYTES, AlignedBuffer, BUFFER_BYTES, DirectFile};
use crate::durable::flush_data;
use crate::error::FileError;
use crate::record::WORD_BYTES;
use crate::sentinel;

// An aligned LSN is then an aligned file offset.
const _: () = assert!(BLOCK_BYTES.is_multiple_of(ALIGN_BYTES));
const ALIGN: u64 = ALIGN_BYTES as u64;

/// A small write that reaches unwritten blocks adds this many zeros: the first flush of a preallocated block also has
/// to update the file system's metadata. Zeroing whole segments in the background would write everything
/// twice, and raises the tail latency.
const ZEROS_BYTES: u64 = 256 << 10;
/// The largest write that is padded with [`ZEROS_BYTES`]. Larger ones gain nothing from that.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// Appends log bytes to existing segment files, with one file open at a time.
///
/// A write covers whole blocks. It repeats the log bytes that precede it in its first block and pads its last block
/// with zeros and [sentinels](sentinel), so the files must hold only those after the log's end.
pub(crate) struct SegmentWriter {
    layout: Layout,
    open: Option<OpenSegment>,
    watched: Option<Watched>,
    buffer: AlignedBuffer,
}

struct OpenSegment {
    first: Lsn,
    path: PathBuf,
    file: DirectFile,
    /// The end of the log in this file.
    end: Lsn,
    /// The words from the start of the block of `end` up to `end`.
    partial: Vec<u64>,
    /// The end of the blocks that were written, with log or with zeros.
    written: Lsn,
}

/// One write: the blocks `start..padded`, with new log bytes up to `end` and padding after it.
#[derive(PartialEq, Eq, Debug)]
struct Blocks {
    start: Lsn,
    end: Lsn,
    padded: Lsn,
}

impl Blocks {
    /// The first write for the log bytes `at..end`, in a file that ends at `limit` and is written up to `written`.
    fn plan(at: Lsn, end: Lsn, written: Lsn, limit: Lsn) -> Blocks {
        let start = Lsn::new(at.get() - at.get() % ALIGN);
        let is_small = end.since(at) <= SMALL_BYTES_MAX;
        let full = start.advance(BUFFER_BYTES as u64);
        // The last write needs room for the sentinel at the log's end, even if that takes another block.
        let end = if end == full { start.advance(BUFFER_BYTES as u64 - ALIGN) } else { end };
        let end = end.min(limit).min(full);
        let padding = if is_small && written < end { ZEROS_BYTES } else { WORD_BYTES as u64 };
        let padded = Lsn::new((end.get() + padding).next_multiple_of(ALIGN)).min(limit).min(full);
        Blocks { start, end, padded }
    }
}

impl SegmentWriter {
    pub(crate) fn new(layout: Layout) -> SegmentWriter {
        SegmentWriter { layout, open: None, watched: None, buffer: AlignedBuffer::default() }
    }

    /// A writer for a log that ends at `end`. The last segment is watched even before the first write.
    pub(crate) fn after(layout: Layout, end: Lsn) -> SegmentWriter {
        let watched = Watched::new(layout.path(Lsn::new(end.get().saturating_sub(1))));
        SegmentWriter { watched, ..SegmentWriter::new(layout) }
    }

    /// Like [`SegmentWriter::write_with`], for words in memory.
    pub(crate) fn write(&mut self, at: Lsn, words: &[u64]) -> Result<(), FileError> {
        self.write_with(at, at.advance(size_of_val(words) as u64), |from, out| {
            out.copy_from_slice(&words[from.since(at) as usize / WORD_BYTES..][..out.len()]);
        })
    }

    /// Writes the log from its end, `at`, up to `end`. `fill` supplies the words that start at an LSN. A file that
    /// becomes full is flushed.
    ///
    /// If the next file cannot be opened, the same call may be repeated, and continues where this one stopped.
    pub(crate) fn write_with(
        &mut self,
        at: Lsn,
        end: Lsn,
        mut fill: impl FnMut(Lsn, &mut [u64]),
    ) -> Result<(), FileError> {
        let mut at = self.open.as_ref().map_or(at, |open| open.end.max(at));
        while at < end {
            self.open_at(at)?;
            let open = self.open.as_mut().expect("it was opened above");
            let blocks = Blocks::plan(at, end, open.written, open.first.advance(self.layout.segment_bytes));
            let words_until = |lsn: Lsn| lsn.since(blocks.start) as usize / WORD_BYTES;
            let (old, new) = (words_until(at), words_until(blocks.end));
            let words = self.buffer.words(words_until(blocks.padded));
            words[..old].copy_from_slice(&open.partial);
            fill(at, &mut words[old..new]);
            sentinel::pad(blocks.end, &mut words[new..]);

            let bytes: &[u8] = bytemuck::cast_slice(words);
            let written = open.file.write_at(bytes, self.layout.offset(blocks.start));
            // A short write is a failure, and nothing is written after a failure (W5).
            if written.map_err(FileError::of("write", &open.path))? != bytes.len() {
                return Err(FileError::of("write all of", &open.path)(io::Error::from(ErrorKind::WriteZero)));
            }
            open.partial.clear();
            open.partial.extend_from_slice(&words[new - new % (ALIGN_BYTES / WORD_BYTES)..new]);
            (at, open.end, open.written) = (blocks.end, blocks.end, open.written.max(blocks.padded));
        }
        Ok(())
    }

    /// Makes what was written durable.
    pub(crate) fn sync(&mut self) -> Result<(), FileError> {
        let Some(open) = &self.open else { return Ok(()) };
        flush_data(open.file.file()).map_err(FileError::of("flush", &open.path))
    }

    /// Afterwards `open` is the segment of `at`, and its `end` is `at`.
    fn open_at(&mut self, at: Lsn) -> Result<(), FileError> {
        let first = self.layout.first(at);
        if self.open.as_ref().is_some_and(|open| (open.first, open.end) == (first, at)) {
            return Ok(());
        }
        self.sync()?;
        let path = self.layout.path(at);
        // Drop the old watch first. If it is for the same file, dropping it later would cancel the new one.
        self.watched = None;
        self.watched = Watched::new(path.clone());
        let file =
            File::options().read(true).write(true).open(&path).map_err(FileError::of("open", &path))?;
        let partial = read_partial(&file, self.layout.offset(at)).map_err(FileError::of("read", &path))?;
        let file = DirectFile::new(file);
        self.buffer.adapt_to(&file);
        self.open = Some(OpenSegment { first, path, file, end: at, partial, written: at });
        Ok(())
    }
}

/// The words that precede `offset` in its block. Past the file's end they are zeros, like any hole.
fn read_partial(mut file: &File, offset: u64) -> io::Result<Vec<u64>> {
    let mut words = vec![0; (offset % ALIGN) as usize / WORD_BYTES];
    file.seek(SeekFrom::Start(offset - offset % ALIGN))?;
    file.chain(io::repeat(0)).read_exact(bytemuck::cast_slice_mut(&mut words))?;
    Ok(words)
}

#[cfg(test)]
mod tests;
