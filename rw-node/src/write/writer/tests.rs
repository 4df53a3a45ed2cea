mod commits;
mod eviction;
mod once;
mod proof_cases;
mod retention;

use std::sync::atomic::AtomicU64;

use headwater_wal::{Wal, Words, spawn_flusher};

use headwater_protocol::CommitMode;

use super::*;

const LOCAL: CommitCondition = CommitCondition { mode: CommitMode::Local, fallback: None };

/// A writer without a flusher.
struct Unflushed {
    writer: Writer,
    log: Arc<ShardLog>,
    wal: Arc<Wal>,
    _dir: tempfile::TempDir,
}

fn unflushed(in_flight_max: usize, ring_bytes: u64) -> Unflushed {
    unflushed_on(ShardLog::new(), in_flight_max, ring_bytes)
}

fn unflushed_on(log: ShardLog, in_flight_max: usize, ring_bytes: u64) -> Unflushed {
    let dir = tempfile::tempdir().unwrap();
    let ring: Vec<AtomicU64> = (0..ring_bytes / 8).map(|_| AtomicU64::new(0)).collect();
    let words: Words = Arc::new(ring);
    let (wal, appender) = Wal::standalone(dir.path(), 64 << 10, words, ring_bytes).unwrap();
    let log = Arc::new(log);
    Unflushed { writer: Writer::new(log.clone(), appender, in_flight_max, 4096), log, wal, _dir: dir }
}

impl Unflushed {
    fn cas(&self, shard: &str, expected: Option<u64>) -> Decided {
        let expected = expected.map(|n| Seqno::new(n).unwrap());
        self.writer.compare_and_set(name(shard), expected, Bytes::from_static(b"x"), LOCAL)
    }

    /// Applies all appended records as the committer would, without a flush.
    fn make_visible(&self) {
        let mut visible = Vec::new();
        for record in self.writer.take(self.wal.appended(), |_| true).0 {
            record.write.apply(&self.log, record.last, &mut visible).unwrap();
        }
        self.writer.made_visible(&visible);
    }
}

fn name(shard: &str) -> ShardName {
    ShardName::new(shard).unwrap()
}

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

#[test]
fn w1_a_write_builds_on_one_that_is_not_flushed() {
    let test = unflushed(100, 64 << 10);
    let mut last = Lsn::ZERO;
    for n in 0..5_u64 {
        let decided = test.cas("a", n.checked_sub(1));
        assert_eq!(decided.reply, Reply::Committed { seqno: seqno(n), lsn: decided.after });
        assert!(decided.after > last, "a shard's order is the log's");
        last = decided.after;
    }
    assert!(test.log.head("a").is_none(), "nothing is visible before it is flushed");
    test.make_visible();
    assert_eq!(test.log.head("a").unwrap().0.seqno, seqno(4));
    assert!(test.writer.state.lock().tentative.is_empty(), "an idle shard costs the writer nothing");
}

#[test]
fn w4_a_reply_waits_for_the_record_that_it_depends_on() {
    let test = unflushed(100, 64 << 10);
    let first = test.cas("a", None).after;
    let mismatch = test.cas("a", None);
    assert_eq!(mismatch.reply, Reply::Mismatch { head: Some(Seqno::ZERO), lsn: first });
    assert_eq!(mismatch.after, first);
    let above = test.writer.truncate(name("a"), seqno(1), LOCAL);
    assert_eq!(above.reply, Reply::Error(Error::CutAboveHead { head: Seqno::ZERO }));
    assert_eq!(above.after, first);
    let nothing = test.writer.truncate(name("a"), Seqno::ZERO, LOCAL);
    assert_eq!((nothing.reply, nothing.after), (Reply::Truncated { removed: 0, lsn: first }, first));
    let begun = test.writer.begin(name("a"), seqno(7), Bytes::new(), LOCAL);
    assert_eq!((begun.reply, begun.after), (Reply::Error(Error::NotEmpty { head: Seqno::ZERO }), first));
    // After the commit, a mismatch still reports the LSN of the winning write.
    test.make_visible();
    assert_eq!(test.cas("a", None).reply, Reply::Mismatch { head: Some(Seqno::ZERO), lsn: first });
}

