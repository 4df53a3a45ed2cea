//! A disk that can be filled.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A file system of its own, in memory. Unmounted when dropped.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts one of so many bytes on a new folder. An error says why that cannot be had: in general, because it takes root.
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

    /// Where it is.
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
