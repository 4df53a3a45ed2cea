//! Moves the small files of log formats 1 to 3 into one state. A new directory takes the same steps, without any files.
//!
//! 1. Write version 0 of the state. The separate files still hold.
//! 2. Write the current format to `node`. No release that uses the separate files opens the directory from here on.
//! 3. Write version 1, which replaces them.
//! 4. Delete them.
//!
//! After a crash before the end of step 3, the next start repeats all steps.
//!
//! The separate files may have a checksummed copy. Whoever changed a file deleted that copy first, so a file that differs
//! from a valid copy is corrupt.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use headwater_protocol::formats::EPOCH_IDS;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::MemberList;
use headwater_protocol::{CommitMode, Epoch};
use serde::de::DeserializeOwned;
use tracing::warn;
use uuid::Uuid;

use super::doubt::Limit;
use super::files_of_log;
use super::small_files::{COMMIT, DOUBT, DOUBT_LIMIT, MEMBERS, PLEDGE, RESTORED_COMMIT, write_node_file};
use super::state::{COPIES, State, Texts, decode};
use super::stored_mode::StoredMode;
use crate::error::{FileError, OpenError};
use crate::node_file::{NODE, NodeFile};
use crate::segment::{STATE_COPY, remove_if_exists};

type Validator = fn(&str) -> bool;
/// The files that the state replaces, except for their copy.
const REPLACED: [(&str, Validator); 6] = [
    (PLEDGE, is_json::<Pledge>),
    (MEMBERS, is_json::<MemberList>),
    (COMMIT, is_json::<Option<CommitMode>>),
    (DOUBT, is_json::<Option<Epoch>>),
    (DOUBT_LIMIT, is_json::<Option<Limit>>),
    (RESTORED_COMMIT, is_json::<Option<StoredMode>>),
];

fn is_json<T: DeserializeOwned>(text: &str) -> bool {
    serde_json::from_str::<T>(text).is_ok()
}

fn replaced_names() -> impl Iterator<Item = &'static str> {
    std::iter::once(STATE_COPY).chain(REPLACED.map(|(name, _)| name))
}

/// Steps 1 to 3, for a directory without an authoritative state. `is_announced` says that it has version 0.
///
/// It changes nothing if a file is corrupt or missing: an operator can repair a separate file, but not the state.
pub(super) fn create_state(dir: &Path, is_announced: bool) -> Result<(State, Texts), OpenError> {
    let mut texts = read_separate_files(dir, is_announced)?;
    let id = match NodeFile::of(dir, &texts)? {
        Some(node) => node.id,
        None if files_of_log(dir)?.is_empty() => Uuid::new_v4(),
        // Under a new id, the node would not know that it was the RW.
        None => {
            let what = "it is missing, but the directory has a log";
            return Err(OpenError::SmallFile { file: dir.join(NODE), what });
        }
    };
    for (name, is_valid) in REPLACED {
        if texts.get(name).is_some_and(|text| !is_valid(text)) {
            return Err(OpenError::SmallFile { file: dir.join(name), what: "its contents cannot be parsed" });
        }
    }
    texts.insert(NODE.into(), NodeFile::new(id).encode());
    let mut state = State::create(dir, texts.clone())?;
    write_node_file(dir, id)?;
    state.write(texts.clone())?;
    Ok((state, texts))
}

/// Step 4.
pub(super) fn remove_separate_files(dir: &Path) -> Result<(), FileError> {
    replaced_names().try_for_each(|name| remove_if_exists(&dir.join(name)))
}

/// The texts of a directory without an authoritative state. It changes no file.
pub(super) fn read_separate_files(dir: &Path, is_announced: bool) -> Result<Texts, OpenError> {
    if !is_announced && is_state_lost(dir) {
        let what = "it is invalid or missing, and so is its copy state-b";
        return Err(OpenError::SmallFile { file: dir.join(COPIES[0]), what });
    }
    let mut texts = fs::read(dir.join(STATE_COPY)).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default();
    for name in std::iter::once(NODE).chain(REPLACED.map(|(name, _)| name)) {
        let path = dir.join(name);
        match (fs::read(&path), texts.get(name)) {
            (Ok(found), Some(copied)) if found == copied.as_bytes() => {}
            (_, Some(_)) => warn!(file = %path.display(), "changed, corrupt or missing file; using its copy"),
            // Bytes that are not UTF-8 become a text that no parser accepts.
            (Ok(found), None) => {
                drop(texts.insert(name.into(), String::from_utf8(found).unwrap_or_default()))
            }
            (Err(error), None) if error.kind() == ErrorKind::NotFound => {}
            (Err(error), None) => return Err(FileError::of("read", &path)(error).into()),
        }
    }
    Ok(texts)
}

/// Whether a directory without a valid state once had one.
fn is_state_lost(dir: &Path) -> bool {
    let exists = |name: &str| dir.join(name).exists();
    !replaced_names().any(exists)
        && match NodeFile::read(dir) {
            Ok(Some(node)) => node.format >= EPOCH_IDS,
            Err(OpenError::Version { .. }) => false,
            _ => COPIES.into_iter().any(exists),
        }
}
