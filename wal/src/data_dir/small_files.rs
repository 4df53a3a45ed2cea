//! The small files of a data directory, and their second, checksummed copy.
//!
//! Invariant: a valid copy has the latest contents of every file that it lists. It is deleted before a file changes.
//! Earlier releases change the files without it, so its name has the extension of temporary files, which they delete
//! when they open the directory. A file that differs from a valid copy is therefore corrupt, and is rewritten.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use headwater_protocol::formats::WithFormats;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::Members;
use headwater_protocol::{CommitMode, Epoch};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::node_file::NodeFile;
use crate::durable::flush_all;
use crate::error::FileError;
use crate::reserve;
use crate::segment::{STATE_COPY, TEMP_EXTENSION, remove_if_exists, sync_dir};

pub(super) const NODE: &str = "node";
pub(super) const PLEDGE: &str = "pledge";
pub(super) const MEMBERS: &str = "members";
pub(super) const COMMIT: &str = "commit";
pub(super) const DOUBT: &str = "doubt";

type Validator = fn(&[u8]) -> bool;
const FILES: [(&str, Validator); 5] = [
    (NODE, |bytes| NodeFile::parse(bytes).is_some()),
    (PLEDGE, is_json::<Pledge>),
    (MEMBERS, is_json::<WithFormats<Members>>),
    (COMMIT, is_json::<Option<CommitMode>>),
    (DOUBT, is_json::<Option<Epoch>>),
];

fn is_json<T: DeserializeOwned>(bytes: &[u8]) -> bool {
    serde_json::from_slice::<T>(bytes).is_ok()
}

/// The contents of the small files. Each is read once, so later damage cannot change what the node knows.
#[derive(Debug)]
pub(super) struct SmallFiles {
    dir: PathBuf,
    /// Held during each write, because the files share their spares. Reads thus wait until a write is durable.
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    contents: BTreeMap<&'static str, Vec<u8>>,
    copy: CopyState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CopyState {
    Missing,
    /// A power loss can leave it invalid, but not outdated.
    Unflushed,
    Flushed,
}

impl SmallFiles {
    /// Reads the files, and repairs them from the copy or the copy from them.
    pub(super) fn open(dir: &Path) -> Result<SmallFiles, FileError> {
        let mut copy = read_copy(&dir.join(STATE_COPY));
        let mut inner = Inner { contents: BTreeMap::new(), copy: CopyState::Missing };
        for (name, _) in FILES {
            let path = dir.join(name);
            let bytes = match (fs::read(&path), copy.remove(name).map(String::into_bytes)) {
                (Ok(found), Some(expected)) if found != expected => repair(&path, expected)?,
                (Err(_), Some(expected)) => repair(&path, expected)?,
                (Ok(found), _) => found,
                (Err(error), None) if error.kind() == ErrorKind::NotFound => continue,
                (Err(error), None) => return Err(FileError::of("read", &path)(error)),
            };
            inner.contents.insert(name, bytes);
        }
        inner.write_copy(dir);
        Ok(SmallFiles { dir: dir.to_owned(), inner: Mutex::new(inner) })
    }

    /// The file's contents; `None` if it does not exist.
    pub(super) fn read(&self, name: &str) -> Option<Vec<u8>> {
        self.inner.lock().contents.get(name).cloned()
    }

    /// Replaces a file atomically and durably. After an error, a restart finds the old or the new contents.
    pub(super) fn write(&self, name: &'static str, bytes: Vec<u8>) -> Result<(), FileError> {
        let mut inner = self.inner.lock();
        remove_if_exists(&self.dir.join(STATE_COPY))?;
        inner.copy = CopyState::Missing;
        // This flushes the directory, and with it the deletion.
        write_durably(&self.dir.join(name), &bytes)?;
        inner.contents.insert(name, bytes);
        inner.write_copy(&self.dir);
        Ok(())
    }

    /// Changes a file's contents in memory only. They reach the disk with the next copy.
    pub(super) fn remember(&self, name: &'static str, bytes: Vec<u8>) {
        self.inner.lock().contents.insert(name, bytes);
    }

    /// Replaces a file that has no copy.
    pub(super) fn write_without_copy(&self, name: &str, bytes: &[u8]) -> Result<(), FileError> {
        let _writing = self.inner.lock();
        write_durably(&self.dir.join(name), bytes)
    }

