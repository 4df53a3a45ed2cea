//! Superseded public items. The product does not call them.
//!
//! The functions that return [`Record`] or [`RecordInfo`] read only log format 1. They fail at the first commit
//! record, and do not consume it. They present the format record as a close record, which changes no shard either, so
//! that they can read a new cluster's log.

use std::path::Path;

use headwater_protocol::Lsn;
use headwater_protocol::formats::{Formats, WithFormats};
use headwater_protocol::replication::Members;
use headwater_shard_log::{Change, ShardLog, Violation};

use crate::checkpoint::About;
use crate::record::{AnyKind, COMMIT_KIND, Kind, Prepared};
use crate::recover::walk_all;
use crate::recovered::replay_each;
use crate::{
    AnyRecord, AnyRecordInfo, DataDir, FileError, Flaw, LogCopy, LogReader, OpenError, ReadError, Received,
    Receiver, Record, RecordInfo, Recovered, Report, Unverified, Wal, check_log,
};

// A type alias would break `use RecordV2::Commit`. The compiler does not warn about a deprecated re-export.
#[deprecated(note = "use `AnyRecord`")]
#[doc(hidden)]
pub use crate::AnyRecord as RecordV2;

#[deprecated(note = "use `AnyRecordInfo`")]
#[doc(hidden)]
pub type RecordInfoV2 = AnyRecordInfo;

const UNKNOWN_KIND: Flaw = Flaw::Kind(COMMIT_KIND);

fn later_format(file: &Path) -> OpenError {
    OpenError::Version { file: file.to_owned(), found: 2, known: 1 }
}

fn format_1_record(record: AnyRecord) -> Option<Record> {
    match record {
        AnyRecord::V1(record) => Some(record),
        AnyRecord::Format => Some(Record::Close),
        AnyRecord::Commit(_) => None,
    }
}

/// No other record has its size.
fn is_format_record(start: Lsn, end: Lsn) -> bool {
    end.since(start) == Prepared::format().log_bytes()
}

fn format_1_info(info: AnyRecordInfo) -> Option<RecordInfo> {
    let RecordInfo { kind, start, end, epoch, flushed, time_ms, chain } = info;
    let kind = kind.or_else(|| is_format_record(start, end).then_some(Kind::Close));
    Some(RecordInfo { kind: kind?, start, end, epoch, flushed, time_ms, chain })
}

#[deprecated(note = "use `check_log`")]
#[doc(hidden)]
pub fn check(
    dir: &Path,
    visit: &mut dyn FnMut(&Path, u64, &RecordInfo, &Record),
) -> Result<Report, OpenError> {
    walk_all(dir, &mut |file, offset, info, record| {
        let (info, record) =
            format_1_info(info).zip(format_1_record(record)).ok_or_else(|| later_format(file))?;
        visit(file, offset, &info, &record);
        Ok(())
    })
}

#[deprecated(note = "use `check_log`")]
#[doc(hidden)]
pub fn check_v2(
    dir: &Path,
    visit: impl FnMut(&Path, u64, &AnyRecordInfo, &AnyRecord),
) -> Result<Report, OpenError> {
    check_log(dir, visit)
}

impl AnyRecord {
    #[deprecated(note = "use `apply_with`, which keeps the entries' LSN and time")]
    #[doc(hidden)]
    pub fn apply(self, log: &ShardLog, lsn: Lsn) -> Result<(), Violation> {
        self.apply_with(log.record(lsn, None))
    }

    #[deprecated(note = "use `apply_with`, which keeps the entries' LSN and time")]
    #[doc(hidden)]
    pub fn replay(self, log: &ShardLog, lsn: Lsn) -> Result<(), Violation> {
        self.apply_with(log.record(lsn, None).replaying())
    }
}

