use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use headwater_protocol::regions::log;
use headwater_protocol::{History, Seqno, ShardName};
use headwater_rdma::Region;
use headwater_shard_log::{Change, Scope, Step};
use headwater_wal::{Appender, Flusher, Prepared, Wal, Words, spawn_flusher};

use super::*;
use crate::pipeline::ApplyPipeline;
use crate::positions::Positions;

const RING_BYTES: u64 = 256 << 10;

/// An RW's log that shares its ring buffer with the RO.
struct Rw {
    wal: Arc<Wal>,
    appender: Appender,
    words: Words,
    _flusher: Flusher,
    _dir: tempfile::TempDir,
}

impl Rw {
    fn new() -> Rw {
        let dir = tempfile::tempdir().unwrap();
        let ring: Vec<AtomicU64> = (0..RING_BYTES / 8).map(|_| AtomicU64::new(0)).collect();
        let words: Words = Arc::new(ring);
        let (wal, appender) = Wal::standalone(dir.path(), 64 << 10, words.clone(), RING_BYTES).unwrap();
        let flusher = spawn_flusher(wal.clone(), || {}, |_| {}, |error| panic!("{error}")).unwrap();
        Rw { wal, appender, words, _flusher: flusher, _dir: dir }
    }

    fn append(&mut self, seqno: u64) -> Lsn {
        let change = Change::Append {
            shard: ShardName::new("a").unwrap(),
            seqno: Seqno::new(seqno).unwrap(),
            data: Bytes::from_static(b"data"),
        };
        self.appender.append(&Prepared::new(&change)).unwrap()
    }

    fn applier(&self, history: &History) -> Applier {
        let receiver = Receiver::new(self.words.clone(), 0, RING_BYTES, history.clone(), Lsn::ZERO, 0);
        Applier::new(receiver, Held::default(), Lsn::ZERO, None)
    }

    fn word_at(&self, lsn: Lsn) -> &AtomicU64 {
        &(*self.words).as_ref()[(lsn.get() % RING_BYTES / 8) as usize]
    }
}

#[test]
fn s3_nothing_is_applied_past_the_commit_lsn_in_either_order_of_arrival() {
    let mut rw = Rw::new();
    let (start, first) = (rw.wal.recovered(), rw.append(0));
    let second = rw.append(1);
    let log = ShardLog::new();

    // Bytes first: they are received, and wait.
    let mut applier = rw.applier(rw.wal.history());
    assert!(applier.step(second, start, false, &log).unwrap());
    assert_eq!((applier.received(), applier.applied().lsn), (second, start));
    assert!(log.head("a").is_none());
    assert!(!applier.step(second, start, false, &log).unwrap());
    assert!(applier.step(second, first, false, &log).unwrap());
    assert_eq!((applier.applied().lsn, log.head("a").unwrap().0.seqno), (first, Seqno::ZERO));

    // The commit LSN arrives first: nothing is applied without the bytes.
    let log = ShardLog::new();
    let mut applier = rw.applier(rw.wal.history());
    applier.step(start, second, false, &log).unwrap();
    assert_eq!((applier.received(), applier.applied().lsn), (start, start));
    assert!(applier.step(second, second, false, &log).unwrap());
    assert_eq!(applier.applied().lsn, second);
}

#[test]
fn s3_a_high_commit_lsn_over_bytes_of_another_epoch_applies_nothing() {
    let mut rw = Rw::new();
    let start = rw.wal.recovered();
    let end = rw.append(0);
    // The RO expects a later epoch, but its ring buffer holds records of the earlier one.
    let mut history = rw.wal.history().clone();
    let mut later = history.0[0];
    later.epoch = later.epoch.next();
    history.0[0] = later;
    let log = ShardLog::new();
    let mut applier = rw.applier(&history);
    let _ = applier.step(end, end.advance(1 << 20), false, &log);
    assert_eq!(applier.applied().lsn, Lsn::ZERO);
    assert!(log.is_empty(), "applied bytes of an epoch that is over");
    let _ = start;
}

/// An applier that has applied one append, and holds a second one that is not committed yet.
fn applier_with_a_pending_record(rw: &mut Rw, log: &ShardLog) -> Applier {
    let first = rw.append(0);
    let second = rw.append(1);
    let mut applier = rw.applier(rw.wal.history());
    applier.step(second, first, false, log).unwrap();
    assert_eq!(applier.held.pending.len(), 1);
    applier
}

