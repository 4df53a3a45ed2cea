//! The small files up to log format 3: one file for each, and a checksummed copy of all.
//!
//! Invariant: a valid copy has the latest contents of every file that it lists. It is deleted before a file changes.
//! Earlier releases change the files without it, so its name has the extension of temporary files, which they delete
//! when they open the directory. A file that differs from a valid copy is therefore corrupt, and is rewritten.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use headwater_protocol::formats::WithFormats;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::Members;
use headwater_protocol::{CommitMode, Epoch};
use serde::de::DeserializeOwned;
use tracing::warn;

use super::doubt::Limit;
use super::small_files::{COMMIT, DOUBT, DOUBT_LIMIT, MEMBERS, PLEDGE, RESTORED_COMMIT, write_durably};
use super::state::{Texts, decode, encode};
use super::stored_mode::StoredMode;
use crate::error::FileError;
use crate::node_file::{NODE, NodeFile};
use crate::segment::{STATE_COPY, remove_if_exists};

type Validator = fn(&str) -> bool;
const FILES: [(&str, Validator); 7] = [
    (NODE, |text| NodeFile::parse(text).is_some()),
    (PLEDGE, is_json::<Pledge>),
    (MEMBERS, is_json::<WithFormats<Members>>),
    (COMMIT, is_json::<Option<CommitMode>>),
    (DOUBT, is_json::<Option<Epoch>>),
    (DOUBT_LIMIT, is_json::<Option<Limit>>),
    (RESTORED_COMMIT, is_json::<Option<StoredMode>>),
];
/// The files that a directory with one state does not have.
const REPLACED: [&str; 7] = [STATE_COPY, MEMBERS, PLEDGE, COMMIT, DOUBT, DOUBT_LIMIT, RESTORED_COMMIT];

fn is_json<T: DeserializeOwned>(text: &str) -> bool {
    serde_json::from_str::<T>(text).is_ok()
}

#[derive(Debug)]
pub(super) struct SeparateFiles {
    dir: PathBuf,
    copy: CopyState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CopyState {
    Missing,
    /// It is missing or invalid, and that has been logged.
    Failing,
    /// A power loss can leave it invalid, but not outdated.
    Unflushed,
    Flushed,
}

impl SeparateFiles {
    /// Reads the files, and repairs them from the copy or the copy from them.
    pub(super) fn open(dir: &Path) -> Result<(SeparateFiles, Texts), FileError> {
        let texts = read(dir, repair)?;
        let mut files = SeparateFiles { dir: dir.to_owned(), copy: CopyState::Missing };
        files.write_copy(&texts);
        Ok((files, texts))
    }

    /// Stores `texts`, in which only `name` has changed.
    pub(super) fn write(&mut self, name: &str, texts: &Texts) -> Result<(), FileError> {
        remove_if_exists(&self.dir.join(STATE_COPY))?;
        self.copy = CopyState::Missing;
        // This flushes the directory, and with it the deletion.
        write_durably(&self.dir.join(name), texts[name].as_bytes())?;
        self.write_copy(texts);
        Ok(())
    }

    /// The copy, if the caller is to flush it. It is written first if an earlier attempt has failed.
    pub(super) fn unflushed_copy(&mut self, texts: &Texts) -> Option<io::Result<File>> {
        if matches!(self.copy, CopyState::Missing | CopyState::Failing) {
            self.write_copy(texts);
        }
        (self.copy == CopyState::Unflushed).then(|| {
            self.copy = CopyState::Flushed;
            File::open(self.dir.join(STATE_COPY))
        })
    }

    pub(super) fn copy_failed(&mut self, error: &io::Error) {
        if std::mem::replace(&mut self.copy, CopyState::Failing) != CopyState::Failing {
            warn!(%error, file = %self.dir.join(STATE_COPY).display(), "cannot write the copy of the small files; retrying");
        }
    }

    /// Writes no copy of a file that cannot be parsed, because it would undo an operator's repair.
    fn write_copy(&mut self, texts: &Texts) {
        if FILES.iter().any(|(name, is_valid)| texts.get(*name).is_some_and(|text| !is_valid(text))) {
            return;
        }
        let (path, bytes) = (self.dir.join(STATE_COPY), encode(texts));
        let is_written = fs::read(&path).is_ok_and(|found| found == bytes);
        match if is_written { Ok(()) } else { fs::write(&path, bytes) } {
            Ok(()) => self.copy = CopyState::Unflushed,
            Err(error) => self.copy_failed(&error),
        }
    }
}

/// Reads the files. One that differs from a valid copy is passed to `repair`, with the copy's text.
pub(super) fn read(
    dir: &Path,
    repair: fn(&Path, String) -> Result<String, FileError>,
) -> Result<Texts, FileError> {
    let mut copy = fs::read(dir.join(STATE_COPY)).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default();
    let mut texts = Texts::new();
    for (name, _) in FILES {
        let path = dir.join(name);
        let text = match (fs::read(&path), copy.remove(name)) {
            (Ok(found), Some(expected)) if found != expected.as_bytes() => repair(&path, expected)?,
            (Err(_), Some(expected)) => repair(&path, expected)?,
            // Bytes that are not UTF-8 become a text that no parser accepts.
            (Ok(found), _) => String::from_utf8(found).unwrap_or_default(),
            (Err(error), None) if error.kind() == ErrorKind::NotFound => continue,
            (Err(error), None) => return Err(FileError::of("read", &path)(error)),
        };
        texts.insert(name.into(), text);
    }
    Ok(texts)
}

fn repair(path: &Path, expected: String) -> Result<String, FileError> {
    warn!(file = %path.display(), "corrupt or missing file restored from its copy");
    write_durably(path, expected.as_bytes()).map(|()| expected)
}

pub(super) fn exist(dir: &Path) -> bool {
    REPLACED.iter().any(|name| dir.join(name).exists())
}

/// Deletes the files that the state has replaced.
pub(super) fn remove(dir: &Path) -> Result<(), FileError> {
    REPLACED.iter().try_for_each(|name| remove_if_exists(&dir.join(name)))
}
