//! The records of log format 2, which adds atomic commits to those of format 1.
//!
//! [`Record`] and [`Kind`] are exhaustive, so they describe only format 1.

use headwater_protocol::Lsn;
use headwater_shard_log::{Change, ShardLog, Step, Violation};

use super::{Kind, Record, RecordInfo};

/// The kind of a commit record in the log.
pub(crate) const COMMIT_KIND: u8 = 6;

/// A record of any format, read back and verified.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AnyRecord {
    /// A record of format 1.
    V1(Record),
    /// An atomic commit.
    Commit(Vec<Step>),
}

impl AnyRecord {
    /// The oldest log format that has this record.
    pub fn format(&self) -> u32 {
        if matches!(self, AnyRecord::V1(_)) { 1 } else { 2 }
    }

    /// Applies the record, which ends at `lsn`, as [`ShardLog::apply`] does.
    #[inline]
    pub fn apply(self, log: &ShardLog, lsn: Lsn) -> Result<(), Violation> {
        match self {
            AnyRecord::V1(Record::Change(change)) => log.apply(change, lsn).map(drop),
            AnyRecord::V1(Record::EpochStart(..) | Record::Close) => Ok(()),
            AnyRecord::Commit(steps) => log.apply_commit(steps, lsn),
        }
    }

    /// Applies the record, which ends at `lsn`, as [`ShardLog::replay`] does.
    pub fn replay(self, log: &ShardLog, lsn: Lsn) -> Result<(), Violation> {
        match self {
            AnyRecord::V1(Record::Change(change)) => log.replay(change, lsn).map(drop),
            AnyRecord::V1(Record::EpochStart(..) | Record::Close) => Ok(()),
            AnyRecord::Commit(steps) => log.replay_commit(steps, lsn),
        }
    }

    /// The shards that it changes.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &str> {
        let (one, steps) = match self {
            AnyRecord::V1(Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. })) => {
                (Some(shard), &[][..])
            }
            AnyRecord::V1(Record::EpochStart(..) | Record::Close) => (None, &[][..]),
            AnyRecord::Commit(steps) => (None, &steps[..]),
        };
        one.into_iter().chain(steps.iter().map(|step| &step.shard)).map(|shard| shard.as_str())
    }
}

/// The position and header fields of a record of any format. Its `kind` is `None` after format 1.
pub type AnyRecordInfo = RecordInfo<Option<Kind>>;