#[test]
#[should_panic(expected = "the apply gate (S3)")]
fn the_apply_gate_stops_at_a_record_that_the_link_has_not_verified() {
    let mut rw = Rw::new();
    let log = ShardLog::new();
    let (held, _) = applier_with_a_pending_record(&mut rw, &log).close();
    let ReplicationPosition { applied, received } = held.position();
    // The next link continues after the applied record, so it knows nothing of the pending one.
    let history = rw.wal.history().clone();
    let receiver = Receiver::new(rw.words.clone(), 0, RING_BYTES, history, applied.lsn, applied.chain);
    let _ = Applier::new(receiver, held, Lsn::ZERO, None).step(applied.lsn, received.lsn, false, &log);
}

#[test]
#[should_panic(expected = "the apply gate (S3)")]
fn the_apply_gate_stops_at_a_record_that_is_already_applied() {
    let mut rw = Rw::new();
    let log = ShardLog::new();
    let mut applier = applier_with_a_pending_record(&mut rw, &log);
    applier.held.applied = applier.held.position().received;
    let end = applier.received();
    let _ = applier.step(end, end, false, &log);
}

/// `step` takes only committed records from its queue, so this calls the assertion itself.
#[test]
#[should_panic(expected = "the apply gate (S3)")]
fn the_apply_gate_stops_at_a_record_past_the_commit_lsn() {
    let mut rw = Rw::new();
    let applier = applier_with_a_pending_record(&mut rw, &ShardLog::new());
    let applied = applier.applied().lsn;
    assert_may_apply(&applier.held.pending[0], applied, applier.received(), applied);
}

#[test]
fn s2_a_record_that_does_not_verify_is_waited_for() {
    let mut rw = Rw::new();
    let start = rw.wal.recovered();
    let end = rw.append(0);
    let log = ShardLog::new();
    let mut applier = rw.applier(rw.wal.history());
    applier.step(start, start, false, &log).unwrap();
    // Torn: its last word has not arrived, although the tail covers it.
    let last = rw.word_at(Lsn::new(end.get() - 8));
    let word = last.swap(!0, Ordering::SeqCst);
    assert!(!applier.step(end, end, false, &log).unwrap());
    assert!(log.is_empty());
    last.store(word, Ordering::SeqCst);
    assert!(applier.step(end, end, false, &log).unwrap());
    assert_eq!(log.head("a").unwrap().0.seqno, Seqno::ZERO);
}

#[test]
fn e2_pending_records_are_kept_only_if_the_next_rw_has_them() {
    for keeps in [true, false] {
        let mut rw = Rw::new();
        let first = rw.append(0);
        let second = rw.append(1);
        let log = ShardLog::new();
        let mut applier = rw.applier(rw.wal.history());
        applier.step(second, first, false, &log).unwrap();
        let (mut held, _) = applier.close();
        assert_eq!((held.position().applied.lsn, held.position().received.lsn), (first, second));
        if !keeps {
            held.pending.clear();
        }
        let from = held.position().received;
        let receiver =
            Receiver::new(rw.words.clone(), 0, RING_BYTES, rw.wal.history().clone(), from.lsn, from.chain);
        let mut applier = Applier::new(receiver, held, Lsn::ZERO, None);
        applier.step(second, first, false, &log).unwrap();
        assert_eq!(applier.applied().lsn, first, "flushed is heard anew on each link");
        applier.step(second, second, false, &log).unwrap();
        assert_eq!(log.head("a").unwrap().0.seqno, Seqno::new(1).unwrap());
    }
}

#[test]
fn l8_the_table_covers_received_and_inherited_records_and_the_checkpoint() {
    let layout = Layout { shard_slots: 8, page_slots: 8, page_entries: 4 };
    let slot = |table: &ReceivedTable| table.timestamp(headwater_shard_log::Scope::All, layout.shard("a"));
    let mut rw = Rw::new();
    let (start, end) = (rw.wal.recovered(), rw.append(0));

    let mut applier = rw.applier(rw.wal.history());
    let table = applier.track_received(layout);
    applier.step(end, start, false, &ShardLog::new()).unwrap();
    assert_eq!(slot(&table), end);

    let mut next_link = Applier { held: applier.close().0, ..rw.applier(rw.wal.history()) };
    assert_eq!(slot(&next_link.track_received(layout)), end);

    let mut rebuilt = Applier { consistency_point: end, ..rw.applier(rw.wal.history()) };
    assert_eq!(slot(&rebuilt.track_received(layout)), end);
}

