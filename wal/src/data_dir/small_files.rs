//! What a node stores beside its log: its id, promise, member list, commit mode and doubt.
//!
//! They are the texts of one state (`state.rs`). The file `node` repeats the id, and bars releases that cannot read the log.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use uuid::Uuid;

use super::migrate;
use super::state::{State, Texts};
use crate::durable::flush_all;
use crate::error::{FileError, OpenError};
use crate::node_file::{NODE, NodeFile};
use crate::reserve;
use crate::segment::{TEMP_EXTENSION, sync_dir};

pub(super) const PLEDGE: &str = "pledge";
pub(super) const MEMBERS: &str = "members";
pub(super) const COMMIT: &str = "commit";
pub(super) const DOUBT: &str = "doubt";
pub(super) const DOUBT_LIMIT: &str = "doubt-limit";
pub(super) const ABSENCE: &str = "absence";
pub(super) const RESTORED_COMMIT: &str = "restored-commit";

/// The contents of the small files. Each is read once, so later damage cannot change what the node knows.
#[derive(Debug)]
pub(super) struct SmallFiles {
    dir: PathBuf,
    /// Held during each write, because the files share their spares. Reads thus wait until a write is durable.
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    texts: Texts,
    state: State,
}

impl SmallFiles {
    /// Reads the state and repairs its copies, or creates it.
    pub(super) fn open(dir: &Path) -> Result<SmallFiles, OpenError> {
        let (state, texts) = match State::read(dir) {
            Some((mut state, texts)) if state.is_authoritative() => {
                let id = node_id(dir, &texts)?;
                state.recover()?;
                write_node_file(dir, id)?;
                (state, texts)
            }
            announced => migrate::create_state(dir, announced.is_some())?,
        };
        migrate::remove_separate_files(dir)?;
        Ok(SmallFiles { dir: dir.to_owned(), inner: Mutex::new(Inner { texts, state }) })
    }

    /// The file's contents; `None` if it does not exist.
    pub(super) fn read(&self, name: &str) -> Option<String> {
        self.inner.lock().texts.get(name).cloned()
    }

    /// The node's id.
    pub(super) fn node(&self) -> Uuid {
        node_id(&self.dir, &self.inner.lock().texts).expect("`open` has checked the id")
    }

    /// Replaces the node's id, like [`SmallFiles::write`].
    pub(super) fn set_node(&self, id: Uuid) -> Result<(), FileError> {
        self.write(NODE, NodeFile::new(id).encode())?;
        let _writing = self.inner.lock();
        write_node_file(&self.dir, id).map(drop)
    }

    /// Replaces a file atomically and durably. After an error, a restart finds the old or the new contents.
    pub(super) fn write(&self, name: &str, text: String) -> Result<(), FileError> {
        let mut inner = self.inner.lock();
        let mut texts = inner.texts.clone();
        texts.insert(name.into(), text);
        inner.state.write(texts.clone())?;
        inner.texts = texts;
        Ok(())
    }

    /// Changes a file's contents in memory only. They reach the disk with the next write.
    pub(super) fn remember(&self, name: &str, text: String) {
        self.inner.lock().texts.insert(name.into(), text);
    }

    /// Replaces a file that has no copy.
    pub(super) fn write_without_copy(&self, name: &str, bytes: &[u8]) -> Result<(), FileError> {
        let _writing = self.inner.lock();
        write_durably(&self.dir.join(name), bytes)
    }

    /// Gives the directory `target` the node's id, so that a log which is moved there can be opened.
    pub(super) fn copy_node_to(&self, target: &Path) -> Result<(), FileError> {
        let id = self.node();
        let texts = Texts::from([(NODE.into(), NodeFile::new(id).encode())]);
        State::create(target, texts.clone())?.write(texts)?;
        write_node_file(target, id).map(drop)
    }

    /// Rewrites the copies of the state and the file `node`, if they are corrupt. Returns how many were.
    pub(super) fn scrub(&self) -> Result<usize, FileError> {
        let mut inner = self.inner.lock();
        let id = node_id(&self.dir, &inner.texts).expect("`open` has checked the id");
        Ok(inner.state.scrub()? + usize::from(write_node_file(&self.dir, id)?))
    }
}

impl NodeFile {
    /// Like [`NodeFile::read`], for the small files that were read from `dir`.
    pub(super) fn of(dir: &Path, texts: &Texts) -> Result<Option<NodeFile>, OpenError> {
        texts.get(NODE).map(|text| NodeFile::check(dir.join(NODE), text)).transpose()
    }
}

/// The texts that [`SmallFiles::open`] would find. It changes no file.
pub(super) fn read_texts(dir: &Path) -> Result<Texts, OpenError> {
    match State::read(dir) {
        Some((state, texts)) if state.is_authoritative() => Ok(texts),
        announced => migrate::read_separate_files(dir, announced.is_some()),
    }
}

fn node_id(dir: &Path, texts: &Texts) -> Result<Uuid, OpenError> {
    let missing = || OpenError::SmallFile { file: dir.join(NODE), what: "the node's state has no id" };
    Ok(NodeFile::of(dir, texts)?.ok_or_else(missing)?.id)
}

/// Makes the file `node` show `id` and the current format. Returns whether it differed.
pub(super) fn write_node_file(dir: &Path, id: Uuid) -> Result<bool, FileError> {
    let path = dir.join(NODE);
    let text = NodeFile::new(id).encode();
    if fs::read(&path).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(false);
    }
    write_durably(&path, text.as_bytes()).map(|()| true)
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
mod tests;
