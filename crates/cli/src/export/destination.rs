//! Lays out an export's directory and makes it durable.
//!
//! The staging directory is created first and the manifest last, so `import` recognizes an interrupted export.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use headwater_protocol::ShardName;

use super::shard::Exported;
use crate::failure::Failure;
use crate::logs::manifest::{self, Manifest};

/// An export in progress.
pub(super) struct Destination<'a> {
    root: &'a Path,
    /// The staging directory, relative to `root`.
    staging: String,
    /// Opened before the first write, because `syncfs` may omit earlier write errors.
    handle: File,
}

/// Fails unless `dir` is empty or does not exist.
pub(super) fn check_empty(dir: &Path) -> Result<(), Failure> {
    match fs::read_dir(dir).and_then(|mut children| children.next().transpose()) {
        Ok(Some(child)) => Err(Failure::Failed(format!(
            "cannot export: {} exists; choose a new or empty directory",
            child.path().display()
        ))),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::file("read", dir)(error)),
        _ => Ok(()),
    }
}

impl<'a> Destination<'a> {
    pub(super) fn create(root: &'a Path, shards: &[ShardName]) -> Result<Self, Failure> {
        let staging = manifest::staging_name(shards);
        let dir = root.join(&staging);
        fs::create_dir_all(root).map_err(Failure::file("create", root))?;
        // Of two concurrent exports to one directory, the second fails here.
        fs::create_dir(&dir).map_err(Failure::file("create", &dir))?;
        let handle = File::open(root).map_err(Failure::file("open", root))?;
        Ok(Destination { root, staging, handle })
    }

    /// Where to write the shard with that index.
    pub(super) fn shard_dir(&self, index: usize) -> PathBuf {
        self.root.join(&self.staging).join(index.to_string())
    }

    /// Completes the export, given each shard's result. A deleted shard is left out.
    pub(super) fn commit(self, exported: &[Exported]) -> Result<(), Failure> {
        self.flush()?;
        let (mut shards, mut failed) = (Vec::new(), Vec::new());
        for Exported { name, dir, result, .. } in exported {
            let name = name.as_str().to_owned();
            match result {
                Ok(Some(written)) => shards.push(manifest::Shard {
                    path: self.publish(dir, &name),
                    name,
                    first: written.first,
                    last: written.last,
                    checksum: written.checksum.hex(),
                }),
                Ok(None) => {}
                Err(_) => failed.push(name),
            }
        }
        let json = serde_json::to_string_pretty(&Manifest::new(shards, failed)).expect("the paths are UTF-8");
        let dir = self.root.join(&self.staging);
        let file = dir.with_extension(manifest::EXTENSION);
        let temporary = dir.join("manifest.tmp");
        fs::write(&temporary, json + "\n").map_err(Failure::file("write", &temporary))?;
        self.flush()?;
        fs::rename(&temporary, &file).map_err(Failure::file("create", &file))?;
        // This fails, as intended, if shards remain in it.
        let _ = fs::remove_dir(dir);
        self.handle.sync_all().map_err(Failure::file("flush", &file))
    }

    /// Gives a shard's directory the shard's name if possible, and returns its relative path.
    ///
    /// The file system decides: it may limit length or characters, or ignore case. `rename` cannot replace
    /// another shard's directory, which is never empty.
    fn publish(&self, dir: &Path, name: &str) -> PathBuf {
        let is_component = !name.contains('/') && name != "." && name != "..";
        // The shard may be newer than the choice of the staging directory.
        let is_free = !manifest::collides(name, &self.staging);
        if is_component && is_free && fs::rename(dir, self.root.join(name)).is_ok() {
            name.into()
        } else {
            dir.strip_prefix(self.root).expect("it is in the staging directory").into()
        }
    }

    fn flush(&self) -> Result<(), Failure> {
        rustix::fs::syncfs(&self.handle).map_err(|error| Failure::file("flush", self.root)(error.into()))
    }
}
