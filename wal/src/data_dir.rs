//! A node's data directory, with the same layout in both roles.
//!
//! | name | contents |
//! | --- | --- |
//! | `<first LSN>.wal` | a log segment (`segment.rs`) |
//! | `lock` | locked by the process that has the directory open |
//! | `node` | the node id, generated when the directory was empty, and the log format (`node_file.rs`) |
//! | `state-a`, `state-b` | that id and format, the promise, the member list, the commit mode, the doubt and the absence (`data_dir/small_files.rs`) |
//! | `pledge`, `members`, `commit`, `doubt`, `doubt-limit`, `restored-commit`, `state.creating` | the same in log formats 1 to 3, until the directory is opened (`data_dir/migrate.rs`) |
//! | `<from LSN>.checkpoint` | a checkpoint (`checkpoint.rs`) |
//! | `<from LSN>.damaged` | a quarantined checkpoint |
//! | `<from LSN>.partial` | a checkpoint being downloaded from another node |
//! | `<from LSN>.adopting` | such a checkpoint while it replaces the log (`data_dir/adopt.rs`) |
//! | `history/` | the evicted entries (`layers.rs`) |
//! | `history.staged/` | fetched layers that enter `history/` when such a checkpoint replaces the log |
//! | `history.repair/` | fetched layers that replace corrupt ones |
//! | `log.origin` | where the log starts after such a checkpoint |
//! | `log.copied` | how much of an RO's log is durable (`marker.rs`) |
//! | `log.flushed` | a recent flushed LSN, and whether the directory is a copy (`flush_mark.rs`) |
//! | `reserve.*` | disk space for a failover (`reserve.rs`) |
//! | `clock` | the time that retention trusts (`data_dir/clock_file.rs`) |
//! | `<why>-<n>/` | quarantined files, whose layers may be reused (`data_dir/reuse.rs`) |
//! | `<why>-<n>.moving/` | a quarantine in progress |

pub(crate) mod absence;
mod adopt;
mod budget;
mod clock_file;
pub(crate) mod doubt;
mod erasure;
mod migrate;
pub(crate) mod moved;
pub(crate) mod read_only;
mod reuse;
mod small_files;
mod state;
pub(crate) mod stored_mode;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use headwater_protocol::order::Pledge;
use headwater_protocol::replication::{MemberList, Members};
use headwater_protocol::{CommitMode, Epoch, Lsn};
use parking_lot::Mutex;
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use self::adopt::{ADOPTING, STAGED};
use self::erasure::Erasure;
use self::small_files::{COMMIT, DOUBT, MEMBERS, PLEDGE, SmallFiles};
use crate::checkpoint::DAMAGED;
use crate::dir_watch::{self, DirWatch};
use crate::error::{FileError, OpenError};
use crate::health::DiskHealth;
use crate::layers;
use crate::node_file::NodeFile;
use crate::recover::Doubt;
use crate::reserve::{self, Reserve};
use crate::segment::{
    BLOCK_BYTES, SEGMENT_EXTENSION, STATE_COPY, TEMP_EXTENSION, files_with, remove_temp_files, sync_dir,
};
use crate::space::Space;

const LOCK_FILE: &str = "lock";
const ORIGIN_FILE: &str = "log.origin";

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Changes only under `changing_node`.
    node: Mutex<Uuid>,
    locked: Instant,
    /// Held while the file `node` is written, so that readers of `node` do not wait for the disk, and while a promise is
    /// raised. Lock it first.
    changing_node: Mutex<()>,
    files: SmallFiles,
    assumed_commit: Mutex<Option<CommitMode>>,
    /// The stored limit of the doubt, once recovery has checked it. A status reads it without waiting for the disk.
    doubt_limit: Mutex<Option<Lsn>>,
    /// Serializes access to the file `clock`, which has no copy and uses no spare.
    clock_file: Mutex<()>,
    pub(crate) reserve: Reserve,
    pub(crate) space: Space,
    erasure: Mutex<Erasure>,
    health: DiskHealth,
    /// A checkpoint that starts at or after this LSN is due.
    pub(crate) checkpoint_request: Mutex<Lsn>,
    _lock: File,
}

