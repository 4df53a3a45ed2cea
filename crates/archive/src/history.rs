//! Finding out which log an archive holds.
//!
//! `history.json` is only a shortcut. A checkpoint has the history up to its epoch, and each later epoch's first
//! record says what it continues.

use std::cmp::Reverse;

use headwater_protocol::limits::{CLUSTER_NAME_BYTES_MAX, FRAME_BYTES_MAX, SEGMENT_BYTES};
use headwater_protocol::{EpochStart, History, LastRecord, Lsn};
use headwater_wal::checkpoint::{self, Metadata};
use headwater_wal::{LogReader, OpenError};
use serde::de::Error;
use serde::{Deserialize, Serialize};
use tracing::warn;
use uuid::Uuid;

use crate::contents::{Checkpoint, Contents, EpochObjects, LogObject};
use crate::names::EpochDir;
use crate::{Archive, ArchiveError, json_checksum};

/// Records hold neither the cluster name nor the segment size. If only records are left, the nodes' defaults apply.
const DEFAULT_CLUSTER: &str = "headwater";
const DEFAULT_SEGMENT_BYTES: u64 = 16 << 20;
/// The largest record spans 11 objects. The rest allows for overlapping uploads.
const RECORD_OBJECTS_MAX: usize = 256;

/// The identity of an archived log: the contents of `history.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Log {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// Bytes of the log in one segment file.
    pub segment_bytes: u64,
    /// Its epochs.
    pub history: History,
}

impl Log {
    fn is_valid(&self) -> bool {
        (1..=CLUSTER_NAME_BYTES_MAX).contains(&self.cluster.len())
            && self.segment_bytes.is_power_of_two()
            && SEGMENT_BYTES.contains(&self.segment_bytes)
            && self.history.is_valid(self.segment_bytes)
    }

    fn from_json(dir: EpochDir, json: &[u8]) -> serde_json::Result<Log> {
        let log: Log = json_checksum::decode(json)?;
        if log.is_valid() && log.history.current().map(EpochDir::of) == Some(dir) {
            Ok(log)
        } else {
            Err(Error::custom("invalid cluster name, segment size or epochs"))
        }
    }

    fn from_records(cluster_id: Uuid, history: History) -> Log {
        // Every epoch starts at a segment boundary.
        let starts = history.0.iter().fold(DEFAULT_SEGMENT_BYTES, |bits, epoch| bits | epoch.start.get());
        Log {
            cluster: DEFAULT_CLUSTER.into(),
            cluster_id,
            segment_bytes: 1 << starts.trailing_zeros(),
            history,
        }
    }
}

