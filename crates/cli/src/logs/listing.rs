//! The contents of one directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::versions::{PADDED_DIGITS, version_digits};
use crate::failure::Failure;

/// A directory's children, sorted by name. Symbolic links count as their targets.
pub(super) struct Listing {
    pub(super) path: PathBuf,
    pub(super) dirs: Vec<PathBuf>,
    /// Everything else, including broken links.
    pub(super) files: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn read(path: &Path) -> Result<Listing, Failure> {
        let list = || -> io::Result<Listing> {
            let (mut dirs, mut files) = (Vec::new(), Vec::new());
            for child in fs::read_dir(path)? {
                let child = child?;
                let kind = child.file_type()?;
                let is_dir = kind.is_dir() || (kind.is_symlink() && child.path().is_dir());
                if is_dir { &mut dirs } else { &mut files }.push(child.path());
            }
            dirs.sort();
            files.sort();
            Ok(Listing { path: path.to_owned(), dirs, files })
        };
        list().map_err(Failure::file("read the directory", path))
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.dirs.iter().chain(&self.files).any(|child| child.ends_with(name))
    }

    /// The `NUMBER.json` files, each with its digits.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&str, &Path)> {
        self.files.iter().filter_map(|file| Some((version_digits(base_name(file))?, file.as_path())))
    }

    pub(super) fn has_versions(&self) -> bool {
        self.versions().next().is_some()
    }

    /// Number of versions that are zero-padded, as Delta Lake and `export` write them.
    pub(super) fn padded_versions(&self) -> usize {
        self.versions().filter(|(digits, _)| digits.len() == PADDED_DIGITS).count()
    }

    /// Number of children that are not versions.
    pub(super) fn others(&self) -> u64 {
        (self.dirs.len() + self.files.len() - self.versions().count()) as u64
    }
}

/// The last component of `path`; empty if it is not UTF-8.
pub(super) fn base_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}
