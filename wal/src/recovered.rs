//! What a node finds in its data directory when it starts, whatever its role will be.

use std::collections::VecDeque;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use headwater_protocol::{History, LastRecord, Lsn};
use headwater_shard_log::{Change, ShardLog};
use rustix::io::Errno;
use uuid::Uuid;

use crate::checkpoint::{self, About};
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError};
use crate::receive::Received;
use crate::record::Record;
use crate::recover::Found;
use crate::segment::{self, Layout, remove_if_there, sync_dir};

/// What a log is: the same on every node that has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogIdentity {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's id, drawn when its log was begun.
    pub cluster_id: Uuid,
    /// Bytes of the log in one segment file, the same for the log's whole life.
    pub segment_bytes: u64,
    /// Bytes of the ring of the newest epoch's RW: how far it can have got past what it flushed (E2).
    pub ring_bytes: u64,
    /// Its epochs.
    pub history: History,
}

impl LogIdentity {
    /// The same for a checkpoint of the state after `from`: what comes after that is not known to be of the log that the state comes from.
    pub fn about(self, from: LastRecord) -> About {
        let LogIdentity { cluster, cluster_id, segment_bytes, mut history, .. } = self;
        history.0.retain(|epoch| epoch.epoch <= from.epoch);
        About { cluster, cluster_id, segment_bytes, history, from }
    }

    /// A cluster that is being founded.
    pub fn found(cluster: &str, segment_bytes: u64) -> LogIdentity {
        LogIdentity {
            cluster: cluster.to_owned(),
            cluster_id: Uuid::new_v4(),
            segment_bytes,
            ring_bytes: 0,
            history: History::default(),
        }
    }
}

/// A log that was read back: replayed as far as it is known to be durable on the RW.
///
/// - `tail` goes on where `applied` ends, without a gap, and ends at `end`.
#[derive(Debug)]
pub struct Recovered {
    /// What log it is.
    pub identity: LogIdentity,
    /// The last record that was given to be replayed: a later record says that the log had been durable up to there (S3).
    pub applied: LastRecord,
    /// What lies past that. It may hold acknowledged writes, and it may hold what the RW lost: an RW that starts from it keeps it (E4), an RO
    /// asks its RW.
    pub tail: VecDeque<Received>,
    /// The last record of all.
    pub end: LastRecord,
    /// The largest record's bytes and LSN: what an RW's ring must be able to carry.
    pub largest: (u64, Lsn),
}

/// A node's state and the log on its disk that leads to it, both up to `end`.
pub struct Standing {
    /// Where the log is.
    pub dir: Arc<DataDir>,
    /// What log it is.
    pub identity: LogIdentity,
    /// The state.
    pub log: Arc<ShardLog>,
    /// The last record in both.
    pub end: LastRecord,
    /// Everything before it is known to have been published.
    pub published: Lsn,
}

impl Recovered {
    /// [`OpenError::RingBytes`] if the log has a record that a ring of that size cannot carry to ROs.
    pub fn fits(&self, ring_bytes: u64) -> Result<(), OpenError> {
        let (record_bytes, lsn) = self.largest;
        if record_bytes > ring_bytes {
            return Err(OpenError::RingBytes { lsn, record_bytes, ring_bytes });
        }
        Ok(())
    }
}

impl DataDir {
    /// Loads the newest checkpoint that is sound into a new state; an empty one where there is none. Gives what the checkpoint says, and
    /// where the log must be replayed to before the state is that of one place.
    ///
    /// One that is damaged is set aside, so that nobody is offered it or counts on it, if an older one or the log from its beginning on has the same;
    /// if neither is there, it is the error.
    pub fn load_checkpoint(&self) -> Result<(ShardLog, Option<(About, Lsn)>), OpenError> {
        let (mut loaded, mut damaged) = (None, Vec::new());
        for (_, path) in checkpoint::list(self.path())? {
            let log = ShardLog::new();
            match checkpoint::load(&path, &log) {
                Ok((about, info)) => {
                    loaded = Some((log, Some((about, info.whole))));
                    break;
                }
                // A disk answers so where it is damaged.
                Err(OpenError::Io(error))
                    if error.source.raw_os_error() != Some(Errno::IO.raw_os_error()) =>
                {
                    return Err(error.into());
                }
                Err(error) => damaged.push((path, error)),
            }
        }
        let has_all = loaded.is_some()
            || self.origin()? == Lsn::ZERO
                && segment::list(self.path())?.first().is_some_and(|file| file.header.first == Lsn::ZERO);
        for (path, error) in damaged {
            if !has_all {
                return Err(error);
            }
            checkpoint::set_aside(&path, &error)?;
        }
        Ok(loaded.unwrap_or_default())
    }

