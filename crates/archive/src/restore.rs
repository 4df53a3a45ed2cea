//! A new cluster of what an archive holds.

use std::fs::{self, File};
use std::path::Path;

use headwater_protocol::{LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use headwater_wal::checkpoint::{self, About};
use headwater_wal::{DataDir, FileError, LogReader, OpenError, Record, RecordInfo};
use object_store::ObjectStoreExt;
use tracing::{info, warn};
use uuid::Uuid;

use crate::contents::{Checkpoint, Contents, Stretch};
use crate::{Archive, ArchiveError, Log};

/// Which state is restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// All that the archive has.
    End,
    /// Changes up to that LSN.
    Lsn(Lsn),
    /// Changes made at or before that time, ms since 1970 by the clock of the RW that made them.
    Time(u64),
}

impl Until {
    /// Whether a checkpoint holds nothing from after that.
    fn is_after(self, checkpoint: &Checkpoint) -> bool {
        match self {
            Until::End => true,
            Until::Lsn(lsn) => checkpoint.whole <= lsn,
            Until::Time(time_ms) => checkpoint.time_ms <= time_ms,
        }
    }
}

/// What was restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The cluster's name.
    pub cluster: String,
    /// The new cluster's id.
    pub cluster_id: Uuid,
    /// The last change in it, or the epoch's start before it.
    pub lsn: Lsn,
    /// When that was made, ms since 1970.
    pub time_ms: u64,
    /// The archive has later log, behind a gap: what came after this is lost.
    pub is_cut_short: bool,
    /// The archive has no later change: where it was to be as of some time, what was done between this one and then may be missing.
    pub is_last: bool,
    /// Shards in it.
    pub shards: u64,
    /// Entries in these.
    pub entries: u64,
    /// Bytes of data in these.
    pub data_bytes: u64,
}

/// What is replayed, and how far that came.
struct Replay {
    state: ShardLog,
    until: Until,
    reader: LogReader,
    last: LastRecord,
    /// There was a record that is not wanted any more.
    is_over: bool,
}

