//! Detects that a data directory, or the segment being written, was deleted or replaced from outside.
//!
//! Writes and flushes to an unlinked file succeed, so the writer cannot notice. A [`DirWatch`] checks that each path
//! still names the same file. Writers register their current segment with it, and the log's own deletions go through
//! [`remove`].

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use thiserror::Error;

/// Device and inode.
type FileId = (u64, u64);
/// The files that must exist, each with its identity unless it may be rewritten.
type Expected = Mutex<BTreeMap<PathBuf, Option<FileId>>>;

/// The watches of this process, by directory. Never locked during I/O.
static WATCHES: Mutex<BTreeMap<PathBuf, Weak<Expected>>> = Mutex::new(BTreeMap::new());

/// A file that the node depends on is no longer at its path.
#[derive(Debug, Error)]
#[error("{} was deleted, moved or replaced while in use", file.display())]
pub struct FileLost {
    /// The file's path.
    pub file: PathBuf,
}

/// Watches one data directory. It holds no file descriptor and does not keep the directory locked.
#[derive(Clone, Debug)]
pub struct DirWatch(Arc<Expected>);

impl DirWatch {
    /// Starts watching `dir`, which this process has locked.
    pub(crate) fn at(dir: &Path) -> DirWatch {
        // The lock file stays open, so no other file can reuse its inode.
        let lock = dir.join("lock");
        let lock_id = file_id(&lock).ok();
        let expected = Arc::new(Mutex::new([(lock, lock_id), (dir.join("node"), None)].into()));
        let mut watches = WATCHES.lock();
        watches.retain(|_, watch| watch.strong_count() > 0);
        watches.insert(dir.to_owned(), Arc::downgrade(&expected));
        DirWatch(expected)
    }

    /// Checks the lock file, the node id file and the current segment, with one `stat` each.
    pub fn check(&self) -> Result<(), FileLost> {
        match self.0.lock().iter().find(|(file, id)| is_lost(file, **id)) {
            Some((file, _)) => Err(FileLost { file: file.clone() }),
            None => Ok(()),
        }
    }
}

/// Keeps a file under its directory's watch until dropped.
pub(crate) struct Watched {
    expected: Arc<Expected>,
    file: PathBuf,
}

impl Watched {
    /// None if the directory has no watch or the file does not exist.
    pub(crate) fn new(file: PathBuf) -> Option<Watched> {
        let expected = watch_of(&file)?;
        let mut files = expected.lock();
        let id = file_id(&file).ok()?;
        files.entry(file.clone()).or_insert(Some(id));
        drop(files);
        Some(Watched { expected, file })
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let mut files = self.expected.lock();
        // Keep a lost file listed, so that the next check reports it even though the writer has left that segment.
        if files.get(&self.file).is_some_and(|id| !is_lost(&self.file, *id)) {
            files.remove(&self.file);
        }
    }
}

/// Deletes a file without alarming its directory's watch.
pub(crate) fn remove(file: &Path) -> io::Result<()> {
    let Some(expected) = watch_of(file) else { return fs::remove_file(file) };
    // Freeing a large file's blocks is slow. Keeping the file open defers that until `expected` is unlocked, so that it
    // does not block a writer that changes segments.
    let _open = File::open(file);
    let mut files = expected.lock();
    fs::remove_file(file)?;
    files.remove(file);
    Ok(())
}

/// Detaches any watch from a directory that has just been locked. In a simulation, it belongs to a killed process.
pub(crate) fn forget(dir: &Path) {
    WATCHES.lock().remove(dir);
}

fn watch_of(file: &Path) -> Option<Arc<Expected>> {
    WATCHES.lock().get(file.parent()?)?.upgrade()
}

fn file_id(file: &Path) -> io::Result<FileId> {
    fs::metadata(file).map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Errors such as a lack of memory or permission do not show that the file is gone.
fn is_lost(file: &Path, expected: Option<FileId>) -> bool {
    match file_id(file) {
        Ok(id) => expected.is_some_and(|expected| expected != id),
        Err(error) => matches!(
            error.kind(),
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle
        ),
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;

    use super::*;
    use crate::data_dir::DataDir;
    use crate::segment::{Layout, SegmentWriter};

    const SECOND: Lsn = Lsn::new(1 << 20);

    /// Runs `test` on a watched directory with two segments and a writer in the first.
    fn with_writer(test: impl FnOnce(&DataDir, &DirWatch, &Layout, SegmentWriter)) {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(&temp.path().join("data/")).unwrap();
        let watch = DirWatch::new(&dir);
        let layout = Layout { dir: dir.path().to_owned(), segment_bytes: SECOND.get() };
        for first in [Lsn::ZERO, SECOND] {
            File::create(layout.path(first)).unwrap();
        }
        let mut writer = SegmentWriter::new(layout.clone());
        writer.write(Lsn::ZERO, &[1]).unwrap();
        watch.check().unwrap();
        test(&dir, &watch, &layout, writer);
    }

    #[test]
    fn a_replaced_segment_is_reported_even_after_the_writer_has_left_it() {
        with_writer(|_, watch, layout, mut writer| {
            let segment = layout.path(Lsn::ZERO);
            fs::remove_file(&segment).unwrap();
            File::create(&segment).unwrap();
            writer.write(SECOND, &[1]).unwrap();
            assert_eq!(watch.check().unwrap_err().file, segment);
        });
    }

    #[test]
    fn the_nodes_own_deletions_and_quarantine_raise_no_alarm() {
        with_writer(|dir, watch, layout, mut writer| {
            dir.delete_segments(layout.segment_bytes, SECOND).unwrap();
            watch.check().unwrap();
            writer.write(SECOND, &[1]).unwrap();
            drop(writer);
            dir.quarantine("diverged").unwrap().unwrap();
            watch.check().unwrap();
        });
    }
}