impl Archive {
    /// The log of the newest epoch that can be identified. `None` if there is nothing to start a restore from.
    /// `contents` may be a [summary](Archive::summary).
    pub(crate) async fn newest_log(&self, contents: &Contents) -> Result<Option<Log>, ArchiveError> {
        let Some(&EpochDir { epoch, .. }) = contents.dirs.keys().next_back() else { return Ok(None) };
        let newest =
            Vec::from_iter(contents.dirs.keys().filter(|dir| dir.epoch == epoch).map(ToString::to_string));
        if newest.len() > 1 {
            return Err(ArchiveError::Forked { epoch, folders: newest });
        }
        // The epochs known from their first records, oldest first. Their predecessor is among `candidates`.
        let mut later: Vec<EpochStart> = Vec::new();
        let mut candidates = Vec::from_iter(&contents.dirs);
        while let Some((dir, objects)) = candidates.pop() {
            if let Some(mut log) = self.stored_log(*dir, objects).await? {
                log.history.0.extend(&later);
                if log.is_valid() {
                    return Ok(Some(log));
                }
            } else if let Some((start, cluster_id)) = self.first_record(*dir).await?
                && later.first().is_none_or(|next| start.start < next.previous_end)
            {
                later.insert(0, start);
                if start.start == Lsn::ZERO {
                    return Ok(Some(Log::from_records(cluster_id, History(later))).filter(Log::is_valid));
                }
                // Abandoned epochs can cover the same LSNs, so the checksum chain decides if the log is there.
                candidates.retain(|(dir, _)| dir.epoch < start.epoch);
                for i in (0..candidates.len()).rev() {
                    if self.precedes(*candidates[i].0, candidates[i].1, &start).await? {
                        candidates.truncate(i + 1);
                        break;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Like [`Archive::newest_log`], but drops each corrupt `history.json` from `contents` and passes on its error.
    /// Without a checkpoint it fails with that error, because nothing else holds the cluster's name.
    /// It also reports directories of another cluster or branch.
    pub(crate) async fn salvage_log(
        &self,
        contents: &mut Contents,
        report: impl FnMut(ArchiveError),
    ) -> Result<Option<Log>, ArchiveError> {
        let mut skipped = Vec::new();
        let log = loop {
            let error = match self.newest_log(contents).await {
                Ok(log) => break log,
                Err(error) => error,
            };
            let ArchiveError::History { object, .. } = &error else { return Err(error) };
            for objects in contents.dirs.values_mut() {
                objects.history.take_if(|history| self.name(&history.location) == *object);
            }
            skipped.push(error);
        };
        let has_checkpoint =
            log.as_ref().is_some_and(|log| contents.checkpoints_of(&log.history).next().is_some());
        if !has_checkpoint && !skipped.is_empty() {
            return Err(skipped.remove(0));
        }
        // An unreadable object outside the log must not prevent a restore.
        if let Some(log) = &log {
            match self.check_unmixed(contents, log).await {
                Err(mixed @ ArchiveError::Place { .. }) => skipped.push(mixed),
                Err(error) => {
                    warn!(%error, "cannot check whether another cluster or branch shares the archive")
                }
                Ok(_) => {}
            }
        }
        skipped.into_iter().for_each(report);
        Ok(log)
    }

    /// The error for an RW whose uploads to `dir` are not part of the history that a restore follows.
    pub(crate) fn diverged(&self, dir: EpochDir, followed: &History) -> ArchiveError {
        let why = format!(
            "a restore would follow a different history, up to epoch {}, and ignore the latest log in {dir}; \
             unless that RW is stale, give the cluster a new archive, with a copy of any offloaded history files",
            followed.epoch()
        );
        ArchiveError::Place { place: self.name(&self.root), why }
    }

    /// The history up to an epoch, from its `history.json` or one of its checkpoints.
    pub(crate) async fn stored_log(
        &self,
        dir: EpochDir,
        objects: &EpochObjects,
    ) -> Result<Option<Log>, ArchiveError> {
        if let Some(object) = &objects.history {
            let corrupt = |source| ArchiveError::History { object: self.name(&object.location), source };
            return Log::from_json(dir, &self.get(&object.location).await?).map(Some).map_err(corrupt);
        }
        self.checkpointed_log(objects).await
    }

    pub(crate) async fn checkpointed_log(&self, objects: &EpochObjects) -> Result<Option<Log>, ArchiveError> {
        for checkpoint in &objects.checkpoints {
            if let Some(Metadata { cluster, cluster_id, segment_bytes, history, .. }) =
                self.header(checkpoint).await?
            {
                return Ok(Some(Log { cluster, cluster_id, segment_bytes, history }));
            }
        }
        Ok(None)
    }

    /// The record after which the last of these checkpoints with an intact header starts; without one, the log's start.
    pub(crate) async fn last_start(&self, checkpoints: &[&Checkpoint]) -> Result<LastRecord, ArchiveError> {
        for checkpoint in checkpoints.iter().rev() {
            if let Some(about) = self.header(checkpoint).await? {
                return Ok(about.from);
            }
        }
        Ok(LastRecord::default())
    }

    /// A checkpoint's header, unless it is corrupt.
    async fn header(&self, checkpoint: &Checkpoint) -> Result<Option<Metadata>, ArchiveError> {
        let mut bytes: u64 = 64 << 10;
        loop {
            let prefix = self.get_range(&checkpoint.path, 0..bytes.min(checkpoint.bytes)).await?;
            match checkpoint::inspect_prefix(checkpoint.path.to_string().as_ref(), &prefix) {
                Ok(None) if bytes < checkpoint.bytes => bytes *= 4,
                Err(OpenError::Checkpoint { .. } | OpenError::Version { .. }) => return Ok(None),
                decoded => return Ok(decoded?),
            }
        }
    }

    pub(crate) async fn first_record(
        &self,
        dir: EpochDir,
    ) -> Result<Option<(EpochStart, Uuid)>, ArchiveError> {
        let Some(first) =
            self.select_log(dir, 1, |object| Some((object.from, Reverse(object.to)))).await?.pop()
        else {
            return Ok(None);
        };
        let bytes = first.to.since(first.from).min(LogReader::EPOCH_START_BYTES as u64);
        Ok(LogReader::epoch_start(&self.get_range(&first.path, 0..bytes).await?, first.from, dir.epoch))
    }

    /// Whether `objects` hold the record that `next` continues. Its header has the chained checksum as one word.
    async fn precedes(
        &self,
        dir: EpochDir,
        objects: &EpochObjects,
        next: &EpochStart,
    ) -> Result<bool, ArchiveError> {
        let end = next.previous_end;
        if objects.log.iter().all(|object| object.to < end) {
            return Ok(false);
        }
        let latest = |object: &LogObject| (object.from < end).then_some(Reverse(object.from));
        for object in self.select_log(dir, RECORD_OBJECTS_MAX, latest).await? {
            // A record is smaller than the frame that carried it.
            if end.since(object.to) < FRAME_BYTES_MAX as u64 {
                let bytes = self.get_range(&object.path, 0..object.to.min(end).since(object.from)).await?;
                if bytes.as_chunks().0.contains(&next.previous_chain.to_le_bytes()) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// The `report` of [`Archive::salvage_log`] for operations that continue.
pub(crate) fn warn_skipped(error: ArchiveError) {
    match error {
        ArchiveError::History { .. } => warn!(%error, "skipping a corrupt history.json in the archive"),
        _ => warn!(%error, "the archive has several logs; using the one with the latest epoch"),
    }
}
