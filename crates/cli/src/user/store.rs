//! Replaces the users file atomically.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use headwater_security::UsersFile;
use tempfile::NamedTempFile;

use crate::failure::Failure;

/// Applies `change` to the file, and keeps its mode, its owner and symbolic links to it. A new file has mode 0600.
pub(super) fn edit<T>(
    path: &Path,
    change: impl FnOnce(&mut UsersFile) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let target = if path.is_symlink() { path.canonicalize() } else { std::path::absolute(path) };
    let target = target.map_err(Failure::file("resolve", path))?;
    let parent = target.parent().unwrap_or(&target);
    // Concurrent edits lock the directory, because each one replaces the file.
    let directory = File::open(parent).map_err(Failure::file("open", parent))?;
    directory.lock().map_err(Failure::file("lock", parent))?;

    let existing = match target.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        metadata => Some(metadata.map_err(Failure::file("read", path))?),
    };
    let unreadable = |why: String| Failure::file("edit", path)(io::Error::other(why));
    let mut users = match &existing {
        Some(metadata) if !metadata.is_file() => return Err(unreadable("not a regular file".into())),
        Some(_) => UsersFile::read(&target).map_err(|error| unreadable(error.why))?,
        None => UsersFile::default(),
    };
    let result = change(&mut users)?;

    let mut draft = NamedTempFile::new_in(parent).map_err(Failure::file("create a file in", parent))?;
    if let Some(metadata) = existing {
        fchown(&draft, Some(metadata.uid()), Some(metadata.gid()))
            .and_then(|()| draft.as_file().set_permissions(metadata.permissions()))
            .map_err(Failure::file("keep the owner and mode of", path))?;
    }
    let replace = || {
        draft.write_all(users.to_string().as_bytes())?;
        draft.as_file().sync_all()?;
        draft.persist(&target)?;
        directory.sync_all()
    };
    replace().map_err(Failure::file("replace", path))?;
    Ok(result)
}
