mod demand;
mod read_leases;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use bytes::Bytes;
use headwater_node::{Handled, Reply};
use headwater_protocol::regions::progress;
use headwater_protocol::replication::Member;
use headwater_protocol::{Seqno, ShardName};
use headwater_timestamp::Layout;
use headwater_wal::{Flusher, Words, spawn_flusher};

use super::*;
use crate::authority::Authority;
use crate::lease::confirmation::Confirmations;
use crate::lease::leader::Fence;
use crate::lease::quorum::QuorumLease;
use crate::membership::members::{Members, QuorumChange};
use crate::replication::replicas::Replica;
use crate::write::response::Responder;
use crate::write::writer::Decided;

const COMMITS: u64 = 3000;
/// The observer's minimum number of samples.
const SAMPLES_MIN: usize = 1000;
const LAYOUT: Layout = Layout { shard_slots: 8, page_slots: 8, page_entries: 64 };
/// Far longer than anything here takes.
const LONG: Duration = Duration::from_secs(60);

fn words(count: usize) -> Words {
    let words: Vec<AtomicU64> = (0..count).map(|_| AtomicU64::new(0)).collect();
    Arc::new(words)
}

fn shard() -> ShardName {
    ShardName::new("a").unwrap()
}

fn authority(committer: &Arc<Committer>, leader_lease: Option<Arc<Fence>>) -> Arc<Authority> {
    let replicas = committer.replicas.clone();
    let quorum_lease = QuorumLease::new(committer.default_mode(), replicas, LONG, committer.wal.recovered());
    let confirmations = Confirmations::new(committer.default_mode().replicas(), committer.replicas.clone());
    let writer = committer.writer.clone();
    Authority::new(
        committer.clone(),
        writer,
        quorum_lease,
        confirmations,
        leader_lease,
        false,
        Stop::default(),
    )
    .into()
}

/// A committer with a real WAL and flusher, and fake ROs.
pub(crate) struct Test {
    pub(crate) committer: Arc<Committer>,
    responder: Arc<Responder>,
    wal: Arc<Wal>,
    table_words: Words,
    flusher: Option<Flusher>,
    _dir: tempfile::TempDir,
}

impl Test {
    pub(crate) fn new(default: CommitMode, refuse_when_short: bool) -> Test {
        let dir = tempfile::tempdir().unwrap();
        let ring_bytes = 64 << 10;
        let (wal, appender) =
            Wal::standalone(dir.path(), 64 << 10, words(ring_bytes as usize / 8), ring_bytes).unwrap();
        let table_words = words(LAYOUT.words());
        let log = Arc::new(ShardLog::new());
        let committer = Arc::new(Committer::new(
            Arc::new(Writer::new(log.clone(), appender, 1000, 1000)),
            Table::new(table_words.clone(), LAYOUT, wal.epoch(), wal.recovered()),
            log,
            Arc::new(Replicas::default()),
            wal.clone(),
            CommitSettings { default, refuse_when_short, read_lease_us: 600_000_000 },
        ));
        let flusher = {
            let committer = committer.clone();
            spawn_flusher(wal.clone(), || {}, move |_| committer.advance(), |error| panic!("{error}"))
                .unwrap()
        };
        let responder = Responder::new(committer.clone(), authority(&committer, None));
        Test { committer, responder, wal, table_words, flusher: Some(flusher), _dir: dir }
    }

    pub(crate) fn set_leader_lease(&mut self, lease: Fence) {
        self.responder =
            Responder::new(self.committer.clone(), authority(&self.committer, Some(lease.into())));
    }

    /// A member list with only the RW.
    pub(crate) fn members(&self) -> Arc<Members> {
        let dir = self.wal.dir().clone();
        let own = Member { node: dir.node(), name: "rw".into(), address: "rw:1".into(), counts: false };
        Members::open(dir, own, self.wal.history(), Arc::default(), 0, QuorumChange::None).unwrap().into()
    }

    /// Attaches an RO that has received the log up to `lsn`.
    pub(crate) fn receive(&self, lsn: Lsn) {
        self.ro().reports(progress::RECEIVED, lsn);
    }

    fn ro(&self) -> Ro {
        let replica = self.committer.replicas.add_fake(true);
        Ro { committer: self.committer.clone(), replica }
    }

