//! A record that has been read back, and its effect on the state.

use headwater_protocol::receipt::Receipt;
use headwater_protocol::{EpochStart, formats};
use headwater_shard_log::{Change, RecordApplier, Step, Violation};
use uuid::Uuid;

use super::{Kind, RecordInfo};

/// A record, read back and verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// A change of a shard.
    Change(Change),
    /// An epoch starts. Also holds the cluster id and the RW's ring buffer size, which bounds how far the
    /// epoch's log can extend past the flushed LSN (E2).
    EpochStart(EpochStart, Uuid, u64),
    /// The log was closed gracefully.
    Close,
    /// An atomic commit.
    Commit(Vec<Step>),
    /// Starts log format 3: the entries of all later records keep their LSN and time (W11).
    Format,
    /// Starts log format 4, which includes format 3: all later epochs have ids (E6).
    Format4,
    /// A receipt, and its write: a change, or a commit that may be empty (I1).
    WithReceipt(Box<(Receipt, Record)>),
    /// Has every node erase the entries that were removed before it (X1).
    Erasure,
}

impl Record {
    /// The record without its receipt.
    #[inline]
    pub fn plain(&self) -> &Record {
        if let Record::WithReceipt(parts) = self { &parts.1 } else { self }
    }

    /// Drops the record's receipt.
    #[inline]
    pub fn into_plain(self) -> Record {
        if let Record::WithReceipt(parts) = self { parts.1 } else { self }
    }

    /// The oldest log format that has this record.
    pub fn format(&self) -> u32 {
        match self {
            Record::Change(_) | Record::EpochStart(..) | Record::Close => formats::FIRST,
            Record::Commit(_) => formats::COMMITS,
            Record::Format => formats::ENTRY_META,
            Record::Format4 | Record::Erasure => formats::EPOCH_IDS,
            Record::WithReceipt(_) => formats::EPOCH_IDS,
        }
    }

    /// Applies the record to the log of `applier`.
    #[inline]
    pub fn apply_with(self, applier: RecordApplier<'_>) -> Result<(), Violation> {
        match self {
            Record::Change(change) => applier.change(change).map(drop),
            Record::EpochStart(..) | Record::Close => Ok(()),
            Record::Commit(steps) => applier.commit(steps),
            Record::WithReceipt(parts) => apply_with_receipt(*parts, applier),
            Record::Erasure => {
                applier.start_erasure();
                Ok(())
            }
            Record::Format | Record::Format4 => {
                applier.start_format(self.format());
                Ok(())
            }
        }
    }

    /// The shards that it changes.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &str> {
        let (one, steps) = match self.plain() {
            Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. }) => {
                (Some(shard), &[][..])
            }
            Record::EpochStart(..)
            | Record::Close
            | Record::Format
            | Record::Format4
            | Record::Erasure
            | Record::WithReceipt(_) => (None, &[][..]),
            Record::Commit(steps) => (None, &steps[..]),
        };
        one.into_iter().chain(steps.iter().map(|step| &step.shard)).map(|shard| shard.as_str())
    }
}

#[inline(never)]
fn apply_with_receipt(
    (receipt, write): (Receipt, Record),
    applier: RecordApplier<'_>,
) -> Result<(), Violation> {
    applier.receipt(receipt);
    write.apply_with(applier)
}

/// Presents a write in the same way with and without a receipt, as the programs that read a log expect.
pub(crate) fn without_receipt((mut info, record): (RecordInfo, Record)) -> (RecordInfo, Record) {
    let record = record.into_plain();
    if let Record::Change(change) = &record {
        info.kind = if matches!(change, Change::Append { .. }) { Kind::Append } else { Kind::Truncate };
    }
    (info, record)
}