/// A pipeline whose second record skips a seqno, and whose third would apply.
fn pipeline_with_a_violation() -> (ApplyPipeline, ShardLog, Positions) {
    let mut rw = Rw::new();
    let [_, _, end] = [0, 5, 1].map(|seqno| rw.append(seqno));
    let (region, epoch) = (Region::create("test", log::RING).unwrap(), rw.wal.history().0[0].epoch);
    for (word, value) in [(log::EPOCH, epoch.get()), (log::FLUSHED, end.get()), (log::TAIL, end.get())] {
        region.words()[word].store(value, Ordering::SeqCst);
    }
    let pipeline = ApplyPipeline::new(region, epoch, rw.applier(rw.wal.history()));
    (pipeline, ShardLog::new(), Positions::new(Lsn::ZERO, Lsn::ZERO, Lsn::ZERO))
}

#[test]
fn a_reader_applies_nothing_after_the_followers_step_has_failed() {
    let (pipeline, shards, positions) = pipeline_with_a_violation();
    assert!(matches!(pipeline.step(&shards, &positions), Err(ApplyError::Violation { .. })));
    pipeline.help(&shards, &positions);
    assert_eq!(shards.head("a").unwrap().0.seqno, Seqno::ZERO);
}

#[test]
fn closing_returns_the_error_of_a_readers_step() {
    let (pipeline, shards, positions) = pipeline_with_a_violation();
    for _ in 0..2 {
        pipeline.help(&shards, &positions);
    }
    assert_eq!(shards.head("a").unwrap().0.seqno, Seqno::ZERO);
    assert!(matches!(pipeline.close(), (_, _, Some(ApplyError::Violation { .. }))));
}

#[test]
fn c3_a_reader_applies_nothing_that_many_watches_make_expensive() {
    let (pipeline, shards, positions) = pipeline_with_a_violation();
    let _watches = Vec::from_iter((0..10_000).map(|_| shards.watch_prefix("")));
    pipeline.help(&shards, &positions);
    assert_eq!(shards.entries(), 0);
}

#[test]
fn proof_cases_of_the_apply_gate() {
    let mut rw = Rw::new();
    let ends = [rw.wal.recovered(), rw.append(0), rw.append(1), rw.append(2)];
    for case in include_str!("../../../../tests/proof/generated/apply-gate.jsonl").lines() {
        let [received, committed, applied]: [usize; 3] = serde_json::from_str(case).unwrap();
        let mut applier = rw.applier(rw.wal.history());
        applier.step(ends[received], ends[committed], false, &ShardLog::new()).unwrap();
        assert_eq!(applier.applied().lsn, ends[applied], "{case}");
    }
}

/// The state still has the earlier shard, so it does not show that the append creates one.
#[test]
fn l8_a_name_that_is_reused_after_a_pending_expiry_counts_as_created() {
    let (mut rw, log, shard) = (Rw::new(), ShardLog::new(), ShardName::new("a").unwrap());
    let mut applier = rw.applier(rw.wal.history());
    let (table, first) =
        (applier.track_received(Layout { shard_slots: 1, page_slots: 1, page_entries: 1 }), rw.append(0));
    applier.step(first, first, false, &log).unwrap();
    let deletion = Step::removing(StepKind::Delete, shard.clone(), Seqno::ZERO, Seqno::ZERO);
    rw.appender.append(&Prepared::commit(&[deletion])).unwrap();
    rw.appender
        .append(&Prepared::expiry(&[Step::expiring(shard, Seqno::ZERO, 0)], rw.wal.appended()))
        .unwrap();
    let reused = rw.append(0);
    applier.step(reused, first, false, &log).unwrap();
    assert_eq!(table.timestamp(Scope::Names, 0), reused);
}

#[test]
fn r9_large_commits_are_indexed_before_they_are_applied_one_per_step() {
    let mut rw = Rw::new();
    let start = rw.wal.recovered();
    let append = |n: usize| {
        Step::adding(StepKind::Append, ShardName::new(&n.to_string()).unwrap(), Seqno::ZERO, Bytes::new())
    };
    let ends = [0, BATCH].map(|first| {
        rw.appender.append(&Prepared::commit(&Vec::from_iter((first..first + BATCH).map(append)))).unwrap()
    });
    let log = ShardLog::new();
    let mut applier = rw.applier(rw.wal.history());
    applier.step(ends[1], start, false, &log).unwrap();
    let index = applier.unapplied.clone();
    let applied = headwater_timestamp::Position::new(start);
    assert_eq!(["2047", "2048"].map(|shard| index.is_unchanged(shard, &applied, ends[1])), [false, true]);
    for end in ends {
        assert!(applier.step(ends[1], ends[1], false, &log).unwrap());
        assert_eq!(applier.applied().lsn, end);
    }
    assert!(!index.is_unchanged("2048", &applied, ends[1]), "the index is freed");
}
