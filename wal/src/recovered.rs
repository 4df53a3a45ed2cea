//! The state that a node recovers from its data directory, in either role.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_protocol::{Epoch, History, LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use rustix::io::Errno;
use uuid::Uuid;

use crate::bounded::Budget;
use crate::checkpoint::{self, Metadata};
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError};
use crate::layers;
use crate::layers::LayerStore;
use crate::receive::Received;
use crate::record::{AnyRecord, Record};
use crate::recover::{Doubt, LogFiles};
use crate::segment::{self, Layout};

/// The most records, and about the most log, that are replayed together. Their shards must fit into the CPU's cache.
const BATCH_RECORDS: usize = 128;
const BATCH_BYTES: u64 = 256 << 10;

/// A log's identity, the same on every node that has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogIdentity {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster id, generated at bootstrap.
    pub cluster_id: Uuid,
    /// The log bytes per segment, fixed for the life of the log.
    pub segment_bytes: u64,
    /// The ring buffer size of the newest epoch's RW, which bounds how far it can have appended past its
    /// flushed LSN (E2).
    pub ring_bytes: u64,
    /// Its epochs.
    pub history: History,
}

impl LogIdentity {
    /// The metadata for a checkpoint of the state at `from`. Omits later epochs, which are not known to
    /// belong to that state's log.
    pub fn metadata(self, from: LastRecord) -> Metadata {
        let LogIdentity { cluster, cluster_id, segment_bytes, mut history, .. } = self;
        history.0.retain(|epoch| epoch.epoch <= from.epoch);
        Metadata { cluster, cluster_id, segment_bytes, history, from }
    }

    /// The identity of a newly bootstrapped cluster's log.
    pub fn bootstrap(cluster: &str, segment_bytes: u64) -> LogIdentity {
        LogIdentity {
            cluster: cluster.to_owned(),
            cluster_id: Uuid::new_v4(),
            segment_bytes,
            ring_bytes: 0,
            history: History::default(),
        }
    }
}

/// A recovered log, replayed as far as it is known to be durable on the RW.
///
/// - `tail` covers the log from `applied` to `end` without a gap.
#[derive(Debug)]
pub struct Recovered<R = Record> {
    /// The log's identity.
    pub identity: LogIdentity,
    /// The last replayed record. A later record proves that the log was durable up to it (S3).
    pub applied: LastRecord,
    /// The records after `applied`. They may include acknowledged writes, or records that the RW lost. A node
    /// that becomes the RW keeps them (E4); an RO asks its RW.
    pub tail: VecDeque<Received<R>>,
    /// The log's last record.
    pub end: LastRecord,
    /// The size and LSN of the largest record, which an RW's ring buffer must be able to hold.
    pub largest: (u64, Lsn),
}

/// An RW's initial state: the shards and the on-disk log that produced them, both up to `end`.
pub struct LogState {
    /// The data directory.
    pub dir: Arc<DataDir>,
    /// The log's identity.
    pub identity: LogIdentity,
    /// The state.
    pub log: Arc<ShardLog>,
    /// The last record in both.
    pub end: LastRecord,
    /// Everything before this LSN is known to be committed.
    pub published: Lsn,
}

impl<R> Recovered<R> {
    /// Fails with [`OpenError::RingBytes`] if the log has a record larger than a ring buffer of this size.
    pub fn fits(&self, ring_bytes: u64) -> Result<(), OpenError> {
        let (record_bytes, lsn) = self.largest;
        if record_bytes > ring_bytes {
            return Err(OpenError::RingBytes { lsn, record_bytes, ring_bytes });
        }
        Ok(())
    }
}

/// A state and its store, which is empty if the state evicts nothing.
type StateAndStore = (ShardLog, Arc<LayerStore>);

impl DataDir {
    /// Loads the newest valid checkpoint into a new state, which is empty if there is none. Also returns the
    /// checkpoint's metadata and consistency point.
    ///
    /// A corrupt checkpoint is quarantined, so that it is neither served nor relied on, provided that an
    /// older one or the complete log can replace it. Otherwise its error is returned.
    pub(crate) fn load_checkpoint_within(
        &self,
        budget: &Budget<'_>,
        new_log: &dyn Fn() -> Result<StateAndStore, FileError>,
    ) -> Result<(StateAndStore, Option<(Metadata, Lsn)>), OpenError> {
        let (mut loaded, mut corrupt) = (None, Vec::new());
        for (_, path) in checkpoint::list(self.path())? {
            let log = new_log()?;
            match checkpoint::load_within(&path, &log.0, budget, checkpoint::Missing::Fails) {
                Ok((metadata, info)) => {
                    loaded = Some((log, Some((metadata, info.whole))));
                    break;
                }
                // `EIO` can mean a bad sector, so it counts as corruption. Other I/O errors do not.
                Err(OpenError::Io(error))
                    if error.source.raw_os_error() != Some(Errno::IO.raw_os_error()) =>
                {
                    return Err(error.into());
                }
                Err(error) => corrupt.push((path, error)),
            }
        }
        let has_fallback = loaded.is_some()
            || self.origin()? == Lsn::ZERO
                && segment::list(self.path())?.first().is_some_and(|file| file.header.first == Lsn::ZERO);
        for (path, error) in corrupt {
            if !has_fallback {
                return Err(error);
            }
            checkpoint::quarantine(&path, &error)?;
        }
        loaded.map_or_else(|| Ok((new_log()?, None)), Ok)
    }

