//! What a node stores beside its log: its id, promise, member list, commit mode and doubt.
//!
//! Up to log format 3 these are separate files (`separate.rs`), which earlier releases read. Format 4 moves them into one
//! state (`state.rs`). The file `node` then only bars those releases, and shows the id. The migration's steps are:
//!
//! 1. Write version 0 of the state. The separate files still hold.
//! 2. Write format 4 to `node`. No earlier release can change them from here on. After a crash, their copy undoes this
//!    step, or else the migration is repeated.
//! 3. Write version 1, which replaces them.
//! 4. Delete them.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use headwater_protocol::formats::EPOCH_IDS;
use parking_lot::Mutex;

use super::separate::{self, SeparateFiles};
use super::state::{COPIES, State, Texts};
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

/// The first log format with one state.
const STATE_FORMAT: u32 = EPOCH_IDS;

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
    store: Store,
}

#[derive(Debug)]
enum Store {
    Separate(SeparateFiles),
    State(State),
}

impl SmallFiles {
    /// Reads the files, repairs one from its copy, and completes an interrupted migration.
    pub(super) fn open(dir: &Path) -> Result<SmallFiles, OpenError> {
        let inner = match State::read(dir) {
            Some((mut state, texts)) if state.is_authoritative() => {
                NodeFile::of(dir, &texts)?;
                state.recover()?;
                write_node_file(dir, &texts)?;
                separate::remove(dir)?;
                Inner { texts, store: Store::State(state) }
            }
            announced => {
                check_state_not_lost(dir, announced.is_some())?;
                let (files, texts) = SeparateFiles::open(dir)?;
                let mut inner = Inner { texts, store: Store::Separate(files) };
                if NodeFile::of(dir, &inner.texts)?.is_some_and(|node| node.format >= STATE_FORMAT) {
                    inner.migrate(dir, &inner.texts.clone())?;
                }
                inner
            }
        };
        Ok(SmallFiles { dir: dir.to_owned(), inner: Mutex::new(inner) })
    }

    /// Whether the directory has one state. It keeps that even if a quarantine resets the log's format.
    pub(super) fn has_state(&self) -> bool {
        matches!(self.inner.lock().store, Store::State(_))
    }

    /// The file's contents; `None` if it does not exist.
    pub(super) fn read(&self, name: &str) -> Option<String> {
        self.inner.lock().texts.get(name).cloned()
    }

    /// The node's id and log format; `None` in a new directory.
    pub(super) fn node(&self) -> Result<Option<NodeFile>, OpenError> {
        NodeFile::of(&self.dir, &self.inner.lock().texts)
    }

    /// Replaces a file atomically and durably. After an error, a restart finds the old or the new contents.
    pub(super) fn write(&self, name: &str, text: String) -> Result<(), FileError> {
        let (inner, dir) = (&mut *self.inner.lock(), &self.dir);
        let needs_state =
            name == NODE && NodeFile::parse(&text).is_some_and(|node| node.format >= STATE_FORMAT);
        let mut texts = inner.texts.clone();
        texts.insert(name.into(), text);
        match &mut inner.store {
            Store::Separate(_) if needs_state => inner.migrate(dir, &texts)?,
            Store::Separate(files) => files.write(name, &texts)?,
            Store::State(state) => {
                state.write(texts.clone())?;
                if name == NODE {
                    write_node_file(dir, &texts)?;
                }
            }
        }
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

    /// Gives the directory `target` the node's id and log format, so that a log which is moved there can be opened.
    pub(super) fn copy_node_to(&self, target: &Path) -> Result<(), FileError> {
        let Some(node) = self.read(NODE) else { return Ok(()) };
        if self.has_state() {
            let texts = Texts::from([(NODE.into(), node.clone())]);
            State::create(target, texts.clone())?.write(texts)?;
        }
        write_durably(&target.join(NODE), node.as_bytes())
    }

    /// Makes the copy of the separate files durable. Writes leave that to the background, so that a promise waits for
    /// no further flush.
    pub(super) fn flush_copy(&self) {
        let mut inner = self.inner.lock();
        let Inner { texts, store: Store::Separate(files) } = &mut *inner else { return };
        let Some(file) = files.unflushed_copy(texts) else { return };
        drop(inner);
        if let Err(error) = file.and_then(|file| flush_all(&file))
            && let Store::Separate(files) = &mut self.inner.lock().store
        {
            files.copy_failed(&error);
        }
    }

    /// Rewrites the copies of the state and the file `node`, if they are corrupt. Returns how many were.
    pub(super) fn scrub(&self) -> Result<usize, FileError> {
        let Inner { texts, store: Store::State(state) } = &mut *self.inner.lock() else { return Ok(0) };
        Ok(state.scrub()? + usize::from(write_node_file(&self.dir, texts)?))
    }
}

impl Inner {
    /// Stores `texts` as one state. The [module](self) lists the steps.
    fn migrate(&mut self, dir: &Path, texts: &Texts) -> Result<(), FileError> {
        let mut state = State::create(dir, texts.clone())?;
        write_node_file(dir, texts)?;
        // A failed write may have reached the disk, so all later ones must go to the state too.
        let written = state.write(texts.clone());
        self.store = Store::State(state);
        written.and_then(|()| separate::remove(dir))
    }
}

/// The texts that [`SmallFiles::open`] would find. It changes no file.
pub(super) fn read_texts(dir: &Path) -> Result<Texts, OpenError> {
    match State::read(dir) {
        Some((state, texts)) if state.is_authoritative() => Ok(texts),
        announced => {
            check_state_not_lost(dir, announced.is_some())?;
            Ok(separate::read(dir, |_, expected| Ok(expected))?)
        }
    }
}

/// Fails if a directory without an authoritative state once had one.
fn check_state_not_lost(dir: &Path, is_announced: bool) -> Result<(), OpenError> {
    let has_separate_files = is_announced || separate::exist(dir);
    let is_state_lost = || match NodeFile::read(dir) {
        Ok(Some(node)) => node.format >= STATE_FORMAT,
        Err(OpenError::Version { .. }) => false,
        _ => COPIES.iter().any(|name| dir.join(name).exists()),
    };
    if !has_separate_files && is_state_lost() {
        let what = "it is invalid or missing, and so is its copy state-b";
        return Err(OpenError::SmallFile { file: dir.join(COPIES[0]), what });
    }
    Ok(())
}

/// Makes the file `node` agree with the state. Returns whether it differed.
fn write_node_file(dir: &Path, texts: &Texts) -> Result<bool, FileError> {
    let Some(node) = texts.get(NODE).and_then(|text| NodeFile::parse(text)) else { return Ok(false) };
    let (path, text) = (dir.join(NODE), NodeFile { format: node.format.max(STATE_FORMAT), ..node }.encode());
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
