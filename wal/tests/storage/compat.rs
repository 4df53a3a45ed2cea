//! The deprecated forwarders. Those for log format 1 stop at a commit record; those with `_v2` return it.
#![allow(deprecated)]

use std::fs;
use std::path::Path;
use std::sync::Arc;

use headwater_protocol::replication::Members;
use headwater_protocol::{LastRecord, Lsn, Seqno, ShardName};
use headwater_shard_log::{Step, StepKind};
use headwater_wal::RecordV2::{Commit, V1};
use headwater_wal::{
    DataDir, Flaw, HEADER_BYTES, Kind, LogCopy, LogReader, OpenError, Prepared, ReadError, Receiver, Record,
    RecordInfoV2, check, check_v2,
};

use crate::support::*;

fn steps() -> Vec<Step> {
    vec![Step::adding(StepKind::Append, ShardName::new("s").unwrap(), Seqno::ZERO, "data".into())]
}

/// A log with an epoch start, a change and a commit record, and the ends of the last two.
fn log_with_commit(dir: &Path) -> (Log, Lsn, Lsn) {
    let mut log = Log::open(dir).unwrap();
    let change_end = log.append_and_flush(&change(1, 10));
    let end = log.appender.append(&Prepared::commit(&steps())).unwrap();
    log.flush();
    (log, change_end, end)
}

#[test]
fn recover_and_check_read_format_1() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    let ends = [1, 2].map(|n| log.append_and_flush(&change(n, 10)));
    drop(log);

    let mut visited = Vec::new();
    check(dir.path(), &mut |_, _, info, record| visited.push((info.kind, record.clone()))).unwrap();
    assert_eq!(visited[1..], [1, 2].map(|n| (Kind::Append, Record::Change(change(n, 10)))));

    let mut replayed = Vec::new();
    let recovered = DataDir::open(dir.path()).unwrap().recover("test", None, &mut |change, lsn| {
        replayed.push((change, lsn));
        Ok(())
    });
    assert_eq!(replayed, [(change(1, 10), ends[0])]);
    let tail =
        Vec::from_iter(recovered.unwrap().unwrap().tail.into_iter().map(|last| (last.record, last.end)));
    assert_eq!(tail, [(Record::Change(change(2, 10)), ends[1])]);
}

#[test]
fn format_1_readers_pass_the_format_record_of_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    log.appender.append(&Prepared::format()).unwrap();
    let end = log.append_and_flush(&change(1, 10));
    let (ro, history) = (tempfile::tempdir().unwrap(), log.wal.history().clone());
    let mut receiver = Receiver::new(log.words.clone(), FIRST_WORD, RING_BYTES, history, Lsn::ZERO, 0);
    let (copied, start) = (Arc::new(DataDir::open(ro.path()).unwrap()), LastRecord::default());
    let copy =
        LogCopy::spawn(copied.clone(), log.wal.identity(), start, |_| {}, |error| panic!("{error}"), || true)
            .unwrap();
    while let Some(received) = receiver.next(end).unwrap() {
        copy.push(&received, receiver.words().0, receiver.words().1);
    }
    drop((copy, log));
    assert_eq!(copied.format(), 3);

    let (mut kinds, state) = (Vec::new(), headwater_shard_log::ShardLog::new());
    check(dir.path(), &mut |_, _, info, _| kinds.push(info.kind)).unwrap();
    assert_eq!(kinds, [Kind::EpochStart, Kind::Close, Kind::Append]);
    check_v2(dir.path(), |_, _, info, record| {
        record.clone().apply(&state, info.end).unwrap();
        record.clone().replay(&state, info.end).unwrap();
    })
    .unwrap();
    assert_eq!((state.format(), state.entries()), (3, 1));
    let recovered = DataDir::open(dir.path()).unwrap().recover("test", None, &mut |_, _| Ok(()));
    assert_eq!(recovered.unwrap().unwrap().end.lsn, end);
}