impl DataDir {
    /// Creates the directory if necessary, locks it, and completes an interrupted quarantine or
    /// [adoption](DataDir::adopt).
    ///
    /// Returns [`OpenError::InUse`] if another process has locked it, and [`OpenError::Unwritable`] if it is
    /// unusable.
    pub fn open(path: &Path) -> Result<DataDir, OpenError> {
        let unwritable = |source: io::Error| OpenError::Unwritable { dir: path.to_owned(), source };
        let missing = path.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists());
        let missing: Vec<_> = missing.collect();
        // Owner only: the directory holds the log, and a socket that gives access to the node's memory.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(unwritable)?;
        for parent in missing.iter().filter_map(|dir| dir.parent()) {
            sync_dir(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?;
        }
        let file = File::options().create(true).truncate(false).write(true).open(path.join(LOCK_FILE));
        let lock = file.map_err(unwritable)?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Err(OpenError::InUse(path.to_owned())),
            Err(error) => return Err(unwritable(error.into())),
        }
        let locked = Instant::now();
        dir_watch::forget(path);
        remove_temp_files(path)?;
        let files = SmallFiles::open(path)?;
        for target in files_with(path, &[MOVING])? {
            move_log(path, &files, &target)?;
        }
        let node = Mutex::new(files.node());
        let dir = DataDir {
            path: path.to_owned(),
            node,
            locked,
            changing_node: Mutex::new(()),
            files,
            assumed_commit: Mutex::default(),
            doubt_limit: Mutex::default(),
            clock_file: Mutex::new(()),
            reserve: Reserve::default(),
            space: Space::default(),
            erasure: Mutex::default(),
            health: DiskHealth::default(),
            checkpoint_request: Mutex::default(),
            _lock: lock,
        };
        dir.complete_adoption(None)?;
        Ok(dir)
    }

    /// The state of its disk.
    pub fn health(&self) -> &DiskHealth {
        &self.health
    }

    /// Makes a checkpoint due once the state has reached `lsn`, unless one starts there or later.
    pub fn request_checkpoint(&self, lsn: Lsn) {
        let mut request = self.checkpoint_request.lock();
        *request = lsn.max(*request);
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The node id. An epoch's start records it for the epoch's RW.
    pub fn node(&self) -> Uuid {
        *self.node.lock()
    }

    /// Gives the node a new id, durably, and keeps its files: it may lack what was acknowledged under the old one (F3).
    pub fn renew_node_id(&self) -> Result<Uuid, FileError> {
        let _changing = self.changing_node.lock();
        let id = Uuid::new_v4();
        self.files.set_node(id)?;
        *self.node.lock() = id;
        Ok(id)
    }

    /// When the directory was locked. No earlier process has used it since.
    pub fn locked(&self) -> Instant {
        self.locked
    }

    /// The node's promise: it neither serves nor follows an earlier epoch.
    pub fn pledge(&self) -> Result<Pledge, OpenError> {
        self.read_json(PLEDGE)
    }

    /// Persists a promise.
    pub fn set_pledge(&self, pledge: Pledge) -> Result<(), FileError> {
        self.write_json(PLEDGE, &pledge)
    }

    /// Persists a promise, unless a later one is stored. Concurrent calls thus leave the latest, in any order.
    pub fn raise_pledge(&self, pledge: Pledge) -> Result<(), FileError> {
        let _changing = self.changing_node.lock();
        if self.pledge().is_ok_and(|stored| stored.epoch > pledge.epoch) {
            return Ok(());
        }
        self.set_pledge(pledge)
    }

    /// The member list, as last received, or as this node persisted it while it was the RW.
    pub fn members(&self) -> Result<Members, OpenError> {
        self.read_json(MEMBERS)
    }

    /// The member list and the log formats that were stored with it.
    pub fn member_list(&self) -> Result<MemberList, OpenError> {
        self.read_json(MEMBERS)
    }

    /// Persists the member list and its members' log formats.
    pub fn set_member_list(&self, members: &MemberList) -> Result<(), FileError> {
        self.write_json(MEMBERS, members)
    }

    /// The default commit mode of the latest RW that this node followed or was; `None` if there was none.
    pub fn commit(&self) -> Result<Option<CommitMode>, OpenError> {
        self.read_json(COMMIT)
    }

    /// Persists the default commit mode.
    pub fn set_commit(&self, commit: CommitMode) -> Result<(), FileError> {
        self.write_json(COMMIT, &commit)?;
        *self.assumed_commit.lock() = None;
        Ok(())
    }

    /// Makes the stored commit mode override the nodes' settings, without a new revision of the member list.
    pub fn pin_commit(&self) -> Result<(), OpenError> {
        let mut members = self.member_list()?;
        members.annotations.commit_pinned = true;
        Ok(self.set_member_list(&members)?)
    }

    /// The commit mode from which this node derives promotion quorums.
    pub fn quorum_commit(&self) -> Result<Option<CommitMode>, OpenError> {
        let stored = self.commit()?;
        Ok(self.assumed_commit.lock().or(stored))
    }

    /// Replaces [`DataDir::quorum_commit`] until a mode is persisted. The stored one stays, so that an RW still sees
    /// that its members may know only that one.
    pub fn assume_commit(&self, commit: CommitMode) {
        *self.assumed_commit.lock() = Some(commit);
    }

    /// Where this node's log starts, even if its first segment covers earlier LSNs: the start LSN of the
    /// checkpoint that it took from another node, or zero.
    pub fn origin(&self) -> Result<Lsn, OpenError> {
        read_origin(&self.path)
    }

    fn set_origin(&self, origin: Lsn) -> Result<(), FileError> {
        self.files.write_without_copy(ORIGIN_FILE, origin.get().to_string().as_bytes())
    }

    fn read_json<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, OpenError> {
        self.files
            .read(name)
            .map_or_else(|| Ok(T::default()), |json| parse(self.path.join(name), json.as_bytes()))
    }

    fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), FileError> {
        let json = serde_json::to_string(value).map_err(FileError::of("write", &self.path.join(name)))?;
        self.files.write(name, json)
    }

    /// Like [`DataDir::write_json`], but a full disk only keeps the value in memory until the next write.
    fn write_or_remember(&self, name: &str, value: &impl Serialize) -> Result<(), FileError> {
        let json = serde_json::to_string(value).map_err(FileError::of("write", &self.path.join(name)))?;
        match self.files.write(name, json.clone()) {
            Err(error) if error.is_disk_full() => self.files.remember(name, json),
            written => written?,
        }
        Ok(())
    }

    /// Fails with a disk-full error if a segment of this size is neither reserved nor fits in the free space.
    pub fn check_room(&self, segment_bytes: u64) -> Result<(), FileError> {
        let file_bytes = segment_bytes + BLOCK_BYTES as u64;
        match reserve::segment(&self.path, file_bytes) {
            Some(_) => Ok(()),
            None => reserve::check_free(&self.path, file_bytes),
        }
    }

    /// Sets the segment size for the failover reserve. Nothing is reserved until it is known.
    pub(crate) fn size_reserve(&self, segment_bytes: u64) {
        self.reserve.set_file_bytes(segment_bytes + BLOCK_BYTES as u64);
    }

    /// Reserves any missing disk space for a failover, and records the outcome and any lack of free space.
    pub(crate) fn replenish_reserve(&self) {
        if self.is_in_place() {
            self.health.set_reserve_error(self.reserve.replenish(&self.path).err().as_ref());
            self.health.set_low_space(self.reserve.low_space(&self.path));
        }
    }

    /// Verifies the node's state on the disk, and repairs it from memory (F19).
    pub(crate) fn scrub_state(&self) -> Result<(), FileError> {
        if self.is_in_place() {
            (0..self.files.scrub()?).for_each(|_| self.health.count_corruption());
        }
        Ok(())
    }

    /// A directory without its lock file was deleted or replaced, and is no longer this node's.
    fn is_in_place(&self) -> bool {
        self.path.join(LOCK_FILE).exists()
    }

    /// Whether the directory contains any log or checkpoint files.
    pub fn has_log(&self) -> Result<bool, FileError> {
        Ok(!files_of_log(&self.path)?.is_empty())
    }

    /// The log is committed up to this LSN, even if no record says so. It is the latest horizon of the layers (H3).
    pub(crate) fn known_committed(&self) -> Result<Lsn, FileError> {
        let layers = layers::list(&self.path.join(layers::DIRECTORY))?;
        Ok(layers.iter().map(|layer| layer.horizon).max().unwrap_or_default())
    }

    /// Whether a fetched checkpoint is replacing the log, so that the files of both are incomplete.
    pub(crate) fn is_adopting(&self) -> Result<bool, FileError> {
        Ok(!files_with(&self.path, &[ADOPTING])?.is_empty())
    }

    /// Quarantines the log in a new subdirectory whose name starts with `why`, so that the node can
    /// resynchronize and an operator can inspect the files (E1). Returns the subdirectory, or `None` if there
    /// was nothing to move.
    ///
    /// The node gets a new id, because it lacks the records that others expect under the old one (E4). A node
    /// with other members keeps its id if `why` is `damaged`, and [doubts](DataDir::doubt) its log instead.
    ///
    /// An interrupted move is completed when the directory is next opened, because the remainder would be a
    /// corrupt log.
    pub fn quarantine(&self, why: &str) -> Result<Option<PathBuf>, OpenError> {
        if !self.has_log()? {
            return Ok(None);
        }
        let free = |n: &u32| !self.path.join(format!("{why}-{n}")).exists();
        let number = (1..u32::MAX).find(free).unwrap_or(u32::MAX);
        let target = self.path.join(format!("{why}-{number}.{MOVING}"));
        if why == DAMAGED {
            self.raise_doubt(Epoch::NONE, Doubt::unlimited("it is corrupt"))?;
        }
        fs::create_dir(&target).map_err(FileError::of("create", &target))?;
        sync_dir(&self.path)?;
        let _changing = self.changing_node.lock();
        let mut node = self.node.lock();
        let target = move_log(&self.path, &self.files, &target)?;
        *node = self.files.node();
        *self.checkpoint_request.lock() = Lsn::ZERO;
        Ok(Some(target))
    }
}

