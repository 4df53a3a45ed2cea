//! Lays out an export's directory and makes it durable.
//!
//! The staging directory is created first and the manifest last, so `import` recognizes an interrupted export.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use headwater_protocol::ShardName;

use super::shard::Written;
use crate::failure::Failure;
use crate::logs::manifest::{self, Manifest};

/// An export in progress.
pub(super) struct Destination<'a> {
    root: &'a Path,
    shards: &'a [ShardName],
    /// The staging directory, relative to `root`.
    staging: PathBuf,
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
    pub(super) fn create(root: &'a Path, shards: &'a [ShardName]) -> Result<Self, Failure> {
        let staging = PathBuf::from(manifest::staging_name(shards));
        let dir = root.join(&staging);
        fs::create_dir_all(root).map_err(Failure::file("create", root))?;
        // Of two concurrent exports to one directory, the second fails here.
        fs::create_dir(&dir).map_err(Failure::file("create", &dir))?;
        let handle = File::open(root).map_err(Failure::file("open", root))?;
        Ok(Destination { root, shards, staging, handle })
    }

    /// Where to write the shard with that index.
    pub(super) fn shard_dir(&self, index: usize) -> PathBuf {
        self.root.join(self.numbered(index))
    }

    /// Completes the export, given each shard's result. A deleted shard is left out.
    pub(super) fn commit(self, results: &[Result<Option<Written>, Failure>]) -> Result<(), Failure> {
        self.flush()?;
        let (mut shards, mut failed) = (Vec::new(), Vec::new());
        for (index, result) in results.iter().enumerate() {
            let name = self.shards[index].as_str().to_owned();
            match result {
                Ok(Some(written)) => shards.push(manifest::Shard {
                    path: self.publish(index, &name),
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
    fn publish(&self, index: usize, name: &str) -> PathBuf {
        let is_component = !name.contains('/') && name != "." && name != "..";
        if is_component && fs::rename(self.shard_dir(index), self.root.join(name)).is_ok() {
            name.into()
        } else {
            self.numbered(index)
        }
    }

    fn numbered(&self, index: usize) -> PathBuf {
        self.staging.join(index.to_string())
    }

    fn flush(&self) -> Result<(), Failure> {
        rustix::fs::syncfs(&self.handle).map_err(|error| Failure::file("flush", self.root)(error.into()))
    }
}
