//! Superseded public items. The product does not call them.
//!
//! The functions that return [`Record`] or [`RecordInfo`] read only log format 1. They fail at the first commit
//! record, and do not consume it. They present the format record as a close record, which changes no shard either, so
//! that they can read a new cluster's log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_protocol::formats::{Formats, WithFormats};
use headwater_protocol::replication::Members;
use headwater_protocol::status::HistoryStatus;
use headwater_protocol::{LastRecord, Lsn};
use headwater_shard_log::{Change, ShardLog, Violation};

use crate::bounded::RecoveredState;
use crate::checkpoint::{Budget, Info, Metadata};
use crate::layers::{self, LayerStore, Progress, Worker};
use crate::record::{AnyKind, COMMIT_KIND, Kind, Prepared};
use crate::recover::walk_all;
use crate::recovered::replay_each;
use crate::{
    AnyRecord, AnyRecordInfo, AppendError, Appender, DataDir, EpochOptions, FileError, Flaw, InlineFlush,
    LogCopy, LogIdentity, LogReader, OpenError, ReadError, Received, Receiver, Record, RecordInfo, Recovered,
    Report, Unverified, Wal, Words, check_log,
};

// The released type has this trait. Only its weak references to the state, which the disk budget reads, lack it.
impl std::panic::UnwindSafe for DataDir {}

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
        AnyRecord::Format | AnyRecord::Format4 | AnyRecord::Erasure => Some(Record::Close),
        AnyRecord::Commit(_) => None,
        AnyRecord::WithReceipt(parts) => format_1_record(parts.1),
    }
}

/// Recognizes the format record by its length, which no other kind of record has.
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
    #[deprecated(note = "use `recover_evicting` for the state, or `recover_log` for the records")]
    #[doc(hidden)]
    pub fn recover(
        &self,
        cluster: &str,
        origin: Option<&Metadata>,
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

    #[deprecated(note = "use `recover_evicting` for the state, or `recover_log` for the records")]
    #[doc(hidden)]
    pub fn recover_v2(
        &self,
        cluster: &str,
        origin: Option<&Metadata>,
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
        // `Record` cannot represent the format record. Restore it, so that the writer raises the directory's format.
        if is_format_record(received.start, received.end) {
            received.record =
                if body == Prepared::format().body() { AnyRecord::Format } else { AnyRecord::Format4 };
        }
        self.enqueue(&received, header, body);
    }

    #[deprecated(note = "use `enqueue`")]
    #[doc(hidden)]
    pub fn push_v2(&self, received: &Received<AnyRecord>, header: &[u64], body: &[u64]) {
        self.enqueue(received, header, body);
    }
}

#[deprecated(note = "use `Metadata`")]
#[doc(hidden)]
pub type About = crate::checkpoint::Metadata;

#[deprecated(note = "use `Corruption`")]
#[doc(hidden)]
pub type Damage = crate::Corruption;

#[deprecated(note = "use `InlineFlush`")]
#[doc(hidden)]
pub type Duty<'a> = crate::InlineFlush<'a>;

#[deprecated(note = "use `EpochOptions`")]
#[doc(hidden)]
pub type ReignOptions = crate::EpochOptions;

#[deprecated(note = "use `LogState`")]
#[doc(hidden)]
pub type Standing = crate::LogState;

impl Wal {
    #[deprecated(note = "use `standalone`")]
    #[doc(hidden)]
    pub fn alone(
        dir: &Path,
        segment_bytes: u64,
        ring_words: Words,
        ring_bytes: u64,
    ) -> Result<(Arc<Wal>, Appender), OpenError> {
        Self::standalone(dir, segment_bytes, ring_words, ring_bytes)
    }

    #[deprecated(note = "use `start_epoch`")]
    #[doc(hidden)]
    pub fn reign(
        dir: Arc<DataDir>,
        identity: LogIdentity,
        end: LastRecord,
        options: &EpochOptions,
        ring_words: Words,
        first_word: usize,
        ring_bytes: u64,
    ) -> Result<(Arc<Wal>, Appender), OpenError> {
        Self::start_epoch(dir, identity, end, options, ring_words, first_word, ring_bytes)
    }

