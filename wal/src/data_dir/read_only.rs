//! Reads a data directory as recovery would, but changes nothing in it.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use headwater_protocol::replication::{MemberList, Members};
use headwater_protocol::{CommitMode, Epoch, LastRecord, Lsn};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::de::DeserializeOwned;

use super::small_files::{COMMIT, DOUBT, MEMBERS, RESTORED_COMMIT, read_texts};
use super::state::COPIES;
use super::stored_mode::StoredMode;
use super::{ADOPTING, LOCK_FILE, MOVING, parse, read_origin};
use crate::checkpoint::{self, Metadata};
use crate::error::{FileError, Flaw, OpenError};
use crate::flush_mark::FlushMark;
use crate::identity::LogIdentity;
use crate::node_file::{NODE, NodeFile};
use crate::record::{Record, RecordInfo};
use crate::recover::LogFiles;
use crate::segment::{SEGMENT_EXTENSION, files_with};
use crate::{layers, marker};

/// A data directory that no node uses. If it has a lock file, no node can start in it while this exists.
#[derive(Debug)]
pub struct ReadOnlyDir {
    path: PathBuf,
    _lock: Option<File>,
}

/// How far a log is readable.
#[derive(Debug)]
pub struct LogEnd {
    /// The log's identity.
    pub identity: LogIdentity,
    /// Its last valid record, whether or not that is known to be committed (E4).
    pub last: LastRecord,
    /// Set if durable records have followed it.
    pub damage: Option<OpenError>,
    /// Why such records may have followed it (F17).
    pub doubt: Option<&'static str>,
}

impl ReadOnlyDir {
    /// Whether `path` has any file that only a data directory has.
    pub fn exists(path: &Path) -> bool {
        COPIES.iter().chain([&NODE]).any(|name| path.join(name).is_file())
            || files_with(path, &[SEGMENT_EXTENSION]).is_ok_and(|files| !files.is_empty())
    }

    /// Fails if a node uses the directory, or if it has a later format or is between two logs.
    pub fn open(path: &Path) -> Result<ReadOnlyDir, OpenError> {
        let file = path.join(LOCK_FILE);
        let lock = match File::open(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            opened => Some(opened.map_err(FileError::of("open", &file))?),
        };
        match lock.as_ref().map_or(Ok(()), |lock| flock(lock, FlockOperation::NonBlockingLockShared)) {
            Err(Errno::WOULDBLOCK) => return Err(OpenError::InUse(path.to_owned())),
            locked => locked.map_err(FileError::of("lock", &file))?,
        }
        // Records of a later format would pass for a torn tail. Other flaws of the state do not affect the log.
        let node = read_texts(path).and_then(|texts| NodeFile::of(path, &texts));
        if let Err(error @ OpenError::Version { .. }) = node {
            return Err(error);
        }
        if !files_with(path, &[ADOPTING, MOVING])?.is_empty() {
            let why = "its node was replacing its log; use another node's directory, or the archive";
            return Err(FileError::of("use", path)(io::Error::other(why)).into());
        }
        Ok(ReadOnlyDir { path: path.to_owned(), _lock: lock })
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The commit mode of the latest RW that its node knew, or else the one that it was restored with.
    pub fn commit(&self) -> Result<Option<StoredMode>, OpenError> {
        let list: MemberList = self.read_json(MEMBERS)?;
        match self.read_json::<Option<CommitMode>>(COMMIT)? {
            Some(mode) => Ok(Some(StoredMode::passed_on(mode, &list.annotations))),
            None => self.read_json(RESTORED_COMMIT),
        }
    }

    /// Verifies the records after the checkpoint `origin`, or all, and passes them to `visit` with their receipts.
    pub fn read_log(
        &self,
        origin: Option<&Metadata>,
        mut visit: impl FnMut(&RecordInfo, Record) -> Result<(), OpenError>,
    ) -> Result<LogEnd, OpenError> {
        let log = LogFiles::read(&self.path, origin)?.ok_or_else(|| OpenError::NoLog(self.path.clone()))?;
        let mut end = LogEnd { identity: log.identity(), last: log.origin, damage: None, doubt: None };
        let walked = log.walk(&mut |info, record| {
            let RecordInfo { start, end: lsn, epoch, chain, time_ms, .. } = info;
            end.last = LastRecord { lsn, start, chain, epoch, time_ms };
            visit(&info, record)
        });
        match walked {
            Err(error @ OpenError::Damaged(_)) => end.damage = Some(error),
            Err(error) => return Err(error),
            Ok(report) if report.end < self.durable_end()? => {
                let flaw = report.torn.map_or(Flaw::Missing, |torn| torn.what);
                end.damage = Some(log.corrupt(report.end, flaw));
            }
            Ok(report) => {
                let stored = self.read_json::<Option<Epoch>>(DOUBT).ok().flatten();
                // A restored directory has neither members nor segments until its first start.
                let is_new = self.read_json::<Members>(MEMBERS).is_ok_and(|list| list.nodes.is_empty());
                let adopted =
                    if is_new { log.origin.lsn } else { read_origin(&self.path).unwrap_or_default() };
                end.doubt = log
                    .doubt(&report, adopted)?
                    .map(|doubt| doubt.why)
                    .or(stored.map(|_| "its node had not caught up since a crash or a rollback"));
            }
        }
        Ok(end)
    }

    /// The LSN that the other files show the log to have reached.
    fn durable_end(&self) -> Result<Lsn, FileError> {
        let checkpoints = checkpoint::list(&self.path)?.into_iter().map(|(from, _)| from);
        let horizons = layers::list(&self.path.join(layers::DIRECTORY))?.into_iter().map(|name| name.horizon);
        let flushed = FlushMark::read(&self.path).lsn;
        Ok(checkpoints.chain(horizons).chain(marker::read(&self.path)).fold(flushed, Lsn::max))
    }

    fn read_json<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, OpenError> {
        let texts = read_texts(&self.path)?;
        texts.get(name).map_or_else(|| Ok(T::default()), |json| parse(self.path.join(name), json.as_bytes()))
    }
}
