//! Whether a node on this file system survives a full disk (W5), and notices a copy of its directory (F17).

use std::path::Path;

use headwater_wal::CopyOnWrite;

use super::Check;

pub(super) fn copy_on_write(dir: &Path) -> Check {
    let check = format!("copy-on-write in {}", dir.display());
    match tempfile::tempfile_in(dir).and_then(|probe| CopyOnWrite::inspect(dir, &probe)) {
        Ok(CopyOnWrite::Disabled) => {
            Check::ok(&check, "btrfs, with NOCOW for WAL segments; avoid snapshots".into())
        }
        Ok(CopyOnWrite::Segment(file)) => Check::warn(
            &check,
            format!("btrfs, and {} lacks NOCOW", file.display()),
            "a full disk can stop the node until it starts a new segment; restart or switch over the RW",
        ),
        Ok(CopyOnWrite::Always(name)) => Check::warn(
            &check,
            format!("{name} needs free space for each overwrite"),
            "a full disk stops the node; use ext4 or XFS, or monitor free space",
        ),
        Ok(_) => Check::ok(&check, "not detected".into()),
        Err(error) => {
            Check::warn(&check, error.to_string(), "pass an existing directory, and run as the node's user")
        }
    }
}

/// A warning if the file system records no creation times.
pub(super) fn creation_times(dir: &Path) -> Option<Check> {
    dir.metadata().ok()?.created().err().map(|_| {
        Check::warn(
            &format!("creation times in {}", dir.display()),
            "not recorded".into(),
            "a node cannot notice that its data directory is a restored copy; use ext4, XFS or btrfs",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_creation_times_has_a_warning() {
        assert!(creation_times(Path::new("/proc")).is_some());
        assert!(creation_times(tempfile::tempdir().unwrap().path()).is_none());
    }
}