impl DataDir {
    #[deprecated(note = "use `recover_within` for the state, or `recover_log` for the records")]
    #[doc(hidden)]
    pub fn recover(
        &self,
        cluster: &str,
        origin: Option<&About>,
        replay: &mut dyn FnMut(Change, Lsn) -> Result<(), String>,
    ) -> Result<Option<Recovered>, OpenError> {
        let convert = |record| format_1_record(record).ok_or_else(|| later_format(self.path()));
        self.recover_as(cluster, origin, convert, |batch| {
            replay_each(batch, |record, lsn, _| match record {
                Record::Change(change) => replay(change, lsn),
                Record::EpochStart(..) | Record::Close => Ok(()),
            })
        })
    }

    #[deprecated(note = "use `recover_within` for the state, or `recover_log` for the records")]
    #[doc(hidden)]
    pub fn recover_v2(
        &self,
        cluster: &str,
        origin: Option<&About>,
        replay: &mut dyn FnMut(AnyRecord, Lsn) -> Result<(), String>,
    ) -> Result<Option<Recovered<AnyRecord>>, OpenError> {
        self.recover_log(cluster, origin, replay)
    }

    #[deprecated(note = "use `set_members_with_formats`")]
    #[doc(hidden)]
    pub fn set_members(&self, members: &Members) -> Result<(), FileError> {
        self.set_members_with_formats(&WithFormats::new(members.clone(), Formats::default()))
    }
}

impl Wal {
    #[deprecated(note = "use `record_info`")]
    #[doc(hidden)]
    pub fn record_at(&self, start: Lsn) -> Result<RecordInfo, ReadError> {
        format_1_info(self.record_info(start)?).ok_or(ReadError::NotARecord { at: start, what: UNKNOWN_KIND })
    }

    #[deprecated(note = "use `record_info`")]
    #[doc(hidden)]
    pub fn record_at_v2(&self, start: Lsn) -> Result<AnyRecordInfo, ReadError> {
        self.record_info(start)
    }
}

impl LogReader {
    #[deprecated(note = "use `next_record`")]
    #[doc(hidden)]
    pub fn read_record(&mut self) -> Result<Option<(RecordInfo, Record)>, Flaw> {
        if self.next_header()?.is_some_and(|header| header.kind == AnyKind::Commit) {
            return Err(UNKNOWN_KIND);
        }
        Ok(self.next_record()?.and_then(|(info, record)| format_1_info(info).zip(format_1_record(record))))
    }

    #[deprecated(note = "use `next_record`")]
    #[doc(hidden)]
    pub fn read_record_v2(&mut self) -> Result<Option<(AnyRecordInfo, AnyRecord)>, Flaw> {
        self.next_record()
    }
}

impl Receiver {
    #[deprecated(note = "use `receive`")]
    #[doc(hidden)]
    pub fn next(&mut self, tail: Lsn) -> Result<Option<Received>, Unverified> {
        let Some(header) = self.read_header(tail)? else { return Ok(None) };
        if header.kind == AnyKind::Commit {
            return Err(Unverified { at: self.received(), what: UNKNOWN_KIND });
        }
        let record = self.read_body(&header, tail)?.and_then(|received| format_1_record(received.record));
        Ok(record.map(|record| Received::new(record, &header.info())))
    }

    #[deprecated(note = "use `receive`")]
    #[doc(hidden)]
    pub fn next_v2(&mut self, tail: Lsn) -> Result<Option<Received<AnyRecord>>, Unverified> {
        self.receive(tail)
    }
}

impl LogCopy {
    #[deprecated(note = "use `enqueue`")]
    #[doc(hidden)]
    pub fn push(&self, received: &Received, header: &[u64], body: &[u64]) {
        let mut received: Received<AnyRecord> = received.clone().into();
        // The copy must raise its directory's format.
        if is_format_record(received.start, received.end) {
            received.record = AnyRecord::Format;
        }
        self.enqueue(&received, header, body);
    }

    #[deprecated(note = "use `enqueue`")]
    #[doc(hidden)]
    pub fn push_v2(&self, received: &Received<AnyRecord>, header: &[u64], body: &[u64]) {
        self.enqueue(received, header, body);
    }
}
