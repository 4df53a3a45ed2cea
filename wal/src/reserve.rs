//! The failover reserve: preallocated files with which a node on a full disk can persist a promise, a member list
//! and a commit mode, and start or follow one new epoch.
//!
//! A spare is overwritten and renamed, never deleted to make room: the program that filled the disk could take the
//! freed blocks first, and ext4 may keep them for root.
//!
//! - A spare gets its name only once it is allocated, so using one needs no lock against [`Reserve::replenish`].
//! - The spare segment holds only zeros.
//! - Spares are not flushed. One that a power loss has shortened is replaced.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags};

use crate::durable::flush_all;
use crate::error::FileError;
use crate::segment::{self, BLOCK_BYTES, TEMP_EXTENSION, allocate, remove_if_exists, sync_dir};

const SEGMENT: &str = "reserve.segment";
/// Spares for the small files, one block each. A replaced file is exchanged with its spare and becomes the new spare,
/// so only creating a file uses one up, such as a copy of the state.
const SMALL_FILES: [&str; 5] = ["reserve.1", "reserve.2", "reserve.3", "reserve.4", "reserve.5"];

/// Maintains a directory's spare files.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    state: Mutex<Option<State>>,
}

#[derive(Debug)]
struct State {
    /// The size of a segment file.
    file_bytes: u64,
    /// Whether this process has seen that the spare segment is allocated. A copy of a directory may be sparse.
    is_verified: bool,
}

impl Reserve {
    pub(crate) fn set_file_bytes(&self, file_bytes: u64) {
        let mut state = self.state.lock();
        state.get_or_insert(State { file_bytes, is_verified: false }).file_bytes = file_bytes;
    }

    /// The size of a segment file, once the directory has a log.
    pub(crate) fn file_bytes(&self) -> Option<u64> {
        Some(self.state.lock().as_ref()?.file_bytes)
    }

    /// The free space in `dir`, if another segment does not fit in it.
    pub(crate) fn low_space(&self, dir: &Path) -> Option<u64> {
        let file_bytes = self.file_bytes()?;
        free_bytes(dir).ok().filter(|free| *free < file_bytes)
    }

    /// Creates the missing spares. Costs one `stat` for each that exists.
    pub(crate) fn replenish(&self, dir: &Path) -> Result<(), FileError> {
        let mut state = self.state.lock();
        let Some(State { file_bytes, ref mut is_verified }) = *state else { return Ok(()) };
        for spare in SMALL_FILES.map(|name| dir.join(name)).iter().filter(|spare| length(spare) == 0) {
            // With a nonzero byte, a copy of the file is not sparse.
            create(spare, BLOCK_BYTES as u64, b"\n")?;
        }
        match segment(dir, file_bytes) {
            Some(_) if *is_verified => {}
            Some(spare) => {
                let file = File::options().write(true).open(&spare).map_err(FileError::of("open", &spare))?;
                if let Err(error) = segment::reserve(&file, file_bytes) {
                    remove_if_exists(&spare)?;
                    return Err(FileError::of("reserve space for", &spare)(error));
                }
            }
            None => {
                remove_if_exists(&dir.join(SEGMENT))?;
                // A failing allocation would briefly take all the space that is left.
                check_free(dir, file_bytes)?;
                create(&dir.join(SEGMENT), file_bytes, &[])?;
            }
        }
        *is_verified = true;
        Ok(())
    }
}

/// The spare segment, if there is one of this size.
pub(crate) fn segment(dir: &Path, file_bytes: u64) -> Option<PathBuf> {
    Some(dir.join(SEGMENT)).filter(|spare| length(spare) == file_bytes)
}

/// Atomically replaces or creates `path` by way of a spare. Returns false if there is none. The caller flushes the
/// directory.
pub(crate) fn write_small_file(path: &Path, bytes: &[u8]) -> Result<bool, FileError> {
    let mut spares = SMALL_FILES.iter().map(|name| path.with_file_name(name));
    let (Some(dir), Some(spare)) = (path.parent(), spares.find(|spare| length(spare) > 0)) else {
        return Ok(false);
    };
    // Until an earlier exchange is durable, a power loss would make this spare the current file again.
    sync_dir(dir)?;
    let file = File::options().write(true).open(&spare).map_err(FileError::of("open", &spare))?;
    let write = || {
        file.write_all_at(bytes, 0)?;
        file.set_len(bytes.len() as u64)?;
        flush_all(&file)?;
        // The exchange fails if `path` is new, or if the file system does not support it.
        rustix::fs::renameat_with(CWD, &spare, CWD, path, RenameFlags::EXCHANGE)
            .or_else(|_| fs::rename(&spare, path))
    };
    write().map(|()| true).map_err(FileError::of("write", path))
}

/// Fails with a disk-full error if a segment file of `file_bytes` does not fit in the free space.
pub(crate) fn check_free(dir: &Path, file_bytes: u64) -> Result<(), FileError> {
    if free_bytes(dir)? < file_bytes {
        return Err(FileError::of("reserve a segment in", dir)(io::Error::from(ErrorKind::StorageFull)));
    }
    Ok(())
}

pub(crate) fn free_bytes(dir: &Path) -> Result<u64, FileError> {
    let disk = rustix::fs::statvfs(dir).map_err(FileError::of("read the free space of", dir))?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn create(spare: &Path, bytes: u64, contents: &[u8]) -> Result<(), FileError> {
    let temp = spare.with_extension(TEMP_EXTENSION);
    let created = allocate(&temp, bytes).and_then(|file| {
        let named = file.write_all_at(contents, 0).and_then(|()| fs::rename(&temp, spare));
        named.map_err(FileError::of("write", spare))
    });
    // If the removal fails, the next attempt reuses the file.
    created.inspect_err(|_| drop(fs::remove_file(&temp)))
}

/// The file's length; 0 if it is missing.
fn length(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |metadata| metadata.len())
}
