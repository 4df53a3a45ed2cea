//! Simulated disks. Files are real, and each change is recorded until it is flushed, so that a power loss can
//! undo it.

use std::collections::HashMap;
use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use libc::c_int;

use super::clock::HOSTS_MAX;
use super::raw;
use super::scheduler::World;

/// The unit that a disk writes atomically, in bytes.
const SECTOR: u64 = 512;

/// The disks of all hosts. Each is a directory named after its host's index.
#[derive(Default)]
pub(crate) struct Disks {
    /// The parent of those directories, as the simulated processes see it. Unlike `real_root`, which is in a
    /// temporary directory, it is the same in every run.
    root: PathBuf,
    real_root: PathBuf,
    /// The unflushed writes by inode, oldest first.
    bytes: HashMap<u64, Vec<Overwritten>>,
    /// The unflushed directory changes, oldest first.
    names: Vec<Renamed>,
    /// The flush latency by host, in ns: the minimum, and the maximum random addition.
    pub(crate) flush: [(u64, u64); HOSTS_MAX],
    /// The sequence number of the latest change. A flush covers the changes up to the number at its start.
    changes: u64,
    /// The counter that names the preserved copies of deleted and replaced files.
    kept: u64,
    faults: HashMap<usize, Faults>,
    /// By host: how many more file operations may start before one kills its process.
    pub(crate) kill_after: [Option<u32>; HOSTS_MAX],
    /// The processes that were killed this way.
    pub(crate) kills: u32,
}

/// The injected faults of a disk.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Faults {
    /// The disk has no free space.
    pub(crate) is_full: bool,
    /// The next flush fails.
    pub(crate) fails_to_flush: bool,
    /// Each flush takes this much longer.
    pub(crate) flush_delay: Duration,
    /// Flushes block for as long as this is set.
    pub(crate) hangs: bool,
}

/// The undo record of a write.
struct Overwritten {
    change: u64,
    at: u64,
    bytes: Vec<u8>,
    /// The file's size before the write.
    size: u64,
}

struct Renamed {
    change: u64,
    /// The directory whose flush makes this change durable.
    folder: PathBuf,
    from: Option<PathBuf>,
    to: Option<PathBuf>,
    /// A hard link to the file that was at `to`, or at `from` if there is no `to`.
    before: Option<PathBuf>,
    /// The files at `from` and `to` have swapped names.
    is_exchange: bool,
}

fn path_of(path: &CStr) -> &Path {
    Path::new(OsStr::from_bytes(path.to_bytes()))
}

impl Disks {
    pub(crate) fn new(chance: &mut Rng) -> Disks {
        // The log is still written in whole blocks. Undoing a write takes unaligned reads, which direct I/O rejects.
        headwater_wal::turn_direct_io_off();
        // An RO may get a slower disk than the RW, so that its flushes lag far behind the commit LSN.
        let flush = [(); HOSTS_MAX].map(|()| [(20_000, 400_000), (1_000_000, 10_000_000)][chance.usize(..2)]);
        Disks { flush, ..Disks::default() }
    }

    pub(crate) fn set_root(&mut self, root: &Path) {
        self.root = root.into();
        self.real_root = fs::canonicalize(root).expect("the directory exists");
    }

    /// The directory that is a host's disk.
    pub(crate) fn folder(&self, host: usize) -> PathBuf {
        self.root.join(host.to_string())
    }

    /// Swaps a host's disk for the directory `with`, or for an empty one. Its contents are durable.
    pub(crate) fn replace(&mut self, host: usize, with: Option<&Path>) -> std::io::Result<()> {
        let disk = self.folder(host);
        self.names.retain(|renamed| !renamed.folder.starts_with(&disk));
        // Deleting the files would pass their inodes, and with them their unflushed writes, to new files.
        fs::rename(&disk, self.next_kept())?;
        with.map_or_else(|| fs::create_dir(&disk), |with| fs::rename(with, &disk))
    }

    fn next_kept(&mut self) -> PathBuf {
        self.kept += 1;
        self.root.join(format!("kept-{}", self.kept))
    }