#[test]
fn the_contract_of_writes() {
    let test = unflushed(100, 64 << 10);
    let never = test.cas("a", Some(0));
    assert_eq!(never.reply, Reply::Mismatch { head: None, lsn: Lsn::ZERO });
    let unknown = test.writer.truncate(name("a"), Seqno::ZERO, LOCAL);
    assert_eq!(unknown.reply, Reply::Error(Error::UnknownShard));
    let begun = test.writer.begin(name("a"), Seqno::MAX, Bytes::new(), LOCAL);
    assert!(matches!(begun.reply, Reply::Committed { seqno, .. } if seqno == Seqno::MAX));
    let past = test.writer.compare_and_set(name("a"), Some(Seqno::MAX), Bytes::new(), LOCAL);
    assert!(matches!(past.reply, Reply::Error(Error::InvalidArgument(_))));
    let long = test.writer.compare_and_set(name("b"), None, Bytes::from(vec![0; 4097]), LOCAL);
    assert!(matches!(long.reply, Reply::Error(Error::InvalidArgument(_))));
    for n in 0..10 {
        assert!(matches!(test.cas("c", u64::checked_sub(n, 1)).reply, Reply::Committed { .. }));
    }
    let cut = test.writer.truncate(name("c"), seqno(9), LOCAL);
    assert_eq!(cut.reply, Reply::Truncated { removed: 9, lsn: cut.after });
    test.make_visible();
    let bounds = test.log.bounds("c").unwrap();
    assert_eq!((bounds.lo, bounds.head), (seqno(9), seqno(9)));
}

#[test]
fn w6_writes_are_rejected_while_too_many_are_in_flight() {
    let test = unflushed(3, 64 << 10);
    for n in 0..3 {
        assert!(matches!(test.cas("a", u64::checked_sub(n, 1)).reply, Reply::Committed { .. }));
    }
    let refused = test.cas("a", Some(2));
    assert!(matches!(refused.reply, Reply::Error(Error::Overloaded(_))));
    assert_eq!(refused.after, Lsn::ZERO, "a refusal does not wait");
    test.make_visible();
    assert!(
        matches!(test.cas("a", Some(2)).reply, Reply::Committed { .. }),
        "the refused write left no trace"
    );
}

#[test]
fn w6_the_ring_is_never_filled_past_what_is_flushed() {
    let test = unflushed(usize::MAX, 4096);
    let mut taken = 0;
    while let Reply::Committed { .. } = test.cas("a", u64::checked_sub(taken, 1)).reply {
        taken += 1;
    }
    assert!(matches!(test.cas("a", Some(taken - 1)).reply, Reply::Error(Error::Overloaded(_))));
    assert!(test.wal.appended().since(test.wal.flushed()) <= 4096);
}

#[test]
fn w6_the_ring_buffer_bounds_flushed_but_uncommitted_writes() {
    let test = unflushed(usize::MAX, 4096);
    let flusher = spawn_flusher(test.wal.clone(), || {}, |_| {}, |error| panic!("{error}")).unwrap();
    let mut taken = 0;
    while let Reply::Committed { lsn, .. } = test.cas("a", u64::checked_sub(taken, 1)).reply {
        taken += 1;
        test.wal.wake_flusher();
        while test.wal.flushed() < lsn {
            std::thread::yield_now();
        }
        assert!(taken < 100, "a ring has room for fewer");
    }
    assert!(matches!(test.cas("a", Some(taken - 1)).reply, Reply::Error(Error::Overloaded(_))));
    test.make_visible();
    assert!(matches!(test.cas("a", Some(taken - 1)).reply, Reply::Committed { .. }));
    flusher.stop();
}

#[test]
fn records_are_taken_in_order_and_none_past_one_that_has_to_wait() {
    let test = unflushed(100, 64 << 10);
    let lsns: Vec<Lsn> = (0..4_u64).map(|n| test.cas("a", n.checked_sub(1)).after).collect();
    let take = |flushed, waits: &[Lsn]| {
        let (taken, to) = test.writer.take(flushed, |record| !waits.contains(&record.lsn));
        (taken.iter().map(|record| record.lsn).collect::<Vec<_>>(), to)
    };
    assert_eq!(take(lsns[3], &[lsns[0]]), (vec![], None), "the ones behind it wait too");
    assert_eq!(take(lsns[1], &[lsns[1]]), (vec![lsns[0]], Some(lsns[0])));
    // An unflushed record does not block the flushed ones before it.
    assert_eq!(take(lsns[2], &[lsns[3]]), (vec![lsns[1], lsns[2]], Some(lsns[2])));
    assert_eq!(take(lsns[2], &[]), (vec![], Some(lsns[2])));
    assert_eq!(take(lsns[3], &[]), (vec![lsns[3]], Some(lsns[3])));
    // The commit LSN also passes records that are never in flight, such as the close record.
    let past = lsns[3].advance(48);
    assert_eq!(take(past, &[]), (vec![], Some(past)));
}
