//! The state that a node recovers from its data directory, in either role.

use std::collections::VecDeque;
use std::sync::Arc;

use headwater_protocol::{Epoch, LastRecord, Lsn};
use headwater_shard_log::ShardLog;

use crate::checkpoint::Metadata;
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError};
use crate::identity::LogIdentity;
use crate::receive::Received;
use crate::record::Record;
use crate::recover::{Doubt, LogFiles};
use crate::segment::{self, Layout};

/// The most records, and about the most log, that are replayed together. Their shards must fit into the CPU's cache.
const BATCH_RECORDS: usize = 128;
const BATCH_BYTES: u64 = 256 << 10;

/// A recovered log, replayed as far as it is known to be durable on the RW.
///
/// - `tail` covers the log from `applied` to `end` without a gap.
#[derive(Debug)]
pub struct Recovered {
    /// The log's identity.
    pub identity: LogIdentity,
    /// The last replayed record. A later record proves that the log was durable up to it (S3).
    pub applied: LastRecord,
    /// The records after `applied`. They may include acknowledged writes, or records that the RW lost. A node
    /// that becomes the RW keeps them (E4); an RO asks its RW.
    pub tail: VecDeque<Received>,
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

impl Recovered {
    /// Fails with [`OpenError::RingBytes`] if the log has a record larger than a ring buffer of this size.
    pub fn fits(&self, ring_bytes: u64) -> Result<(), OpenError> {
        let (record_bytes, lsn) = self.largest;
        if record_bytes > ring_bytes {
            return Err(OpenError::RingBytes { lsn, record_bytes, ring_bytes });
        }
        Ok(())
    }
}

impl DataDir {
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
        replay: &mut dyn FnMut(Record, Lsn) -> Result<(), String>,
    ) -> Result<Option<Recovered>, OpenError> {
        self.recover_batches(cluster, origin, |batch| {
            replay_each(batch, |record, lsn, _| replay(record.into_plain(), lsn))
        })
    }

    /// Like [`DataDir::recover_log`], but passes the committed records to `replay` in batches, which it must empty.
    pub(crate) fn recover_batches(
        &self,
        cluster: &str,
        origin: Option<&Metadata>,
        mut replay: impl FnMut(&mut Vec<Received>) -> Result<(), OpenError>,
    ) -> Result<Option<Recovered>, OpenError> {
        let Some(found) = LogFiles::read(self.path(), origin)? else {
            return self.raise_doubt(Epoch::NONE, Doubt::unlimited("it is missing")).map(|()| None);
        };
        if found.cluster != cluster {
            let file = found.layout.path(found.origin.lsn);
            return Err(OpenError::OtherCluster { file, found: found.cluster, expected: cluster.to_owned() });
        }
        segment::remove_temp_files(self.path())?;
        let mut applied = found.origin;
        let mut tail = VecDeque::<Received>::new();
        let mut largest = (0, Lsn::ZERO);
        let mut batch = Vec::new();
        let committed = self.known_committed()?;
        let report = found.walk(&mut |info, record| {
            largest = largest.max((info.end.since(info.start), info.end));
            tail.push_back(Received::new(record, &info));
            while let Some(received) =
                tail.pop_front_if(|received| received.end <= info.flushed.max(committed))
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
pub(crate) fn replay_each(
    batch: &mut Vec<Received>,
    mut replay: impl FnMut(Record, Lsn, u64) -> Result<(), String>,
) -> Result<(), OpenError> {
    batch.drain(..).try_for_each(|Received { record, end: lsn, time_ms, .. }| {
        replay(record, lsn, time_ms).map_err(|what| OpenError::Replay { lsn, what })
    })
}