    fn is_ours(&self, path: &Path) -> bool {
        !self.root.as_os_str().is_empty() && path.starts_with(&self.root)
    }

    /// The path of an open file, if it is on a simulated disk.
    fn path(&self, fd: c_int) -> Option<PathBuf> {
        let path = fs::read_link(format!("/proc/self/fd/{fd}")).ok()?;
        Some(self.root.join(path.strip_prefix(&self.real_root).ok()?))
    }

    /// Whether a file is on a simulated disk, unlike a shared memory file for example.
    pub(crate) fn is_on_disk(&self, fd: c_int) -> bool {
        self.path(fd).is_some()
    }

    pub(crate) fn faults(&mut self, host: usize) -> &mut Faults {
        self.faults.entry(host).or_default()
    }

    /// Preserves a file that is about to be deleted or replaced, and returns the new hard link.
    fn keep(&mut self, path: &CStr) -> Option<PathBuf> {
        let kept = self.next_kept();
        (raw::link(path, &kept) == 0).then_some(kept)
    }

    fn renamed(&mut self, folder: &Path, from: Option<&Path>, to: Option<&Path>, before: Option<PathBuf>) {
        self.changes += 1;
        self.names.push(Renamed {
            change: self.changes,
            folder: folder.into(),
            from: from.map(Into::into),
            to: to.map(Into::into),
            before,
            is_exchange: false,
        });
    }

    /// Records the creation of a file, if this `open` causes one. Returns the flags for the real call:
    /// write-only becomes read-write, because undo records need the previous contents.
    pub(crate) fn opens(&mut self, path: &CStr, flags: c_int) -> c_int {
        let at = path_of(path);
        if !self.is_ours(at) {
            return flags;
        }
        if flags & libc::O_CREAT != 0 && !raw::exists(path) {
            self.renamed(at.parent().unwrap_or(at), None, Some(at), None);
        }
        if flags & libc::O_ACCMODE == libc::O_WRONLY {
            flags & !libc::O_ACCMODE | libc::O_RDWR
        } else {
            flags
        }
    }

    /// Records a rename, which may replace the file at `to`.
    pub(crate) fn renames(&mut self, from: &CStr, to: &CStr) {
        let (old, new) = (path_of(from), path_of(to));
        if self.is_ours(new) {
            let before = self.keep(to);
            self.renamed(new.parent().unwrap_or(new), Some(old), Some(new), before);
        }
    }

    /// Records that two files have swapped names.
    pub(crate) fn exchanged(&mut self, from: &CStr, to: &CStr) {
        let (old, new) = (path_of(from), path_of(to));
        self.renamed(new.parent().unwrap_or(new), Some(old), Some(new), None);
        self.names.last_mut().expect("it was just recorded").is_exchange = true;
    }

    /// Counts a file operation of `host`. Returns whether its process is to be killed instead.
    pub(crate) fn is_fatal_operation(&mut self, host: usize) -> bool {
        let is_fatal = self.kill_after[host] == Some(0);
        self.kill_after[host] = self.kill_after[host].and_then(|left| left.checked_sub(1));
        self.kills += u32::from(is_fatal);
        is_fatal
    }

    /// Records the deletion of a file.
    pub(crate) fn unlinks(&mut self, path: &CStr) {
        let at = path_of(path);
        if self.is_ours(at) {
            let before = self.keep(path);
            self.renamed(at.parent().unwrap_or(at), Some(at), None, before);
        }
    }

    /// Saves an undo record. Call it before a write or a size change.
    pub(crate) fn overwrites(&mut self, fd: c_int, at: u64, bytes: usize) {
        // An in-memory file can have the same inode number as a file on disk.
        let is_ours = |stat: &libc::stat| stat.st_mode & libc::S_IFMT == libc::S_IFREG && self.is_on_disk(fd);
        // A file without a name does not survive a power loss, and passes its inode to a later one.
        let Some(stat) = raw::stat(fd).filter(|stat| stat.st_nlink > 0 && is_ours(stat)) else { return };
        let size = stat.st_size as u64;
        let mut before = vec![0; bytes.min(size.saturating_sub(at) as usize)];
        let read = raw::read_at(fd, &mut before, at);
        before.truncate(read);
        self.changes += 1;
        let overwritten = Overwritten { change: self.changes, at, bytes: before, size };
        self.bytes.entry(stat.st_ino).or_default().push(overwritten);
    }