    /// Appends to the shard, waits for the flush and returns the pending response.
    pub(crate) async fn write(
        &self,
        expected: Option<u64>,
        mode: Option<CommitMode>,
        deadline: Duration,
    ) -> Handled {
        let before = self.wal.appended();
        let expected = expected.map(|n| Seqno::new(n).unwrap());
        let handled = self.responder.submit(mode, Instant::now() + deadline, |writer, condition| {
            writer.compare_and_set(shard(), expected, Bytes::from_static(b"x"), condition)
        });
        self.wal.wake_flusher();
        while self.wal.appended() > before && self.wal.flushed() < self.wal.appended() {
            tokio::task::yield_now().await;
        }
        // The flusher advances the flushed LSN before it commits. This call completes that commit, or waits for it.
        self.committer.advance();
        handled
    }

    fn head(&self) -> Option<u64> {
        let head = self.committer.log.head("a").map(|(entry, _)| entry.seqno.get());
        let visible = self.committer.visible().get();
        assert_eq!(visible, self.wal.published());
        head
    }
}

impl Drop for Test {
    fn drop(&mut self) {
        if let Some(flusher) = self.flusher.take() {
            flusher.stop();
        }
    }
}

/// An RO whose progress words are written by the test.
struct Ro {
    committer: Arc<Committer>,
    replica: Arc<Replica>,
}

impl Ro {
    /// Sets a progress word, and notifies the committer as the shipper would.
    fn reports(&self, word: usize, lsn: Lsn) {
        self.replica.set_word(word, lsn.get());
        self.committer.advance_if_awaited();
    }

    fn leaves(&self) {
        self.replica.link.close();
        self.committer.replicas.remove(&self.replica);
        self.committer.advance_if_awaited();
    }
}

async fn response(handled: Handled) -> Reply {
    match handled {
        Handled::Now(response) => response,
        Handled::Later(response) => response.await,
        Handled::Committing(..) => handled.reply().await,
        _ => panic!("unexpected kind of response"),
    }
}

async fn committed(handled: Handled) -> Lsn {
    match response(handled).await {
        Reply::Committed { lsn, .. } => lsn,
        other => panic!("{other:?}"),
    }
}

async fn unknown(handled: Handled) -> String {
    match response(handled).await {
        Reply::Error(Error::Unknown(why)) => why,
        other => panic!("{other:?}"),
    }
}

/// W8: a write that committed by its fallback did not meet the requested mode, even if no wait was needed.
#[tokio::test]
async fn a_write_that_fell_back_while_it_was_decided_is_unknown() {
    let test = Test::new(CommitMode::Local, false);
    let handled =
        test.responder.submit(Some(CommitMode::Received(1)), Instant::now(), |writer, condition| {
            let decided = writer.compare_and_set(shard(), None, Bytes::from_static(b"x"), condition);
            test.wal.wake_flusher();
            while test.committer.visible().get() < decided.after {
                std::thread::yield_now();
            }
            decided
        });
    unknown(handled).await;
}

#[test]
fn a_long_deadline_does_not_postpone_the_fallback() {
    let test = Test::new(CommitMode::Local, false);
    let condition =
        test.committer.condition(CommitMode::Received(1), Instant::now() + 1000 * FALLBACK_AFTER_MAX);
    let (from, _) = condition.unwrap().fallback.unwrap();
    assert!(from <= Instant::now() + FALLBACK_AFTER_MAX);
}

#[test]
#[should_panic(expected = "stamped ≤ flushed does not hold")]
fn w3_a_batch_beyond_the_flushed_log_is_never_applied() {
    let test = Test::new(CommitMode::Local, false);
    test.committer.commit_batch(Vec::new(), test.wal.appended().advance(8));
}

