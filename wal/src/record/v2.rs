//! The records of log format 2, which adds atomic commits to those of format 1.
//!
//! [`Record`] and [`Kind`] are exhaustive, so each function that returns records has a `_v2` counterpart. The
//! format 1 functions fail at the first commit record.

use headwater_protocol::Lsn;
use headwater_shard_log::{Change, ShardLog, Step, Violation};

use super::{Kind, Record, RecordInfo};

/// The kind of a commit record in the log.
pub(crate) const COMMIT_KIND: u8 = 6;

/// A record of any format, read back and verified.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RecordV2 {
    /// A record of format 1.
    V1(Record),
    /// An atomic commit.
    Commit(Vec<Step>),
}

impl RecordV2 {
    /// The oldest log format that has this record.
    pub fn format(&self) -> u32 {
        if matches!(self, RecordV2::V1(_)) { 1 } else { 2 }
    }

    /// Applies the record, which ends at `lsn`, as [`ShardLog::apply`] does.
    #[inline]
    pub fn apply(self, log: &ShardLog, lsn: Lsn) -> Result<(), Violation> {
        match self {
            RecordV2::V1(Record::Change(change)) => log.apply(change, lsn).map(drop),
            RecordV2::V1(Record::EpochStart(..) | Record::Close) => Ok(()),
            RecordV2::Commit(steps) => log.apply_commit(steps, lsn),
        }
    }

    /// Applies the record, which ends at `lsn`, as [`ShardLog::replay`] does.
    pub fn replay(self, log: &ShardLog, lsn: Lsn) -> Result<(), Violation> {
        match self {
            RecordV2::V1(Record::Change(change)) => log.replay(change, lsn).map(drop),
            RecordV2::V1(Record::EpochStart(..) | Record::Close) => Ok(()),
            RecordV2::Commit(steps) => log.replay_commit(steps, lsn),
        }
    }

    /// The shards that it changes.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &str> {
        let (one, steps) = match self {
            RecordV2::V1(Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. })) => {
                (Some(shard), &[][..])
            }
            RecordV2::V1(Record::EpochStart(..) | Record::Close) => (None, &[][..]),
            RecordV2::Commit(steps) => (None, &steps[..]),
        };
        one.into_iter().chain(steps.iter().map(|step| &step.shard)).map(|shard| shard.as_str())
    }

    pub(crate) fn into_v1(self) -> Option<Record> {
        match self {
            RecordV2::V1(record) => Some(record),
            RecordV2::Commit(_) => None,
        }
    }
}

/// The position and header fields of a record of any format. Its `kind` is `None` after format 1.
pub type RecordInfoV2 = RecordInfo<Option<Kind>>;

impl RecordInfoV2 {
    pub(crate) fn into_v1(self) -> Option<RecordInfo> {
        let RecordInfo { kind, start, end, epoch, flushed, time_ms, chain } = self;
        Some(RecordInfo { kind: kind?, start, end, epoch, flushed, time_ms, chain })
    }
}
