//! Append, flush, stop or crash, open again.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::support::*;
use headwater_protocol::{Epoch, Lsn};
use headwater_wal::{
    AppendError, DataDir, EpochOptions, Kind, LogIdentity, OpenError, Prepared, ReadError, Record, Wal,
    check_log,
};

#[test]
fn what_was_flushed_is_replayed() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    assert_eq!(
        (log.replayed.len(), log.wal.epoch(), log.wal.flushed()),
        (0, Epoch::new(1), log.wal.recovered())
    );
    let mut written = Vec::new();
    // Records of many sizes, which span segment boundaries and wrap around the ring buffer.
    for i in 0..300 {
        let change = change(i, (i * 37 % 3000) as usize);
        let lsn = log.append_and_flush(&change);
        written.push((change, lsn));
    }
    assert!(log.wal.flushed() > Lsn::new(4 * SEGMENT_BYTES));
    let cluster_id = log.wal.cluster_id();
    drop(log);

    let log = Log::open(dir.path()).unwrap();
    assert_eq!(log.replayed, written);
    assert_eq!(
        (log.wal.epoch(), log.wal.cluster_id(), log.wal.cluster()),
        (Epoch::new(2), cluster_id, "test")
    );
    assert_eq!(log.wal.oldest(), Lsn::ZERO);
}

/// E3: no recovered data may be exposed before then.
#[test]
fn a_log_opens_when_the_leases_of_the_previous_epoch_have_expired() {
    let dir = tempfile::tempdir().unwrap();
    let with_lease = |lease| Options { lease, ..options(dir.path()) };
    let leases = [Duration::from_millis(300), Duration::from_millis(20), Duration::ZERO];
    let mut owed = Duration::ZERO;
    for lease in leases {
        let began = Instant::now();
        drop(Log::open_with(with_lease(lease), RING_BYTES).unwrap());
        assert!(began.elapsed() >= owed, "{:?} of {owed:?}", began.elapsed());
        owed = lease * 5 / 4;
    }
}

/// Every record must be able to reach an RO through the ring buffer.
#[test]
fn a_log_with_a_record_larger_than_the_ring_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open_with(options(dir.path()), 4 * RING_BYTES).unwrap();
    let lsn = log.append_and_flush(&change(1, RING_BYTES as usize));
    drop(log);
    let refused = Log::open_with(options(dir.path()), RING_BYTES).err().unwrap();
    assert!(
        matches!(refused, OpenError::RingBytes { lsn: at, record_bytes, ring_bytes: RING_BYTES }
            if at == lsn && record_bytes > RING_BYTES),
        "{refused}"
    );
    assert_eq!(Log::open_with(options(dir.path()), 2 * RING_BYTES).unwrap().replayed.len(), 1);
}

#[test]
fn lsns_are_never_used_twice_over_many_epochs() {
    let dir = tempfile::tempdir().unwrap();
    let mut owners: BTreeMap<Lsn, (Epoch, Lsn)> = BTreeMap::new();
    let mut durable = Vec::new();
    for round in 0..12u64 {
        // The ring buffer's size varies, because an epoch's start must depend on the previous epoch's size.
        let ring_bytes = RING_BYTES << (round % 6);
        let mut log = Log::open_with(options(dir.path()), ring_bytes).unwrap();
        assert_eq!(log.replayed.iter().map(|(c, _)| number(c)).collect::<Vec<_>>(), durable);
        let start = log.wal.history().current().unwrap().start;
        assert!(start.get().is_multiple_of(SEGMENT_BYTES));
        assert!(
            owners.last_key_value().is_none_or(|(_, (_, end))| *end <= start),
            "{start} was already assigned"
        );
        if round % 3 == 0 {
            log.append_and_flush(&change(round, 100));
            durable.push(round);
        }
        // Fills the ring buffer without flushing: these LSNs are assigned, and then lost in the crash.
        if round % 4 != 3 {
            if round % 3 != 0 {
                while log.appender.append(&Prepared::new(&change(1000, 600))) != Err(AppendError::Overloaded)
                {
                }
            }
            owners.insert(start, (log.wal.epoch(), log.wal.appended()));
        } else {
            owners.insert(start, (log.wal.epoch(), log.wal.appended()));
            log.close();
        }
    }
    let report = check_log(dir.path(), |_, _, _, _| ()).unwrap();
    assert_eq!(report.history.0.len(), 12);
    assert!(report.history.0.windows(2).all(|pair| pair[0].epoch.next() == pair[1].epoch));
}