/// During writes, an observer samples the steps of W3 from last to first. No step may be ahead of an earlier one.
#[test]
fn w3_the_order_is_stamp_apply_publish_acknowledge() {
    let test = Test::new(CommitMode::Local, false);
    let (committer, wal) = (test.committer.clone(), test.wal.clone());
    let (done, samples) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let observer = {
        let (committer, wal, done, samples) = (committer.clone(), wal.clone(), done.clone(), samples.clone());
        let (log, table_words) = (committer.log.clone(), test.table_words.clone());
        std::thread::spawn(move || {
            let word = |n: usize| Lsn::new((*table_words).as_ref()[n].load(Ordering::SeqCst));
            while !done.load(Ordering::SeqCst) {
                let answered = committer.visible().get();
                let published = committer.published();
                let seen = log.bounds("a");
                let shard = word(LAYOUT.shard("a"));
                let flushed = wal.flushed();
                assert!(answered <= published, "answered {answered}, published only {published}");
                if let Some(seen) = seen {
                    let page = word(LAYOUT.page("a", LAYOUT.page_of(seen.head)));
                    let global = word(LAYOUT.global());
                    assert!(seen.lsn <= shard, "visible at {}, the shard's stamp is {shard}", seen.lsn);
                    assert!(seen.lsn <= page, "visible at {}, the page's stamp is {page}", seen.lsn);
                    assert!(seen.lsn <= global, "visible at {}, the global stamp is {global}", seen.lsn);
                    assert!(seen.lsn <= flushed, "visible at {}, flushed is {flushed}", seen.lsn);
                }
                let published = committer.published();
                let seen = log.bounds("a").map_or(Lsn::ZERO, |seen| seen.lsn);
                let recovered = wal.recovered();
                assert!(published == recovered || seen >= published, "published {published}, visible {seen}");
                samples.fetch_add(1, Ordering::SeqCst);
            }
        })
    };
    let local = CommitCondition { mode: CommitMode::Local, fallback: None };
    let mut n = 0;
    while n < COMMITS || samples.load(Ordering::SeqCst) < SAMPLES_MIN && !observer.is_finished() {
        let expected = n.checked_sub(1).map(|n| Seqno::new(n).unwrap());
        let decided = committer.writer.compare_and_set(shard(), expected, Bytes::from_static(b"x"), local);
        assert!(matches!(decided.reply, Reply::Committed { .. }), "{:?}", decided.reply);
        wal.wake_flusher();
        if n % 8 == 0 {
            while committer.visible().get() < decided.after {
                std::thread::yield_now();
            }
        }
        n += 1;
    }
    let last = wal.appended();
    while committer.visible().get() < last {
        std::thread::yield_now();
    }
    done.store(true, Ordering::SeqCst);
    observer.join().unwrap();
    assert_eq!(test.head(), Some(n - 1));
}

