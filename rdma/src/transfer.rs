//! Bulk writes whose source is shared memory or a file, and that need no staging copy.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use headwater_sync::atomic::{AtomicU64, Ordering};

use crate::Post;
use crate::error::LinkError;
use crate::export::RegionId;

/// Where the words of a [`Transfer`] come from.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// Memory that other threads may write. The link reads it at any time until the transfer is
    /// [complete](crate::Link::is_complete), and the peer may receive any mix of the bytes that it held.
    Memory(&'a [AtomicU64]),
    /// A range of a file, which must not change. The file may be closed or deleted once the call returns.
    File {
        /// The file. Its position is not used.
        file: &'a File,
        /// The range's first byte.
        offset: u64,
        /// The range's length.
        words: usize,
    },
}

impl Source<'_> {
    /// Its length in words.
    pub fn words(&self) -> usize {
        match *self {
            Source::Memory(memory) => memory.len(),
            Source::File { words, .. } => words,
        }
    }
}

/// A write for [`Link::transfer`](crate::Link::transfer).
#[derive(Clone, Copy, Debug)]
pub struct Transfer<'a> {
    /// The words to write.
    pub source: Source<'a>,
    /// The peer's region.
    pub region: RegionId,
    /// Where the first word goes.
    pub at_word: usize,
}

impl<'a> Transfer<'a> {
    /// A write of `source` into the peer's `region`, starting at `at_word`.
    pub fn new(source: Source<'a>, region: RegionId, at_word: usize) -> Transfer<'a> {
        Transfer { source, region, at_word }
    }

    /// Copies the source into `buffer`, and returns the equivalent plain write.
    pub(crate) fn buffered<'b>(&self, buffer: &'b mut Vec<u64>) -> Result<Post<'b>, LinkError> {
        match self.source {
            Source::Memory(memory) => {
                buffer.clear();
                buffer.extend(memory.iter().map(|word| word.load(Ordering::Relaxed)));
            }
            Source::File { file, offset, words } => {
                buffer.resize(words, 0);
                file.read_exact_at(bytemuck::cast_slice_mut(buffer), offset).map_err(unreadable)?;
            }
        }
        Ok(Post::Write { region: self.region, at_word: self.at_word, words: buffer })
    }
}

/// The error for a source file that failed or is too short.
pub(crate) fn unreadable(error: io::Error) -> LinkError {
    LinkError::io("read the source file")(error)
}

/// Identifies a posted [`Transfer`] on its link. The default is one that is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TransferId(pub(crate) u64);

/// What a link has posted since it was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkStats {
    /// Calls that passed requests on: `ibv_post_send`, or sends on a socket. shm makes none.
    pub sends: u64,
    /// Writes whose data was inline in the work request. Only verbs makes them.
    pub inline_writes: u64,
    /// Payload bytes that were copied into an intermediate buffer.
    pub staged_bytes: u64,
}