#[test]
fn a_closed_log_rejects_appends_and_ends_with_a_close_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    log.append_and_flush(&change(1, 10));
    let published = log.append_and_flush(&change(2, 10));
    log.append(&change(3, 10));
    let end = log.appender.close().unwrap();
    let flushed = log.wal.flushed();
    assert_eq!(log.appender.append(&Prepared::new(&change(4, 10))), Err(AppendError::Closed));
    drop(log);
    let mut kinds = Vec::new();
    let report = check_log(dir.path(), |_, _, info, record| {
        kinds.push(info.kind);
        if *record == Record::Close {
            assert!(info.start <= flushed, "everything before it was flushed");
            assert_eq!(info.flushed, published, "it carries the commit LSN");
        }
    })
    .unwrap();
    assert_eq!(kinds, [Kind::EpochStart, Kind::Append, Kind::Append, Kind::Append, Kind::Close]);
    assert_eq!((report.closed, report.end, report.records, report.torn), (true, end, 5, None));
}

#[test]
fn stopping_the_flusher_flushes_what_is_appended() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    log.append(&change(1, 10));
    let end = log.append(&change(2, 10));
    let flusher = headwater_wal::spawn_flusher(log.wal.clone(), || {}, |_| {}, |e| panic!("{e}")).unwrap();
    assert!(
        headwater_wal::spawn_flusher(log.wal.clone(), || {}, |_| {}, |_| {}).is_err(),
        "one flusher only"
    );
    flusher.stop();
    assert_eq!(log.wal.flushed(), end);
    assert_eq!(log.appender.append(&Prepared::new(&change(3, 1))), Err(AppendError::Closed));
}

#[test]
fn batches_are_bounded_and_end_with_a_record() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { segment_bytes: 64 << 20, ..options(dir.path()) };
    let mut log = Log::open_with(options, 64 << 20).unwrap();
    let ends: Vec<Lsn> =
        [3 << 20, 3 << 20, 3 << 20, 9 << 20, 100].map(|bytes| log.append(&change(1, bytes))).into();
    let before = log.wal.flushed();
    log.spawn_flusher();
    wait_until("all is flushed", || log.wal.flushed() == log.wal.appended());
    let last = *ends.last().unwrap();
    let mut batches = Vec::new();
    wait_until("the last batch is announced", || {
        batches.extend(log.announced());
        batches.last() == Some(&last)
    });
    assert_eq!(batches, [ends[1], ends[2], ends[3], ends[4]], "of {ends:?} from {before}");
}

#[test]
fn a_full_ring_rejects_appends_until_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    let record = Prepared::new(&change(1, 900));
    let mut accepted = 0;
    while log.appender.append(&record).is_ok() {
        accepted += 1;
    }
    assert_eq!(accepted, RING_BYTES / record.log_bytes());
    assert_eq!(log.appender.append(&record), Err(AppendError::Overloaded));
    log.flush();
    log.appender.append(&record).unwrap();
}

#[test]
fn a_log_has_one_owner_one_name_and_one_segment_size() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::open(dir.path()).unwrap();
    assert!(matches!(Log::open(dir.path()), Err(OpenError::InUse(_))));
    drop(log);
    let other = Options { cluster: "other".into(), ..options(dir.path()) };
    assert!(matches!(Log::open_with(other, RING_BYTES), Err(OpenError::OtherCluster { .. })));
    let other = Options { segment_bytes: 2 * SEGMENT_BYTES, ..options(dir.path()) };
    let log = Log::open_with(other, RING_BYTES).unwrap();
    assert_eq!(log.wal.identity().segment_bytes, SEGMENT_BYTES, "the size is fixed at bootstrap");
    drop(log);
    for (cluster, segment_bytes) in [("", SEGMENT_BYTES), (&*"x".repeat(65), SEGMENT_BYTES), ("test", 65_535)]
    {
        let empty = tempfile::tempdir().unwrap();
        let bad = Options { cluster: cluster.into(), segment_bytes, ..options(empty.path()) };
        assert!(matches!(Log::open_with(bad, RING_BYTES), Err(OpenError::InvalidOptions(_))));
    }
    assert!(Log::open(dir.path()).is_ok(), "nothing was changed by the refusals");
}

#[test]
fn unwritable_and_empty_directories_have_distinct_errors() {
    let dir = tempfile::tempdir().unwrap();
    assert!(matches!(check_log(dir.path(), |_, _, _, _| ()), Err(OpenError::NoLog(_))));
    let file = dir.path().join("file");
    fs::write(&file, b"").unwrap();
    assert!(matches!(Log::open(&file.join("log")), Err(OpenError::Unwritable { .. })));
}