impl DirWatch {
    /// Starts watching. Call it once per directory, before the log is opened for writing.
    pub fn new(dir: &DataDir) -> DirWatch {
        DirWatch::at(dir.path())
    }
}

fn read_origin(dir: &Path) -> Result<Lsn, OpenError> {
    let file = dir.join(ORIGIN_FILE);
    match fs::read(&file) {
        Ok(json) => parse(file, &json),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Lsn::ZERO),
        Err(error) => Err(FileError::of("read", &file)(error).into()),
    }
}

fn parse<T: DeserializeOwned>(file: PathBuf, json: &[u8]) -> Result<T, OpenError> {
    serde_json::from_slice(json)
        .map_err(|_| OpenError::SmallFile { file, what: "its contents cannot be parsed" })
}

/// Moves the log from `dir` into `target`, and then removes [`MOVING`] from that name. Can be repeated after a crash.
fn move_log(dir: &Path, files: &SmallFiles, target: &Path) -> Result<PathBuf, OpenError> {
    if NodeFile::read(target)?.is_none() {
        files.copy_node_to(target)?;
    }
    if !keeps_id(files, target) {
        files.set_node(Uuid::new_v4())?;
    }
    for file in files_of_log(dir)? {
        let name = file.file_name().unwrap_or_default();
        fs::rename(&file, target.join(name)).map_err(FileError::of("quarantine", &file))?;
    }
    sync_dir(target)?;
    let completed = target.with_extension("");
    fs::rename(target, &completed).map_err(FileError::of("quarantine", target))?;
    sync_dir(dir)?;
    Ok(completed)
}