    /// What a flush that begins now makes durable.
    pub(crate) fn begin_flush(&self, fd: c_int) -> Flush {
        let inode = raw::stat(fd).map_or(0, |stat| stat.st_ino);
        let folder = self.path(fd).unwrap_or_default();
        Flush { inode, folder, last: self.changes }
    }

    pub(crate) fn end_flush(&mut self, flush: &Flush) {
        if let Some(changes) = self.bytes.get_mut(&flush.inode) {
            changes.retain(|overwritten| overwritten.change > flush.last);
        }
        self.names.retain(|renamed| {
            let is_flushed = renamed.change <= flush.last && renamed.folder == flush.folder;
            if is_flushed && let Some(before) = &renamed.before {
                // The deletion frees the inode, and a file that reuses it must not inherit its undo records.
                if let Some(last) = fs::symlink_metadata(before).ok().filter(|about| about.nlink() == 1) {
                    self.bytes.remove(&last.ino());
                }
                let _ = fs::remove_file(before);
            }
            !is_flushed
        });
    }
}

/// A flush in progress. It does not cover changes made after its start.
pub(crate) struct Flush {
    inode: u64,
    folder: PathBuf,
    last: u64,
}

impl World {
    /// Simulates a power loss on `host`. Each unflushed sector survives or not at random, and a random number
    /// of the latest unflushed directory changes is undone.
    pub(crate) fn lose_power(&mut self, host: usize) {
        let disk = self.disks.folder(host);
        let mut folders = vec![disk.clone()];
        while let Some(folder) = folders.pop() {
            let mut entries: Vec<_> =
                fs::read_dir(folder).into_iter().flatten().flatten().map(|e| e.path()).collect();
            entries.sort();
            for path in entries {
                let Ok(about) = fs::symlink_metadata(&path) else { continue };
                if about.is_dir() {
                    folders.push(path);
                } else if let Some(changes) = self.disks.bytes.remove(&about.ino()) {
                    self.lose_writes(&path, &changes);
                }
            }
        }
        // Directory changes reach the disk in order, so only a suffix of them is lost.
        let ours = |change: &Renamed| change.folder.starts_with(&disk);
        let unflushed = self.disks.names.iter().filter(|change| ours(change)).count();
        let mut lost = self.chance.usize(..=unflushed);
        for change in std::mem::take(&mut self.disks.names).into_iter().rev() {
            if !ours(&change) {
                self.disks.names.insert(0, change);
                continue;
            }
            if lost == 0 {
                continue;
            }
            lost -= 1;
            match (&change.from, &change.to) {
                (None, Some(to)) => drop(fs::remove_file(to)),
                (Some(from), Some(to)) if change.is_exchange => {
                    let aside = self.disks.next_kept();
                    let _ = [(to, &aside), (from, to), (&aside, from)].map(|(old, new)| fs::rename(old, new));
                }
                (Some(from), Some(to)) => drop(fs::rename(to, from)),
                _ => {}
            }
            if let (Some(before), Some(place)) = (&change.before, change.to.as_ref().or(change.from.as_ref()))
            {
                let _ = fs::rename(before, place);
            }
        }
    }

    fn lose_writes(&mut self, path: &Path, changes: &[Overwritten]) {
        let Ok(file) = File::options().write(true).open(path) else { return };
        for change in changes.iter().rev() {
            let mut at = change.at;
            let end = at + change.bytes.len() as u64;
            while at < end {
                let next = ((at / SECTOR + 1) * SECTOR).min(end);
                if self.chance.bool() {
                    let range = (at - change.at) as usize..(next - change.at) as usize;
                    let _ = file.write_all_at(&change.bytes[range], at);
                }
                at = next;
            }
            let size = file.metadata().map_or(0, |about| about.len());
            if size > change.size && self.chance.bool() {
                let _ = file.set_len(self.chance.u64(change.size..=size));
            }
        }
    }
}
