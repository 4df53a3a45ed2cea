//! The records of all log formats.
//!
//! [`Record`] and [`Kind`] are exhaustive, so they describe only format 1.

use headwater_protocol::formats;
use headwater_protocol::receipt::Receipt;
use headwater_shard_log::{Change, RecordApplier, Step, Violation};

use super::{Kind, Record, RecordInfo};

/// The kind of a commit record in the log.
pub(crate) const COMMIT_KIND: u8 = 6;
const FORMAT_KIND: u8 = 7;

/// The kind of a record of any format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnyKind {
    V1(Kind),
    Commit,
    Format,
}

impl AnyKind {
    pub(super) fn from_code(code: u8) -> Option<AnyKind> {
        match code {
            COMMIT_KIND => Some(AnyKind::Commit),
            FORMAT_KIND => Some(AnyKind::Format),
            code => Kind::from_code(code).map(AnyKind::V1),
        }
    }

    pub(super) fn code(self) -> u8 {
        match self {
            AnyKind::V1(kind) => kind as u8,
            AnyKind::Commit => COMMIT_KIND,
            AnyKind::Format => FORMAT_KIND,
        }
    }

    pub(super) fn v1(self) -> Option<Kind> {
        if let AnyKind::V1(kind) = self { Some(kind) } else { None }
    }
}

/// A record of any format, read back and verified.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AnyRecord {
    /// A record of format 1.
    V1(Record),
    /// An atomic commit.
    Commit(Vec<Step>),
    /// Starts log format 3: the entries of all later records keep their LSN and time (W11).
    Format,
    /// Starts log format 4, which includes format 3: all later epochs have ids (E6).
    Format4,
    /// A receipt, and its write: a change, or a commit that may be empty (I1).
    WithReceipt(Box<(Receipt, AnyRecord)>),
    /// Has every node erase the entries that were removed before it (X1).
    Erasure,
}

impl AnyRecord {
    /// The record without its receipt.
    #[inline]
    pub fn plain(&self) -> &AnyRecord {
        if let AnyRecord::WithReceipt(parts) = self { &parts.1 } else { self }
    }

    /// Drops the record's receipt.
    #[inline]
    pub fn into_plain(self) -> AnyRecord {
        if let AnyRecord::WithReceipt(parts) = self { parts.1 } else { self }
    }

    /// The oldest log format that has this record.
    pub fn format(&self) -> u32 {
        match self {
            AnyRecord::V1(_) => formats::FIRST,
            AnyRecord::Commit(_) => formats::COMMITS,
            AnyRecord::Format => formats::ENTRY_META,
            AnyRecord::Format4 | AnyRecord::Erasure => formats::EPOCH_IDS,
            AnyRecord::WithReceipt(_) => formats::RECEIPTS,
        }
    }

    /// Applies the record to the log of `applier`.
    #[inline]
    pub fn apply_with(self, applier: RecordApplier<'_>) -> Result<(), Violation> {
        match self {
            AnyRecord::V1(Record::Change(change)) => applier.change(change).map(drop),
            AnyRecord::V1(Record::EpochStart(..) | Record::Close) => Ok(()),
            AnyRecord::Commit(steps) => applier.commit(steps),
            AnyRecord::WithReceipt(parts) => apply_with_receipt(*parts, applier),
            AnyRecord::Erasure => {
                applier.start_erasure();
                Ok(())
            }
            AnyRecord::Format | AnyRecord::Format4 => {
                applier.start_format(self.format());
                Ok(())
            }
        }
    }

    /// The shards that it changes.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &str> {
        let (one, steps) = match self.plain() {
            AnyRecord::V1(Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. })) => {
                (Some(shard), &[][..])
            }
            AnyRecord::V1(Record::EpochStart(..) | Record::Close)
            | AnyRecord::Format
            | AnyRecord::Format4
            | AnyRecord::Erasure
            | AnyRecord::WithReceipt(_) => (None, &[][..]),
            AnyRecord::Commit(steps) => (None, &steps[..]),
        };
        one.into_iter().chain(steps.iter().map(|step| &step.shard)).map(|shard| shard.as_str())
    }
}

#[inline(never)]
fn apply_with_receipt(
    (receipt, write): (Receipt, AnyRecord),
    applier: RecordApplier<'_>,
) -> Result<(), Violation> {
    applier.receipt(receipt);
    write.apply_with(applier)
}

/// Presents a write in the same way with and without a receipt, as the programs that read a log expect.
pub(crate) fn without_receipt((mut info, record): (AnyRecordInfo, AnyRecord)) -> (AnyRecordInfo, AnyRecord) {
    let record = record.into_plain();
    if let AnyRecord::V1(Record::Change(change)) = &record {
        info.kind = Some(if matches!(change, Change::Append { .. }) { Kind::Append } else { Kind::Truncate });
    }
    (info, record)
}

/// The position and header fields of a record of any format. Its `kind` is `None` after format 1.
pub type AnyRecordInfo = RecordInfo<Option<Kind>>;
