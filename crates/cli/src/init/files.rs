//! New files, which are written all together or not at all.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::failure::Failure;

const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;
/// The mode of directories and scripts.
const PRIVATE_EXECUTABLE: u32 = 0o700;

/// Files by their relative paths.
#[derive(Default)]
pub(super) struct Files(BTreeMap<PathBuf, NewFile>);

struct NewFile {
    contents: Vec<u8>,
    mode: u32,
}

impl Files {
    pub(super) fn add_public(&mut self, path: impl Into<PathBuf>, contents: impl Into<Vec<u8>>) {
        self.0.insert(path.into(), NewFile { contents: contents.into(), mode: PUBLIC });
    }

    pub(super) fn add_private(&mut self, path: impl Into<PathBuf>, contents: impl Into<Vec<u8>>) {
        self.0.insert(path.into(), NewFile { contents: contents.into(), mode: PRIVATE });
    }

    pub(super) fn add_script(&mut self, path: impl Into<PathBuf>, contents: impl Into<Vec<u8>>) {
        self.0.insert(path.into(), NewFile { contents: contents.into(), mode: PRIVATE_EXECUTABLE });
    }

    pub(super) fn contents(&self, path: &str) -> Option<&[u8]> {
        self.0.get(Path::new(path)).map(|file| &file.contents[..])
    }

    /// Writes and flushes the files. A file that exists must have the same contents. After a failure, it removes
    /// what it has created.
    pub(super) fn create_in(&self, dir: &Path) -> Result<(), Failure> {
        let mut created = Vec::new();
        let written = self.write(dir, &mut created);
        if written.is_err() {
            for path in created.iter().rev() {
                let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
            }
        }
        written
    }

    fn write(&self, dir: &Path, created: &mut Vec<PathBuf>) -> Result<(), Failure> {
        let dir = std::path::absolute(dir).map_err(Failure::file("resolve", dir))?;
        for (name, file) in &self.0 {
            let path = dir.join(name);
            if !fs::read(&path).is_ok_and(|existing| existing == file.contents) {
                create_parents(&path, created)?;
                file.create(&path, created).map_err(Failure::file("create", &path))?;
            }
        }
        created.iter().filter_map(|path| path.parent()).try_for_each(flush_directory)
    }
}

impl NewFile {
    fn create(&self, path: &Path, created: &mut Vec<PathBuf>) -> io::Result<()> {
        let mut file = File::options().write(true).create_new(true).mode(self.mode).open(path)?;
        created.push(path.into());
        // The umask may have removed permissions.
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.write_all(&self.contents)?;
        file.sync_all()
    }
}

fn create_parents(path: &Path, created: &mut Vec<PathBuf>) -> Result<(), Failure> {
    let missing = Vec::from_iter(path.ancestors().skip(1).take_while(|dir| !dir.exists()));
    for dir in missing.into_iter().rev() {
        DirBuilder::new().mode(PRIVATE_EXECUTABLE).create(dir).map_err(Failure::file("create", dir))?;
        created.push(dir.into());
    }
    Ok(())
}

pub(super) fn flush_directory(dir: &Path) -> Result<(), Failure> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(Failure::file("flush", dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_leaves_the_directory_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("z"), "old").unwrap();
        let mut files = Files::default();
        files.add_private("a/b/c", "first");
        files.add_private("z", "new");
        files.create_in(dir.path()).unwrap_err();
        assert!(!dir.path().join("a").exists());
        assert_eq!(fs::read(dir.path().join("z")).unwrap(), b"old");
        files.add_private("z", "old");
        files.create_in(dir.path()).unwrap();
        assert_eq!(fs::read(dir.path().join("a/b/c")).unwrap(), b"first");
    }
}
