//! A small file system, for disk-full tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A tmpfs of limited size. Dropping it unmounts it.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Creates the directory `at`, and mounts a tmpfs of `bytes` bytes on it. This usually requires root.
    pub fn mount(at: &Path, bytes: u64) -> Result<SmallDisk, String> {
        fs::create_dir(at).map_err(|error| error.to_string())?;
        let size = format!("size={bytes}");
        let mut mount = Command::new("mount");
        let mounted = mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(at).output();
        match mounted {
            Ok(output) if output.status.success() => Ok(SmallDisk(at.into())),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: the node on it is killed afterwards, where a test fails.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