    /// Deletes the segments that end at or before `lsn`. A checkpoint must cover them.
    pub fn delete_segments(&self, segment_bytes: u64, lsn: Lsn) -> Result<(), FileError> {
        let layout = Layout { dir: self.path().to_owned(), segment_bytes };
        let removed = layout.remove_before(lsn)?;
        if removed > 0 {
            tracing::debug!(segments = removed, before = %lsn, "old segments deleted");
        }
        Ok(())
    }

    /// Recovers the log from the checkpoint `origin`, or from its start. Returns `None` if there is neither a
    /// log nor an origin.
    ///
    /// Calls `replay` with each record up to [`Recovered::applied`] and its LSN, in order; an error from it
    /// aborts recovery. Truncates a torn tail, and flushes the recovered log before it is trusted (W7). After
    /// [`OpenError::Damaged`], some records may already have been replayed.
    ///
    /// It replays the records without their receipts.
    pub fn recover_log(
        &self,
        cluster: &str,
        origin: Option<&Metadata>,
        replay: &mut dyn FnMut(AnyRecord, Lsn) -> Result<(), String>,
    ) -> Result<Option<Recovered<AnyRecord>>, OpenError> {
        self.recover_as(cluster, origin, Ok, |batch| {
            replay_each(batch, |record, lsn, _| replay(record.into_plain(), lsn))
        })
    }

    /// Like [`DataDir::recover_log`], but passes the committed records to `replay` in batches, which it must empty.
    pub(crate) fn recover_as<R>(
        &self,
        cluster: &str,
        origin: Option<&Metadata>,
        convert: impl Fn(AnyRecord) -> Result<R, OpenError>,
        mut replay: impl FnMut(&mut Vec<Received<R>>) -> Result<(), OpenError>,
    ) -> Result<Option<Recovered<R>>, OpenError> {
        let Some(found) = LogFiles::read(self.path(), origin)? else {
            return self.raise_doubt(Epoch::NONE, Doubt::unlimited("it is missing")).map(|()| None);
        };
        if found.cluster != cluster {
            let file = found.layout.path(found.origin.lsn);
            return Err(OpenError::OtherCluster { file, found: found.cluster, expected: cluster.to_owned() });
        }
        segment::remove_temp_files(self.path())?;
        let mut applied = found.origin;
        let mut tail = VecDeque::<Received<R>>::new();
        let mut largest = (0, Lsn::ZERO);
        let mut batch = Vec::new();
        // The log is committed up to every layer's horizon (H3), even if no record carries such a commit LSN.
        let layers = layers::list(&self.path().join(layers::DIRECTORY))?;
        let horizon = layers.iter().map(|layer| layer.horizon).max().unwrap_or_default();
        let report = found.walk(&mut |info, record| {
            largest = largest.max((info.end.since(info.start), info.end));
            tail.push_back(Received::new(convert(record)?, &info));
            while let Some(received) = tail.pop_front_if(|received| received.end <= info.flushed.max(horizon))
            {
                applied = received.last_record();
                batch.push(received);
                if batch.len() == BATCH_RECORDS || applied.lsn.since(batch[0].start) >= BATCH_BYTES {
                    replay(&mut batch)?;
                }
            }
            Ok(())
        });
        // Replay the last batch before checking the walk's result, so that the earliest error in the log is reported.
        replay(&mut batch)?;
        let report = report?;
        self.check_end(&found, &report)?;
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
        found.truncate_finished_epochs()?;
        self.size_reserve(found.layout.segment_bytes);
        let end = tail.back().map_or(applied, Received::last_record);
        Ok(Some(Recovered { identity: found.identity(), applied, tail, end, largest }))
    }
}

/// Replays each record with its LSN and time, up to the first error. The batch is empty afterwards in any case.
pub(crate) fn replay_each<R>(
    batch: &mut Vec<Received<R>>,
    mut replay: impl FnMut(R, Lsn, u64) -> Result<(), String>,
) -> Result<(), OpenError> {
    batch.drain(..).try_for_each(|Received { record, end: lsn, time_ms, .. }| {
        replay(record, lsn, time_ms).map_err(|what| OpenError::Replay { lsn, what })
    })
}
