//! The file `log.flushed`, which shows that a log is an older copy or has lost its end (F17).
//!
//! It has a recent flushed LSN, and its own creation time. An older version of a segment ends before that LSN. In a copy
//! of the directory, the file was created at another time. A running node keeps replacing the file, so that this also
//! holds for a copy that overwrites the directory's files in place.
//!
//! A new file is flushed before it gets its name, so a power loss leaves a valid one. Updates are not flushed.
//! Errors are only logged, because the node needs this file only to notice damage.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, UNIX_EPOCH};

use headwater_protocol::Lsn;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use crate::durable::flush_data;
use crate::segment::TEMP_EXTENSION;

const FILE: &str = "log.flushed";
/// The least time between two updates. One for each batch would slow small writes down.
const INTERVAL: Duration = Duration::from_millis(10);
/// How often a new file replaces the current one, while the log grows.
const RENEWAL: Duration = Duration::from_secs(10);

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
    renewed: Instant,
    /// Creates the next file, so that no commit waits for its flush.
    next: Option<JoinHandle<io::Result<()>>>,
    /// Whether the last update failed.
    is_failing: bool,
}

impl FlushMarker {
    pub(crate) fn new(dir: &Path) -> FlushMarker {
        if fs::metadata(dir).is_ok_and(|about| about.created().is_err()) {
            warn!(dir = %dir.display(), "the file system records no creation times");
        }
        FlushMarker {
            path: dir.join(FILE),
            written: None,
            renewed: Instant::now(),
            next: None,
            is_failing: false,
        }
    }

    /// Records `end`, unless the last update was less than [`INTERVAL`] before `now`.
    pub(crate) fn advance(&mut self, end: Lsn, now: Instant) {
        if self.written.is_none_or(|written| now.saturating_duration_since(written) >= INTERVAL) {
            self.written = Some(now);
            self.renew(now);
            let error = write(&self.path, end).err();
            if !std::mem::replace(&mut self.is_failing, error.is_some()) {
                error.inspect(|error| report(&self.path, error));
            }
        }
    }

    /// A renewal that fails, as on a full disk, is repeated with the next one.
    fn renew(&mut self, now: Instant) {
        if let Some(next) = self.next.take_if(|next| next.is_finished()) {
            if matches!(next.join(), Ok(Ok(()))) {
                let _ = fs::rename(temp_of(&self.path), &self.path);
            }
        } else if self.next.is_none() && now.saturating_duration_since(self.renewed) >= RENEWAL {
            let temp = temp_of(&self.path);
            self.renewed = now;
            self.next = thread::Builder::new()
                .name("wal-mark".into())
                .spawn(move || write_durably(&temp, Lsn::ZERO))
                .ok();
        }
    }
}

impl Drop for FlushMarker {
    fn drop(&mut self) {
        // No file operation may outlast the log's writer.
        drop(self.next.take().map(JoinHandle::join));
    }
}

/// Records that the log continues at `end`, which may be lower than before. Recovery must have persisted any doubt that
/// the file gave. The caller flushes the directory.
pub(crate) fn reset(dir: &Path, end: Lsn) {
    let path = dir.join(FILE);
    let replaced = write_durably(&temp_of(&path), end).and_then(|()| fs::rename(temp_of(&path), &path));
    // A full disk still allows an overwrite.
    if let Err(error) = replaced.or_else(|_| write_durably(&path, end)) {
        report(&path, &error);
    }
}

fn report(path: &Path, error: &io::Error) {
    warn!(file = %path.display(), %error, "cannot record the flushed LSN");
}

fn temp_of(path: &Path) -> PathBuf {
    path.with_file_name("flushed").with_extension(TEMP_EXTENSION)
}

fn write_durably(path: &Path, end: Lsn) -> io::Result<()> {
    flush_data(&write(path, end)?)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f17_older_contents_are_a_copy_once_the_file_is_renewed() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut marker, now) = (dir.path().join(FILE), FlushMarker::new(dir.path()), Instant::now());
        marker.advance(Lsn::new(8), now);
        let backup = fs::read(&path).unwrap();
        // Creation times have the resolution of a clock tick.
        thread::sleep(Duration::from_millis(20));
        for (later, is_noticed) in [(INTERVAL, false), (RENEWAL, false), (RENEWAL + INTERVAL, true)] {
            while marker.next.as_ref().is_some_and(|next| !next.is_finished()) {
                thread::yield_now();
            }
            marker.advance(Lsn::new(16), now + later);
            let mark = FlushMark::read(dir.path());
            assert_eq!((mark.lsn, mark.is_copy), (Lsn::new(16), false));
            fs::write(&path, &backup).unwrap();
            assert_eq!(FlushMark::read(dir.path()).is_copy, is_noticed);
        }
    }
}