/// F3. Whether the node keeps its id when its log moves to `target`. Its promise then still counts, and no member list has
/// to change.
fn keeps_id(files: &SmallFiles, target: &Path) -> bool {
    let why = target.file_name().and_then(|name| Some(name.to_str()?.rsplit_once('-')?.0));
    let doubt = files.read(DOUBT).and_then(|json| serde_json::from_str::<Epoch>(&json).ok());
    why == Some(DAMAGED) && doubt.is_some()
}

/// Extension of a quarantine directory that is not complete yet.
const MOVING: &str = "moving";

const LOG_EXTENSIONS: [&str; 10] = [
    SEGMENT_EXTENSION,
    TEMP_EXTENSION,
    "checkpoint",
    DAMAGED,
    "partial",
    ADOPTING,
    STAGED,
    "origin",
    "copied",
    "flushed",
];

fn files_of_log(dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let mut files = files_with(dir, &LOG_EXTENSIONS)?;
    files.retain(|file| !file.ends_with(STATE_COPY));
    let history = dir.join(layers::DIRECTORY);
    if !layers::list(&history)?.is_empty() {
        files.push(history);
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_file::read_node_id;

    #[test]
    fn an_interrupted_first_start_can_be_repeated() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(temp.path().join("node.creating"), "0").unwrap();
        let node = DataDir::open(temp.path()).unwrap().node();
        assert_eq!(DataDir::open(temp.path()).unwrap().node(), node);
    }

    #[test]
    fn opening_completes_an_interrupted_quarantine() {
        for moved in 0..=2 {
            let temp = tempfile::tempdir().unwrap();
            let dir = temp.path();
            let node = DataDir::open(dir).unwrap().node();
            let files = ["0.wal", "1.wal"];
            files.iter().for_each(|file| fs::write(dir.join(file), "").unwrap());
            let quarantine = dir.join("diverged-1");
            fs::create_dir(quarantine.with_extension(MOVING)).unwrap();
            if moved > 0 {
                fs::write(quarantine.with_extension(MOVING).join("node"), NodeFile::new(node).encode())
                    .unwrap();
                SmallFiles::open(dir).unwrap().set_node(Uuid::new_v4()).unwrap();
            }
            for file in &files[..moved] {
                fs::rename(dir.join(file), quarantine.with_extension(MOVING).join(file)).unwrap();
            }
            let opened = DataDir::open(dir).unwrap();
            assert!(opened.node() != node && !opened.has_log().unwrap());
            assert_eq!(read_node_id(&quarantine).unwrap(), Some(node));
            assert!(files.iter().all(|file| quarantine.join(file).exists()), "{moved}");
        }
    }

    /// An RW that steps down for an attempt can learn meanwhile that it is superseded.
    #[test]
    fn a_late_write_does_not_lower_a_raised_promise() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        for (epoch, stored) in [(5, 5), (9, 9), (7, 9)] {
            dir.raise_pledge(Pledge { epoch: Epoch::new(epoch), ..Pledge::default() }).unwrap();
            assert_eq!(dir.pledge().unwrap().epoch, Epoch::new(stored));
        }
    }

    /// Two control commands can make a node promise at the same time.
    #[test]
    fn concurrent_promises_leave_a_valid_file() {
        let temp = tempfile::tempdir().unwrap();
        let dir = DataDir::open(temp.path()).unwrap();
        std::thread::scope(|scope| {
            for epoch in 1..=4 {
                let dir = &dir;
                let pledge = Pledge { epoch: Epoch::new(epoch), by: Uuid::nil() };
                scope.spawn(move || (0..50).for_each(|_| dir.set_pledge(pledge).unwrap()));
            }
        });
        assert!(dir.pledge().unwrap().epoch > Epoch::NONE);
    }
}