    /// Makes the copy durable. Writes leave that to the background, so that a promise waits for no further flush.
    pub(super) fn flush_copy(&self) {
        let mut inner = self.inner.lock();
        if inner.copy == CopyState::Missing {
            inner.write_copy(&self.dir);
        }
        if inner.copy != CopyState::Unflushed {
            return;
        }
        inner.copy = CopyState::Flushed;
        let file = File::open(self.dir.join(STATE_COPY));
        drop(inner);
        if file.and_then(|file| flush_all(&file)).is_err() {
            self.inner.lock().copy = CopyState::Missing;
        }
    }
}

impl Inner {
    /// Writes no copy of a file that cannot be parsed, because it would undo an operator's repair. A failed write
    /// leaves an invalid copy, and [`SmallFiles::flush_copy`] repeats it.
    fn write_copy(&mut self, dir: &Path) {
        let mut texts = BTreeMap::new();
        for (name, is_valid) in FILES {
            match self.contents.get(name) {
                Some(bytes) if !is_valid(bytes) => return,
                Some(bytes) => _ = texts.insert(name, String::from_utf8_lossy(bytes)),
                None => {}
            }
        }
        let json = serde_json::to_string(&texts).expect("a map of strings is valid JSON");
        let (path, text) = (dir.join(STATE_COPY), format!("{:016x} {json}", xxh3_64(json.as_bytes())));
        if fs::read(&path).is_ok_and(|found| found == text.as_bytes()) || fs::write(&path, text).is_ok() {
            self.copy = CopyState::Unflushed;
        }
    }
}

/// The files in the copy; none if it is missing or corrupt.
fn read_copy(path: &Path) -> BTreeMap<String, String> {
    let decode = |text: String| {
        let (checksum, json) = text.split_once(' ')?;
        let is_valid = u64::from_str_radix(checksum, 16) == Ok(xxh3_64(json.as_bytes()));
        is_valid.then(|| serde_json::from_str(json).ok())?
    };
    fs::read_to_string(path).ok().and_then(decode).unwrap_or_default()
}

fn repair(path: &Path, expected: Vec<u8>) -> Result<Vec<u8>, FileError> {
    tracing::warn!(file = %path.display(), "corrupt or missing file restored from its copy");
    write_durably(path, &expected).map(|()| expected)
}

/// Replaces a small file atomically and durably, on a full disk too. Calls for one directory must not overlap.
pub(super) fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let temp = path.with_extension(TEMP_EXTENSION);
    let write = || {
        let mut file = File::create(&temp)?;
        file.write_all(bytes)?;
        flush_all(&file)?;
        fs::rename(&temp, path)
    };
    if let Err(error) = write().map_err(FileError::of("write", path)) {
        // If this fails, the next start removes the file.
        let _ = fs::remove_file(&temp);
        if !(error.is_disk_full() && reserve::write_small_file(path, bytes)?) {
            return Err(error);
        }
    }
    path.parent().map_or(Ok(()), sync_dir)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::DataDir;

    type Known = (Uuid, u32, Pledge, Members, Option<CommitMode>, Option<Epoch>);

    fn known(path: &Path) -> Known {
        let dir = DataDir::open(path).unwrap();
        let (pledge, members) = (dir.pledge().unwrap(), dir.members().unwrap());
        (dir.node(), dir.format(), pledge, members, dir.commit().unwrap(), dir.doubt().unwrap())
    }

    fn pledge(epoch: u64) -> Pledge {
        Pledge { epoch: Epoch::new(epoch), by: Uuid::nil() }
    }

    fn filled() -> tempfile::TempDir {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        let members = Members { epoch: Epoch::new(5), revision: 2, nodes: Vec::new() };
        dir.raise_format(3).unwrap();
        dir.set_pledge(pledge(7)).unwrap();
        dir.set_members_with_formats(&WithFormats::new(members, Default::default())).unwrap();
        dir.set_commit(CommitMode::Flushed(1)).unwrap();
        dir.write_json(DOUBT, &Epoch::new(5)).unwrap();
        temp
    }

    #[test]
    fn any_damage_to_one_file_is_repaired() {
        let temp = filled();
        let expected = known(temp.path());
        for name in FILES.map(|(name, _)| name).into_iter().chain([STATE_COPY]) {
            let path = temp.path().join(name);
            let valid = fs::read(&path).unwrap();
            let flipped = (0..valid.len()).step_by(valid.len().div_ceil(24)).map(|at| {
                let mut bytes = valid.clone();
                bytes[at] ^= 1;
                Some(bytes)
            });
            for damaged in flipped.chain([None, Some(Vec::new()), Some(vec![0; valid.len()])]) {
                damaged
                    .as_ref()
                    .map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
                    .unwrap();
                assert_eq!(known(temp.path()), expected, "{name}: {damaged:?}");
                assert_eq!(fs::read(&path).unwrap(), valid, "{name}: {damaged:?}");
            }
        }
    }

    #[test]
    fn a_change_by_an_earlier_release_is_kept() {
        let temp = filled();
        for file in crate::segment::files_with(temp.path(), &[TEMP_EXTENSION]).unwrap() {
            fs::remove_file(file).unwrap();
        }
        fs::write(temp.path().join(PLEDGE), serde_json::to_vec(&pledge(9)).unwrap()).unwrap();
        assert_eq!(known(temp.path()).2, pledge(9));
    }

    #[test]
    fn a_corrupt_file_without_a_copy_is_an_error_until_it_is_restored() {
        let temp = filled();
        let (expected, path) = (known(temp.path()), temp.path().join(PLEDGE));
        let valid = fs::read(&path).unwrap();
        fs::remove_file(temp.path().join(STATE_COPY)).unwrap();
        fs::write(&path, "{").unwrap();
        let error = DataDir::open(temp.path()).unwrap().pledge().unwrap_err();
        assert!(error.to_string().contains("pledge is corrupt"), "{error}");
        fs::write(&path, valid).unwrap();
        assert_eq!(known(temp.path()), expected);
    }
}
