//! Copies data directories.

use std::path::Path;
use std::{fs, io};

/// Copies the regular files in a directory and its subdirectories.
pub fn copy_all(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, kind) = (entry.path(), entry.file_type()?);
        let to = to.join(from.file_name().unwrap_or_default());
        if kind.is_dir() {
            copy_all(&from, &to)?;
        } else if kind.is_file() {
            fs::copy(&from, &to)?;
        }
    }
    Ok(())
}

/// Copies a data directory as a file system snapshot would, so that its node cannot tell that it is a copy.
pub fn snapshot_all(from: &Path, to: &Path) -> io::Result<()> {
    copy_all(from, to)?;
    let mut marks = [to.join("log.flushed"), to.join("data/log.flushed")].into_iter();
    marks.find(|mark| mark.exists()).map_or(Ok(()), fs::remove_file)
}