#[test]
fn only_recover_v2_and_check_v2_read_a_commit_record() {
    let dir = tempfile::tempdir().unwrap();
    drop(log_with_commit(dir.path()));
    let is_later_format = |error| matches!(error, OpenError::Version { found: 2, known: 1, .. });

    assert!(is_later_format(check(dir.path(), &mut |_, _, _, _| ()).unwrap_err()));
    let mut last = None;
    check_v2(dir.path(), |_, _, info: &RecordInfoV2, record| last = Some((info.kind, record.clone())))
        .unwrap();
    assert_eq!(last, Some((None, Commit(steps()))));

    let dir = DataDir::open(dir.path()).unwrap();
    assert!(is_later_format(dir.recover("test", None, &mut |_, _| Ok(())).unwrap_err()));
    let recovered = dir.recover_v2("test", None, &mut |_, _| Ok(())).unwrap().unwrap();
    assert_eq!(recovered.tail.back().unwrap().record, Commit(steps()));
}

#[test]
fn only_record_at_v2_describes_a_commit_record() {
    let dir = tempfile::tempdir().unwrap();
    let (log, change_end, end) = log_with_commit(dir.path());
    let info = log.wal.record_at(log.wal.recovered()).unwrap();
    assert_eq!((info.kind, info.end), (Kind::Append, change_end));
    assert!(matches!(log.wal.record_at(change_end), Err(ReadError::NotARecord { what: Flaw::Kind(6), .. })));
    assert_eq!(log.wal.record_at_v2(change_end).unwrap().end, end);
}

#[test]
fn read_record_rejects_a_commit_record_by_its_header_and_leaves_it_unread() {
    let dir = tempfile::tempdir().unwrap();
    let (log, change_end, end) = log_with_commit(dir.path());
    let mut words = vec![0; end.get() as usize / 8];
    log.wal.read(Lsn::ZERO, &mut words).unwrap();
    let bytes = Vec::from_iter(words.into_iter().flat_map(u64::to_le_bytes));
    let (up_to_body, body) = bytes.split_at(change_end.get() as usize + HEADER_BYTES);

    let mut reader = LogReader::new(log.wal.history().clone(), LastRecord::default());
    reader.push(up_to_body);
    assert_eq!(reader.read_record().unwrap().unwrap().0.kind, Kind::EpochStart);
    assert_eq!(reader.read_record().unwrap().unwrap().1, Record::Change(change(1, 10)));
    assert_eq!(reader.read_record(), Err(Flaw::Kind(6)));
    reader.push(body);
    assert_eq!(reader.read_record_v2().unwrap().unwrap().1, Commit(steps()));
    assert_eq!(reader.read_record(), Ok(None));
}

#[test]
fn next_and_push_copy_a_log_up_to_a_commit_record_and_their_v2_forms_continue() {
    let [rw, ro] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (log, change_end, end) = log_with_commit(rw.path());
    let history = log.wal.history().clone();
    let mut receiver = Receiver::new(log.words.clone(), FIRST_WORD, RING_BYTES, history, Lsn::ZERO, 0);
    let (dir, start) = (Arc::new(DataDir::open(ro.path()).unwrap()), LastRecord::default());
    let copy =
        LogCopy::spawn(dir, log.wal.identity(), start, |_| {}, |error| panic!("{error}"), || true).unwrap();

    while let Some(received) = receiver.next(change_end).unwrap() {
        copy.push(&received, receiver.words().0, receiver.words().1);
    }
    let refused = receiver.next(end).unwrap_err();
    assert_eq!((refused.at, refused.what), (change_end, Flaw::Kind(6)));
    let received = receiver.next_v2(end).unwrap().unwrap();
    copy.push_v2(&received, receiver.words().0, receiver.words().1);
    drop(copy);

    let mut copied = Vec::new();
    check_v2(ro.path(), |_, _, _, record| copied.push(record.clone())).unwrap();
    assert_eq!(copied[1..], [V1(Record::Change(change(1, 10))), Commit(steps())]);
}

#[test]
fn set_members_writes_the_plain_member_list() {
    let path = tempfile::tempdir().unwrap();
    let members = Members { revision: 7, ..Members::default() };
    DataDir::open(path.path()).unwrap().set_members(&members).unwrap();
    let stored: serde_json::Value =
        serde_json::from_slice(&fs::read(path.path().join("members")).unwrap()).unwrap();
    assert_eq!(stored, serde_json::to_value(&members).unwrap());
}