impl Archive {
    /// Makes `dir`, which must hold no log, the data directory of a new cluster's RW, with the state that the archived one had then.
    ///
    /// It is a cluster of its own, with an id of its own: nodes of the archived one can be alive, and will not follow it. Every byte from the archive
    /// is verified. The whole state is in memory meanwhile. `progress` is told how many bytes of how many were fetched.
    pub async fn restore(
        &self,
        dir: &Path,
        until: Until,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<Restored, ArchiveError> {
        let contents = Contents::list(self).await?;
        let log = contents.newest_log(self).await?.ok_or(ArchiveError::Nothing)?;
        let dir = DataDir::open(dir)?;
        if dir.has_log()? {
            return Err(ArchiveError::NotEmpty(dir.path().display().to_string()));
        }
        // The newest checkpoint that is not too new, or, if it cannot be used, the one before it; at last the log's beginning.
        let candidates =
            contents.checkpoints_of(&log.history).filter(|checkpoint| until.is_after(checkpoint));
        let mut why = ArchiveError::Nothing;
        for begin in candidates.map(Some).chain([None]) {
            let from = begin.map_or(Lsn::ZERO, |checkpoint| checkpoint.from);
            let (stretches, end) = contents.log_from(&log.history, from);
            let needed = begin.map_or(Lsn::new(1), |checkpoint| checkpoint.whole);
            let needed = if let Until::Lsn(lsn) = until { needed.max(lsn) } else { needed };
            if end < needed {
                if end > Lsn::ZERO && matches!(why, ArchiveError::Nothing) {
                    why = ArchiveError::TooShort { end };
                }
                continue;
            }
            let replay = match self.replay(&dir, &log, begin, &stretches, until, &progress).await {
                Err(error @ ArchiveError::Open(OpenError::Checkpoint { .. })) => {
                    warn!(%error, "a checkpoint in the archive is damaged: the one before it is taken");
                    why = error;
                    continue;
                }
                replay => replay?,
            };
            // Later log is there, behind a gap: nobody can say whether what is in the gap was wanted.
            let is_cut_short = !replay.is_over && contents.log_end(&log.history) > end;
            if is_cut_short && matches!(until, Until::Time(_)) {
                return Err(ArchiveError::TooShort { end });
            }
            if replay.last.lsn == Lsn::ZERO {
                return Err(ArchiveError::Nothing);
            }
            return begin_cluster(&dir, log.clone(), &replay, is_cut_short);
        }
        Err(why)
    }

    async fn replay(
        &self,
        dir: &DataDir,
        log: &Log,
        begin: Option<&Checkpoint>,
        stretches: &[Stretch<'_>],
        until: Until,
        progress: &(impl Fn(u64, u64) + Send + Sync),
    ) -> Result<Replay, ArchiveError> {
        let log_bytes: u64 = stretches.iter().map(|stretch| stretch.to.since(stretch.from)).sum();
        let total = log_bytes + begin.map_or(0, |checkpoint| checkpoint.bytes);
        let state = ShardLog::new();
        let last = match begin {
            Some(checkpoint) => self.load(dir, checkpoint, &state).await?,
            None => LastRecord::default(),
        };
        let reader = LogReader::new(log.history.clone(), last);
        let mut replay = Replay { state, until, reader, last, is_over: false };
        let mut fetched = total - log_bytes;
        for stretch in stretches {
            progress(fetched, total);
            replay.take(self, stretch).await?;
            fetched += stretch.to.since(stretch.from);
            if replay.is_over {
                break;
            }
        }
        Ok(replay)
    }

    /// Loads a checkpoint into the state, by way of a file.
    async fn load(
        &self,
        dir: &DataDir,
        checkpoint: &Checkpoint,
        state: &ShardLog,
    ) -> Result<LastRecord, ArchiveError> {
        let path = dir.path().join("restoring");
        let mut file = File::create(&path).map_err(FileError::of("create", &path))?;
        let copied = self.copy_checkpoint(checkpoint, 0, &mut file).await;
        let loaded = copied.and_then(|()| Ok(checkpoint::load(&path, state)?));
        fs::remove_file(&path).map_err(FileError::of("remove", &path))?;
        Ok(loaded?.0.from)
    }
}

/// Writes what the RW of a new cluster begins with.
fn begin_cluster(
    dir: &DataDir,
    log: Log,
    replay: &Replay,
    is_cut_short: bool,
) -> Result<Restored, ArchiveError> {
    let Log { cluster, segment_bytes, mut history, .. } = log;
    let (cluster_id, from) = (Uuid::new_v4(), replay.last);
    history.0.retain(|epoch| epoch.epoch <= from.epoch);
    if let Some(current) = history.0.last_mut() {
        // Nobody follows the new cluster yet, and its first RW is the node that lives here.
        (current.node, current.lease_ms) = (dir.node(), 0);
    }
    let about = About { cluster, cluster_id, segment_bytes, history, from };
    let written = checkpoint::write_alone(dir.path(), &about, &replay.state)?;
    info!(dir = %dir.path().display(), lsn = %from.lsn, "restored");
    let checkpoint::Info { shards, entries, data_bytes, .. } = written;
    let (cluster, lsn, time_ms, is_last) = (about.cluster, from.lsn, from.time_ms, !replay.is_over);
    Ok(Restored { cluster, cluster_id, lsn, time_ms, is_cut_short, is_last, shards, entries, data_bytes })
}

impl Replay {
    /// Replays the records that a stretch completes, up to the first that is not wanted.
    async fn take(&mut self, archive: &Archive, stretch: &Stretch<'_>) -> Result<(), ArchiveError> {
        let object = &stretch.object;
        let range = stretch.from.since(object.from)..stretch.to.since(object.from);
        let bytes = archive.store.get_range(&object.path, range).await;
        let bytes = bytes.map_err(ArchiveError::store("read", &object.path))?;
        let damaged = |lsn, what| ArchiveError::Damaged { object: object.path.to_string(), lsn, what };
        debug_assert_eq!(self.reader.needs(), stretch.from);
        self.reader.push(&bytes);
        while let Some((info, record)) =
            self.reader.read_record().map_err(|what| damaged(self.last.lsn, what))?
        {
            self.is_over = match self.until {
                Until::End => false,
                Until::Lsn(lsn) => info.end > lsn,
                Until::Time(time_ms) => info.time_ms > time_ms,
            };
            if self.is_over {
                break;
            }
            if let Record::Change(change) = record {
                let replayed = self.state.replay(change, info.end);
                replayed.map_err(|violation| ArchiveError::Replay {
                    lsn: info.end,
                    what: violation.to_string(),
                })?;
            }
            let RecordInfo { start, end: lsn, epoch, chain, time_ms, .. } = info;
            self.last = LastRecord { lsn, start, chain, epoch, time_ms };
        }
        Ok(())
    }
}
