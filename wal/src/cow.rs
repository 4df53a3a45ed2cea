//! Copy-on-write file systems.
//!
//! The WAL overwrites preallocated blocks, and relies on that never needing more space (W5). A copy-on-write file
//! system allocates a new block for each overwrite. btrfs can turn this off per file, but only while the file is empty.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{IFlags, fstatfs, ioctl_getflags, ioctl_setflags};

use crate::segment::SEGMENT_EXTENSION;

/// `f_type` values of statfs(2).
const BTRFS: u32 = 0x9123_683e;
const OTHERS: [(u32, &str); 3] = [(0x2fc1_2fc1, "ZFS"), (0xca45_1a4e, "bcachefs"), (0x3434, "NILFS")];
/// `FS_NOCOMP_FL`, which rustix does not name.
const NO_COMPRESSION: IFlags = IFlags::from_bits_retain(0x400);

/// Whether overwriting the WAL in a directory needs free space.
#[derive(Debug)]
pub enum CopyOnWrite {
    /// The file system is not known to be copy-on-write.
    No,
    /// btrfs, with NOCOW in effect.
    Disabled,
    /// btrfs, and this segment, the newest, lacks NOCOW.
    Segment(PathBuf),
    /// This file system copies on write, and the node cannot turn that off.
    Always(&'static str),
}

impl CopyOnWrite {
    /// Inspects `dir`, which may be in use. `probe` is an empty scratch file in it.
    pub fn inspect(dir: &Path, probe: &File) -> io::Result<CopyOnWrite> {
        let file_system = file_system(probe)?;
        if file_system != BTRFS {
            let known = OTHERS.iter().find(|(other, _)| *other == file_system);
            return Ok(known.map_or(CopyOnWrite::No, |(_, name)| CopyOnWrite::Always(name)));
        }
        if disable(probe).is_err() || !is_nocow(probe)? {
            return Ok(CopyOnWrite::Always("btrfs"));
        }
        let files = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|found| found == SEGMENT_EXTENSION);
        Ok(match files.into_iter().filter(is_segment).max() {
            Some(newest) if !is_nocow(&File::open(&newest)?)? => CopyOnWrite::Segment(newest),
            _ => CopyOnWrite::Disabled,
        })
    }
}

/// Sets NOCOW on an empty file on btrfs. Does nothing on other file systems.
pub(crate) fn disable(file: &File) -> io::Result<()> {
    if file_system(file)? != BTRFS {
        return Ok(());
    }
    // btrfs rejects NOCOW while the file has a compression attribute, even in the call that clears the attribute.
    let inherited = ioctl_getflags(file)?;
    let flags = inherited - IFlags::COMPRESSED - NO_COMPRESSION;
    if flags != inherited {
        ioctl_setflags(file, flags)?;
    }
    Ok(ioctl_setflags(file, flags | IFlags::NOCOW)?)
}

fn is_nocow(file: &File) -> io::Result<bool> {
    Ok(ioctl_getflags(file)?.contains(IFlags::NOCOW))
}

pub(crate) fn file_system(file: &File) -> io::Result<u32> {
    Ok(fstatfs(file)?.f_type as u32)
}