/// W8: *k* acknowledgements are necessary and sufficient.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_is_visible_when_its_own_condition_holds() {
    for (mode, word) in
        [(CommitMode::Received(2), progress::RECEIVED), (CommitMode::Flushed(2), progress::PERSISTED)]
    {
        let test = Test::new(CommitMode::Local, false);
        let ros = [test.ro(), test.ro(), test.ro()];
        let handled = test.write(None, Some(mode), LONG).await;
        let end = test.wal.appended();
        assert_eq!(test.committer.awaited(), progress::bit(word), "the ROs must report this position");
        assert_eq!(test.head(), None);
        ros[0].reports(word, end);
        let almost = Lsn::new(end.get() - 8);
        ros[1].reports(word, almost);
        ros[2].reports(word, almost);
        assert_eq!(test.head(), None, "{mode}");
        ros[2].reports(word, end);
        assert_eq!(test.head(), Some(0), "{mode}");
        assert_eq!((committed(handled).await, test.committer.awaited()), (end, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weak_write_waits_for_the_strong_one_before_it() {
    let test = Test::new(CommitMode::Local, false);
    let ro = test.ro();
    let strong = test.write(None, Some(CommitMode::Received(1)), LONG).await;
    let weak = test.write(Some(0), None, LONG).await;
    let stronger = test.write(Some(1), Some(CommitMode::Received(1)), LONG).await;
    let ends = test.wal.appended();
    assert_eq!(test.head(), None);
    // This covers the first two records, but not the third.
    ro.reports(progress::RECEIVED, Lsn::new(ends.get() - 8));
    assert_eq!(test.head(), Some(1));
    committed(strong).await;
    committed(weak).await;
    ro.reports(progress::RECEIVED, ends);
    assert_eq!(test.head(), Some(2));
    committed(stronger).await;
}

/// A restarted RO applies its log up to the commit LSN in its last record.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_stores_the_commit_lsn_and_not_the_flushed_lsn() {
    let test = Test::new(CommitMode::Received(1), false);
    let ro = test.ro();
    let mut published = Vec::new();
    for n in 0..3 {
        let (start, before) = (test.wal.appended(), test.wal.published());
        drop(test.write(u64::checked_sub(n, 1), None, LONG).await);
        published.push((test.wal.record_info(start).unwrap().flushed, before));
        if n == 1 {
            ro.reports(progress::RECEIVED, test.wal.appended());
        }
    }
    assert!(published.iter().all(|(carried, before)| carried == before), "{published:?}");
    assert!(published[1].1 == test.wal.recovered() && published[2].1 > published[1].1, "{published:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mode_that_the_client_chose_falls_back_at_its_deadline_and_says_unknown() {
    let test = Test::new(CommitMode::Local, false);
    let began = Instant::now();
    let strong = test.write(None, Some(CommitMode::Received(1)), Duration::from_millis(300)).await;
    let weak = test.write(Some(0), None, LONG).await;
    assert!(test.head().is_none() || began.elapsed() > Duration::from_millis(300));
    // The fallback must happen even if the client has disconnected.
    drop(strong);
    committed(weak).await;
    assert_eq!(test.head(), Some(1));
    assert!(began.elapsed() >= Duration::from_millis(300));

    let strong = test.write(Some(1), Some(CommitMode::Received(1)), Duration::from_millis(50)).await;
    let why = unknown(strong).await;
    assert!(why.contains("received by one RO") && why.contains("default"), "{why}");
    test.committer.visible().reached(test.wal.appended()).await;
    assert_eq!(test.head(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_fell_back_before_its_response_was_polled_is_unknown() {
    let test = Test::new(CommitMode::Local, false);
    let strong = test.write(None, Some(CommitMode::Received(1)), Duration::from_millis(20)).await;
    test.committer.visible().reached(test.wal.appended()).await;
    unknown(strong).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_does_not_weaken() {
    let test = Test::new(CommitMode::Received(1), false);
    let short = Duration::from_millis(20);
    let why = unknown(test.write(None, None, short).await).await;
    assert!(why.contains("one RO") && !why.contains("default"), "{why}");
    // It also blocks a stronger write that falls back to it, and a later, weaker write.
    unknown(test.write(Some(0), Some(CommitMode::Flushed(1)), short).await).await;
    unknown(test.write(Some(1), Some(CommitMode::Local), short).await).await;
    let mismatch = response(test.write(Some(9), None, short).await).await;
    assert!(matches!(mismatch, Reply::Error(Error::Overloaded(_))), "W4: {mismatch:?}");
    test.committer.advance_if_awaited();
    assert_eq!(test.head(), None);
    test.ro().reports(progress::RECEIVED, test.wal.appended());
    assert_eq!(test.head(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_reports_of_attached_ros_count() {
    let test = Test::new(CommitMode::Received(2), false);
    let (first, second) = (test.ro(), test.ro());
    let handled = test.write(None, None, LONG).await;
    let end = test.wal.appended();
    first.reports(progress::RECEIVED, end);
    first.leaves();
    second.reports(progress::RECEIVED, end);
    assert_eq!(test.head(), None, "only one attached RO has the record");
    let third = test.ro();
    third.committer.advance_if_awaited();
    assert_eq!(test.head(), None, "it has reported nothing yet");
    third.reports(progress::RECEIVED, end);
    assert_eq!(test.head(), Some(0));
    committed(handled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_applied_write_is_visible_before_it_is_answered() {
    let test = Test::new(CommitMode::Local, false);
    let ro = test.ro();
    let handled = test.write(None, Some(CommitMode::Applied(1)), LONG).await;
    let end = test.wal.appended();
    let awaited = |words: &[usize]| words.iter().map(|word| progress::bit(*word)).sum::<u64>();
    assert_eq!(test.committer.awaited(), awaited(&[progress::RECEIVED, progress::APPLIED]));
    ro.reports(progress::RECEIVED, end);
    assert_eq!(test.head(), Some(0));
    assert_eq!(test.committer.awaited(), awaited(&[progress::APPLIED]));
    let answered = tokio::spawn(committed(handled));
    ro.reports(progress::APPLIED, Lsn::new(end.get() - 8));
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(!answered.is_finished());
    ro.reports(progress::APPLIED, end);
    assert_eq!(answered.await.unwrap(), end);
    assert_eq!(test.committer.awaited(), 0);

    // As the default mode, so that a slow flush cannot cause a fallback.
    let test = Test::new(CommitMode::Applied(1), false);
    let ro = test.ro();
    let handled = test.write(None, None, Duration::from_millis(100)).await;
    ro.reports(progress::RECEIVED, test.wal.appended());
    let why = unknown(handled).await;
    assert!(why.contains("visible") && why.contains("applied"), "{why}");
}

/// The RO applied the shard's last record while no request awaited that, so the committer has not noticed.
#[tokio::test(flavor = "multi_thread")]
async fn a_truncate_that_removes_nothing_waits_for_no_ro() {
    let test = Test::new(CommitMode::Local, false);
    let ro = test.ro();
    let lsn = committed(test.write(None, None, LONG).await).await;
    ro.replica.set_word(progress::APPLIED, lsn.get());
    let handled =
        test.responder.submit(Some(CommitMode::Applied(1)), Instant::now() + LONG, |writer, condition| {
            writer.truncate(shard(), Seqno::ZERO, condition)
        });
    assert!(matches!(handled, Handled::Now(Reply::Truncated { removed: 0, .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn refuse_when_short_rejects_a_write_before_its_append() {
    let test = Test::new(CommitMode::Received(2), true);
    let ros = [test.ro(), test.ro()];
    ros[0].leaves();
    let before = test.wal.appended();
    let refused = response(test.write(None, None, LONG).await).await;
    assert_eq!(refused, Reply::Error(Error::TooFewReplicas { attached: 1, needed: 2 }));
    assert_eq!(test.wal.appended(), before);
    // A mode that needs fewer ROs is accepted.
    let handled = test.write(None, Some(CommitMode::Received(1)), LONG).await;
    ros[1].reports(progress::RECEIVED, test.wal.appended());
    committed(handled).await;
    committed(test.write(Some(0), Some(CommitMode::Local), LONG).await).await;
}

/// E3: the RO echoes no clock, so the RW never has a quorum lease. Successful writes are still acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn state_dependent_replies_need_the_quorum_lease() {
    for (default, is_refused) in [(CommitMode::Received(1), true), (CommitMode::Local, false)] {
        let test = Test::new(default, false);
        let ro = test.ro();
        let wrote = test.write(None, None, LONG).await;
        ro.reports(progress::RECEIVED, test.wal.appended());
        committed(wrote).await;
        let zero = Seqno::ZERO;
        let one = Seqno::new(1).unwrap();
        let decide: [fn(&Writer, CommitCondition) -> Decided; 5] = [
            |writer, condition| writer.compare_and_set(shard(), None, Bytes::new(), condition),
            |writer, condition| writer.begin(shard(), Seqno::ZERO, Bytes::new(), condition),
            |writer, condition| writer.truncate(shard(), Seqno::ZERO, condition),
            |writer, condition| writer.truncate(shard(), Seqno::MAX, condition),
            |writer, condition| writer.truncate(ShardName::new("b").unwrap(), Seqno::ZERO, condition),
        ];
        let expected = [
            Reply::Mismatch { head: Some(zero), lsn: test.wal.appended() },
            Reply::Error(Error::NotEmpty { head: zero }),
            Reply::Truncated { removed: 0, lsn: test.wal.appended() },
            Reply::Error(Error::CutAboveHead { head: zero }),
            Reply::Error(Error::UnknownShard),
        ];
        for (decide, expected) in decide.into_iter().zip(expected) {
            let handled = response(test.responder.submit(None, Instant::now() + LONG, decide)).await;
            let behind = matches!(handled, Reply::Error(Error::ReplicaBehind { .. }));
            assert!(if is_refused { behind } else { handled == expected }, "{default} {handled:?}");
        }
        // An error that does not depend on the state needs no lease.
        let too_long = |writer: &Writer, condition| {
            writer.compare_and_set(shard(), None, vec![0; 1001].into(), condition)
        };
        let handled = response(test.responder.submit(None, Instant::now() + LONG, too_long)).await;
        assert!(matches!(handled, Reply::Error(Error::InvalidArgument(_))), "{handled:?}");
        // A mismatch that first waits for an uncommitted write.
        let wrote = test.write(Some(0), None, LONG).await;
        let waits = test.write(Some(0), None, LONG).await;
        ro.reports(progress::RECEIVED, test.wal.appended());
        committed(wrote).await;
        let handled = response(waits).await;
        let behind = matches!(handled, Reply::Error(Error::ReplicaBehind { .. }));
        let mismatch = Reply::Mismatch { head: Some(one), lsn: test.wal.appended() };
        assert!(if is_refused { behind } else { handled == mismatch }, "{default} {handled:?}");
    }
}
