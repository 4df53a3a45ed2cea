//! Optional paths.
//!
//! Release 0.1.0 read the words for [off](is_off) as relative paths. Such a path stays in use if it holds data.

use std::path::Path;

use crate::{InvalidValue, is_off};

/// Returns `None` if `path` is a word for off and no such file exists.
pub fn file(path: &Path) -> Result<Option<&Path>, InvalidValue> {
    optional(path, || path.is_file())
}

/// Returns `None` if `path` is `none`, or another word for off and no such directory has entries.
pub fn directory(path: &Path) -> Result<Option<&Path>, InvalidValue> {
    let is_empty = || path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    // A link counts even while its target is not mounted.
    optional(path, || path.as_os_str() != "none" && (path.is_symlink() || path.is_dir() && !is_empty()))
}

fn optional(path: &Path, is_in_use: impl FnOnce() -> bool) -> Result<Option<&Path>, InvalidValue> {
    match path.to_str() {
        Some("") => Err(InvalidValue::expected("a path, or none", "")),
        Some(word) if is_off(word) && !is_in_use() => Ok(None),
        _ => Ok(Some(path)),
    }
}
