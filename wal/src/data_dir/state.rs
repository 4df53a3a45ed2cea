//! The node's state: the texts of its small files, with a checksum, stored twice.
//!
//! - The copies are written one after the other, and the first is durable before the second changes. A crash therefore
//!   leaves a valid one.
//! - A write returns when both are durable, so an older version of either one hides nothing.
//! - Each is overwritten in place, which needs no free space.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use super::small_files::write_durably;
use crate::durable::flush_data;
use crate::error::FileError;
use crate::pace::drop_cached;
use crate::segment::BLOCK_BYTES;

pub(super) const COPIES: [&str; 2] = ["state-a", "state-b"];
/// The key of the number that each write raises.
const VERSION: &str = "version";

/// The texts of the small files, by name.
pub(super) type Texts = BTreeMap<String, String>;

/// The two copies in one directory.
#[derive(Debug)]
pub(super) struct State {
    /// In the order of the next write. The second is valid and durable.
    paths: [PathBuf; 2],
    /// No copy has a higher version.
    version: u64,
    /// The last version that both copies had.
    bytes: Vec<u8>,
}

impl State {
    /// Writes version 0, which only announces a migration and is not [authoritative](State::is_authoritative).
    pub(super) fn create(dir: &Path, texts: Texts) -> Result<State, FileError> {
        let mut state = State { paths: COPIES.map(|name| dir.join(name)), version: 0, bytes: Vec::new() };
        state.write_version(texts)?;
        Ok(state)
    }

    /// The newest valid copy, if there is one. It changes no file, so call [`State::recover`] before any other write.
    pub(super) fn read(dir: &Path) -> Option<(State, Texts)> {
        let read = |(index, name): (usize, &str)| {
            let mut texts = decode(&fs::read(dir.join(name)).ok()?)?;
            Some((texts.remove(VERSION)?.parse::<u64>().ok()?, index, texts))
        };
        let (version, index, texts) = COPIES.into_iter().enumerate().filter_map(read).max()?;
        let paths = [1 - index, index].map(|index| dir.join(COPIES[index]));
        Some((State { paths, version, bytes: encode_version(texts.clone(), version) }, texts))
    }

    /// Whether it has replaced the separate files.
    pub(super) fn is_authoritative(&self) -> bool {
        self.version > 0
    }

    /// Makes the newest copy durable, because a killed process may not have (W7), and then repairs the other one.
    pub(super) fn recover(&mut self) -> Result<(), FileError> {
        let [other, newest] = &self.paths;
        write_copy(newest, &self.bytes)?;
        if !self.is_stored_in(other) {
            warn!(file = %other.display(), "corrupt, outdated or missing file restored from its copy");
        }
        write_copy(other, &self.bytes)
    }

    /// Replaces the state atomically and durably. After an error, a restart finds the old or the new one.
    pub(super) fn write(&mut self, texts: Texts) -> Result<(), FileError> {
        self.version += 1;
        self.write_version(texts)
    }

    fn write_version(&mut self, texts: Texts) -> Result<(), FileError> {
        let bytes = encode_version(texts, self.version);
        for _ in COPIES {
            write_copy(&self.paths[0], &bytes)?;
            self.paths.reverse();
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Reads both copies from the disk, and rewrites those that differ from the state. Returns their number.
    pub(super) fn scrub(&mut self) -> Result<usize, FileError> {
        let mut repaired = 0;
        for path in self.paths.clone() {
            drop_cached(&path);
            if !self.is_stored_in(&path) {
                warn!(file = %path.display(), "corrupt, outdated or missing file restored from memory");
                if path != self.paths[0] {
                    self.paths.reverse();
                }
                write_copy(&path, &self.bytes)?;
                repaired += 1;
            }
        }
        Ok(repaired)
    }

    fn is_stored_in(&self, path: &Path) -> bool {
        fs::read(path).is_ok_and(|found| found.starts_with(&self.bytes))
    }
}

/// If the file is missing or cannot be overwritten, as on a full copy-on-write file system, it is replaced.
fn write_copy(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let overwrite = |file: File| file.write_all_at(bytes, 0).and_then(|()| flush_data(&file));
    File::options().write(true).open(path).and_then(overwrite).or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            warn!(file = %path.display(), %error, "cannot overwrite a state file; replacing it");
        }
        write_durably(path, bytes)
    })
}

/// Whole blocks, so that the state can grow on a full disk.
fn encode_version(mut texts: Texts, version: u64) -> Vec<u8> {
    texts.insert(VERSION.into(), version.to_string());
    let mut bytes = encode(&texts);
    bytes.push(b'\n');
    bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
    bytes
}

/// One line: the checksum of a JSON object, a space, and that object.
pub(super) fn encode(texts: &Texts) -> Vec<u8> {
    let json = serde_json::to_string(texts).expect("a map of strings is valid JSON");
    format!("{:016x} {json}", xxh3_64(json.as_bytes())).into()
}

/// The texts in the first line; `None` if it is corrupt.
pub(super) fn decode(bytes: &[u8]) -> Option<Texts> {
    let line = std::str::from_utf8(bytes.split(|byte| *byte == b'\n').next()?).ok()?;
    let (checksum, json) = line.split_once(' ')?;
    let is_valid = u64::from_str_radix(checksum, 16) == Ok(xxh3_64(json.as_bytes()));
    is_valid.then(|| serde_json::from_str(json).ok())?
}