    /// Makes `file`, a whole checkpoint from elsewhere, this node's own, in place of the log that it has.
    pub fn adopt(&self, file: &Path, about: &About) -> Result<(), OpenError> {
        let path = self.path().join(checkpoint::file_name(about.from.lsn));
        self.set_origin(about.from.lsn)?;
        fs::rename(file, &path).map_err(FileError::of("rename a file to", &path))?;
        sync_dir(self.path())?;
        let layout = Layout { dir: self.path().to_owned(), segment_bytes: about.segment_bytes };
        layout.remove_from(Lsn::ZERO)?;
        for (_, other) in checkpoint::list(self.path())?.into_iter().filter(|(_, other)| *other != path) {
            remove_if_there(&other)?;
        }
        Ok(())
    }

    /// Gives the disk space of whole segments before `lsn` back, which must be covered by a checkpoint.
    pub fn recycle(&self, segment_bytes: u64, lsn: Lsn) -> Result<(), FileError> {
        let layout = Layout { dir: self.path().to_owned(), segment_bytes };
        let removed = layout.remove_before(lsn)?;
        if removed > 0 {
            tracing::debug!(segments = removed, before = %lsn, "old segments deleted");
        }
        Ok(())
    }

    /// Reads the log back from `origin` on, a checkpoint's place, or from its beginning. None: there is no log, and no origin.
    ///
    /// Every change up to [`Recovered::applied`] is given to `replay` with its LSN, in order; its error ends the recovery. A torn tail is cut.
    /// What was read back is made durable before it is believed (W7). At [`OpenError::Damaged`] some changes may have been replayed already.
    pub fn recover(
        &self,
        cluster: &str,
        origin: Option<&About>,
        replay: &mut dyn FnMut(Change, Lsn) -> Result<(), String>,
    ) -> Result<Option<Recovered>, OpenError> {
        let Some(found) = Found::read(self.path(), origin)? else { return Ok(None) };
        if found.cluster != cluster {
            let file = found.layout.path(found.origin.lsn);
            return Err(OpenError::OtherCluster { file, found: found.cluster, expected: cluster.to_owned() });
        }
        found.layout.remove_unnamed()?;
        let mut applied = found.origin;
        let mut tail = VecDeque::<Received>::new();
        let mut largest = (0, Lsn::ZERO);
        let report = found.walk(&mut |info, record| {
            largest = largest.max((info.end.since(info.start), info.end));
            tail.push_back(Received::new(record, &info));
            while tail.front().is_some_and(|received| received.end <= info.flushed)
                && let Some(received) = tail.pop_front()
            {
                applied = received.last_record();
                if let Record::Change(change) = received.record {
                    let lsn = received.end;
                    replay(change, lsn).map_err(|what| OpenError::Replay { lsn, what })?;
                }
            }
            Ok(())
        })?;
        match &report.torn {
            Some(torn) => tracing::warn!(
                file = %torn.file.display(), offset = torn.offset, lsn = %torn.lsn, bytes = torn.bytes, what = %torn.what,
                "torn tail truncated"
            ),
            None => tracing::info!(
                end = %report.end, closed = report.closed, records = report.records, from = %found.origin.lsn, "log recovered"
            ),
        }
        found.make_durable(&report)?;
        found.cut_ended()?;
        let end = tail.back().map_or(applied, Received::last_record);
        Ok(Some(Recovered { identity: found.identity(), applied, tail, end, largest }))
    }
}