    #[deprecated(note = "use `delete_segments`")]
    #[doc(hidden)]
    pub fn recycle(&self, lsn: Lsn) -> Result<(), FileError> {
        self.delete_segments(lsn)
    }

    #[deprecated(note = "use `try_inline_flush`")]
    #[doc(hidden)]
    pub fn take_duty(&self) -> Option<InlineFlush<'_>> {
        self.try_inline_flush()
    }
}

impl Appender {
    #[deprecated(note = "use `append_without_wake`")]
    #[doc(hidden)]
    pub fn append_quietly(&mut self, record: &Prepared) -> Result<Lsn, AppendError> {
        self.append_without_wake(record)
    }
}

impl LogIdentity {
    #[deprecated(note = "use `metadata`")]
    #[doc(hidden)]
    pub fn about(self, from: LastRecord) -> Metadata {
        self.metadata(from)
    }

    #[deprecated(note = "use `bootstrap`")]
    #[doc(hidden)]
    pub fn found(cluster: &str, segment_bytes: u64) -> LogIdentity {
        Self::bootstrap(cluster, segment_bytes)
    }
}

impl DataDir {
    #[deprecated(note = "use `delete_segments`")]
    #[doc(hidden)]
    pub fn recycle(&self, segment_bytes: u64, lsn: Lsn) -> Result<(), FileError> {
        self.delete_segments(segment_bytes, lsn)
    }

    #[deprecated(note = "use `quarantine`")]
    #[doc(hidden)]
    pub fn set_aside(&self, why: &str) -> Result<Option<PathBuf>, OpenError> {
        self.quarantine(why)
    }
}

impl LogCopy {
    #[deprecated(note = "use `request_flush`")]
    #[doc(hidden)]
    pub fn hurry(&self) {
        self.request_flush()
    }
}

impl FileError {
    #[deprecated(note = "use `is_out_of_resources`")]
    #[doc(hidden)]
    pub fn is_shortage(&self) -> bool {
        self.is_out_of_resources()
    }
}

#[deprecated(note = "use `quarantine`")]
#[doc(hidden)]
pub fn set_aside(path: &Path, why: &OpenError) -> Result<(), FileError> {
    crate::checkpoint::quarantine(path, why)
}

#[deprecated(note = "use `write_quiescent`")]
#[doc(hidden)]
pub fn write_alone(dir: &Path, metadata: &Metadata, log: &ShardLog) -> Result<Info, FileError> {
    crate::checkpoint::write_quiescent(dir, metadata, log)
}

impl DataDir {
    #[deprecated(note = "use `recover_evicting`, or `checkpoint::load` for one file")]
    #[doc(hidden)]
    pub fn load_checkpoint(&self) -> Result<(ShardLog, Option<(Metadata, Lsn)>), OpenError> {
        let ((log, _), found) =
            self.load_checkpoint_within(&Budget::unlimited(), &|| Ok(Default::default()))?;
        Ok((log, found))
    }

    #[deprecated(note = "use `recover_evicting`")]
    #[doc(hidden)]
    pub fn recover_within(
        &self,
        cluster: &str,
        lean_above: u64,
        bytes_max: u64,
        observe: &dyn Fn(u64),
    ) -> Result<Option<RecoveredState>, OpenError> {
        self.recover_evicting(cluster, None, lean_above, bytes_max, observe)
    }
}

impl LayerStore {
    #[deprecated(note = "use `layers::status`")]
    #[doc(hidden)]
    pub fn status(log: &ShardLog) -> Option<HistoryStatus> {
        layers::status(log, LayerStore::of(log).as_deref())
    }
}

impl Worker {
    #[deprecated(note = "use `with_store`")]
    #[doc(hidden)]
    pub fn new(
        log: &Arc<ShardLog>,
        progress: impl Fn() -> Option<Progress> + Send + Sync + 'static,
    ) -> Option<Worker> {
        Some(Worker::with_store(log, &LayerStore::of(log)?, progress))
    }
}