#[test]
fn a_replay_error_fails_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    let lsn = log.append_and_flush(&change(1, 10));
    // Its commit LSN covers the first change, so recovery replays that.
    log.append_and_flush(&change(2, 10));
    drop(log);
    let opened = headwater_wal::DataDir::open(dir.path()).unwrap();
    let refused = opened.recover_log("test", None, &mut reject_changes);
    assert!(matches!(refused, Err(OpenError::Replay { lsn: at, what }) if at == lsn && what == "no"));
}

#[test]
fn flushed_bytes_are_read_back_from_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    let old_end = log.append_and_flush(&change(0, 500));
    drop(log);
    let mut log = Log::open(dir.path()).unwrap();
    let start = log.wal.recovered();
    let end = log.append_and_flush(&change(1, 1000));

    let mut from_ring = vec![0; end.since(start) as usize / 8];
    let mut from_disk = from_ring.clone();
    log.wal.ring().copy_out(start, &mut from_ring).unwrap();
    log.wal.read(start, &mut from_disk).unwrap();
    assert_eq!(from_ring, from_disk);

    let info = log.wal.record_info(start).unwrap();
    assert_eq!((info.kind, info.start, info.end, info.epoch), (Kind::Append, start, end, Epoch::new(2)));
    assert_eq!(log.wal.record_info(Lsn::ZERO).unwrap().kind, Kind::EpochStart);
    assert!(matches!(log.wal.record_info(start.advance(8)), Err(ReadError::NotARecord { .. })));
    // Past the flushed end, past the old epoch's end, unaligned, and overflowing.
    for from in [end, end.advance(8), old_end, start.advance(4), Lsn::new(u64::MAX - 7)] {
        assert!(matches!(log.wal.record_info(from), Err(ReadError::OutOfRange { .. })), "{from}");
    }
    log.append(&change(2, 10));
}

fn with_identity(
    dir: &std::path::Path,
    change: impl FnOnce(&mut LogIdentity),
) -> Result<(Arc<Wal>, Lsn), OpenError> {
    let dir = Arc::new(DataDir::open(dir)?);
    let recovered = dir.recover_log("test", None, &mut |_, _| Ok(()))?.expect("there is a log");
    let mut identity = recovered.identity;
    change(&mut identity);
    let epoch_options = EpochOptions::new(Duration::ZERO, dir.locked());
    let (wal, _) = Wal::start_epoch(
        dir,
        identity,
        recovered.end,
        &epoch_options,
        memory(RING_BYTES),
        FIRST_WORD,
        RING_BYTES,
    )?;
    Ok((wal, recovered.end.lsn))
}

/// An RO can learn of an epoch, and be promoted before it receives any of its records. If the history kept that epoch,
/// other ROs would expect an epoch-start record that no log has.
#[test]
fn an_epoch_without_a_record_is_no_part_of_the_log() {
    let dir = tempfile::tempdir().unwrap();
    drop(Log::open(dir.path()).unwrap());
    let (wal, end) = with_identity(dir.path(), |identity| {
        let mut announced = *identity.history.current().unwrap();
        (announced.epoch, announced.start) = (Epoch::new(7), Lsn::new(1 << 30));
        announced.previous_end = Lsn::new(120);
        identity.history.0.push(announced);
    })
    .unwrap();
    let epochs: Vec<_> = wal.history().0.iter().map(|epoch| epoch.epoch.get()).collect();
    assert_eq!(epochs, [1, 8], "the dropped epoch's number is not reused");
    let start = wal.history().current().unwrap();
    assert_eq!(wal.history().next_start(end), start.start);
    assert_eq!(start.previous_end, end);
}

/// Only a promotion may start a new term.
#[test]
fn a_restart_cannot_begin_a_new_term() {
    let dir = tempfile::tempdir().unwrap();
    drop(Log::open(dir.path()).unwrap());
    let last_of_its_term = |identity: &mut LogIdentity| {
        identity.history.0[0].epoch = Epoch::new(Epoch::TERM - 1);
    };
    let refused = with_identity(dir.path(), last_of_its_term).err().unwrap();
    assert!(matches!(refused, OpenError::InvalidOptions(_)), "{refused}");
}

#[test]
#[should_panic(expected = "commit LSN")]
fn the_commit_lsn_cannot_pass_the_flushed_lsn() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = Log::open(dir.path()).unwrap();
    let appended = log.append(&change(0, 10));
    log.wal.set_published(appended);
}
