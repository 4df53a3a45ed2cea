//! The file `log.flushed`, which shows that a log is an older copy or has lost its end (F17).
//!
//! It has a recent flushed LSN, and its own creation time. An older version of a segment ends before that LSN. In a copy
//! of the directory, the file was created at another time.
//!
//! Updates are not flushed, and errors are ignored: without it, the node only notices less.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use headwater_protocol::Lsn;
use xxhash_rust::xxh3::xxh3_64;

use crate::durable::flush_data;

const FILE: &str = "log.flushed";
/// The least time between two updates. One for each batch would slow small writes down.
const INTERVAL: Duration = Duration::from_millis(10);

/// The file's contents.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct FlushMark {
    /// The end of a record that was durable.
    pub(crate) lsn: Lsn,
    /// Whether the file is a copy of the one that the node wrote.
    pub(crate) is_copy: bool,
}

impl FlushMark {
    /// A missing or invalid file shows nothing.
    pub(crate) fn read(dir: &Path) -> FlushMark {
        let path = dir.join(FILE);
        let read = || {
            let bytes = fs::read(&path).ok()?;
            let word = |at: usize| bytes.get(at..)?.first_chunk().copied().map(u64::from_le_bytes);
            let (lsn, recorded, actual) =
                (Lsn::new(word(0)?), word(8)?, created_ns(&fs::metadata(&path).ok()?));
            let is_copy = recorded != actual && recorded != 0 && actual != 0;
            (bytes == encode(lsn, recorded)).then_some(FlushMark { lsn, is_copy })
        };
        read().unwrap_or_default()
    }
}

/// Keeps the file up to date while a log grows.
pub(crate) struct FlushMarker {
    path: PathBuf,
    written: Option<Instant>,
}

impl FlushMarker {
    pub(crate) fn new(dir: &Path) -> FlushMarker {
        FlushMarker { path: dir.join(FILE), written: None }
    }

    /// Records `end`, unless the last update was less than [`INTERVAL`] before `now`.
    pub(crate) fn advance(&mut self, end: Lsn, now: Instant) {
        if self.written.is_none_or(|written| now.saturating_duration_since(written) >= INTERVAL) {
            self.written = Some(now);
            let _ = write(&self.path, end);
        }
    }
}

/// Records that the log continues at `end`, which may be lower than before. Recovery must have persisted any doubt that
/// the file gave.
pub(crate) fn reset(dir: &Path, end: Lsn) {
    // Without this flush, a power loss could make the directory a copy again.
    let was_copy = FlushMark::read(dir).is_copy;
    let _ = write(&dir.join(FILE), end).and_then(|file| if was_copy { flush_data(&file) } else { Ok(()) });
}

fn write(path: &Path, end: Lsn) -> io::Result<File> {
    let file = File::options().create(true).truncate(false).write(true).open(path)?;
    file.write_all_at(&encode(end, created_ns(&file.metadata()?)), 0).map(|()| file)
}

/// 0 if the file system does not record it.
fn created_ns(file: &fs::Metadata) -> u64 {
    let since = file.created().ok().and_then(|created| created.duration_since(UNIX_EPOCH).ok());
    since.map_or(0, |since| since.as_nanos() as u64)
}

fn encode(lsn: Lsn, created_ns: u64) -> [u8; 24] {
    let mut bytes = [0; 24];
    bytes[..16].copy_from_slice([lsn.get(), created_ns].map(u64::to_le_bytes).as_flattened());
    let checksum = xxh3_64(&bytes[..16]);
    bytes[16..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}
