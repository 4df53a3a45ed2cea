mod direct;
mod fetches;
mod leases;
mod proof_cases;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use headwater_node::{Found, Lookup, Reply};
use headwater_protocol::regions::{log, region};
use headwater_protocol::{Epoch, History, Seqno, ShardName};
use headwater_rdma::{CloseReason, Link, LinkError, Read, Region, RegionId, Transport};
use headwater_shard_log::Change;
use headwater_timestamp::{Layout, Table, Words};

use headwater_wal::Receiver;

use super::*;
use crate::Positions;
use crate::apply::{Applier, Held};
use crate::lease::ReadLease;
use crate::pipeline::ApplyPipeline;
use headwater_timestamp::lease_clock_us;

/// A fake link that reads a local timestamp table, and records each read.
struct TableLink {
    words: Words,
    closed: AtomicBool,
    transport: Transport,
    /// If it has direct reads: whether they respond in time.
    direct: Option<AtomicBool>,
    /// When each word was read.
    sampled: parking_lot::Mutex<Vec<Instant>>,
}

impl Link for TableLink {
    fn transport(&self) -> Transport {
        self.transport
    }

    fn write(&self, _: RegionId, _: usize, _: &[u64]) -> Result<(), LinkError> {
        Ok(())
    }

    fn ring(&self, _: RegionId) -> Result<(), LinkError> {
        Ok(())
    }

    fn write_now(&self, _: RegionId, _: usize, _: &[u64]) -> Result<bool, LinkError> {
        Ok(true)
    }

    fn read(&self, id: RegionId, word: usize) -> Read {
        assert_eq!(id, region::TIMESTAMPS);
        if self.closed() {
            return Read::ready(Err(LinkError::Closed { why: CloseReason::Here }));
        }
        self.sampled.lock().push(Instant::now());
        Read::ready(Ok((*self.words).as_ref()[word].load(Ordering::SeqCst)))
    }

    fn load(&self, id: RegionId, word: usize) -> Option<u64> {
        futures_util::FutureExt::now_or_never(self.read(id, word))?.ok()
    }

    fn direct_readers(&self) -> usize {
        self.direct.iter().len()
    }

    fn read_directly(&self, id: RegionId, word: usize) -> Option<u64> {
        self.load(id, word).filter(|_| self.direct.as_ref().unwrap().load(Ordering::SeqCst))
    }

    fn allow_reads_until(&self, _: u64) {}

    fn closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }
}

/// An RO and an RW's timestamp table. The test controls stamping and applying.
struct Pair {
    state: Arc<ReplicaState>,
    table: Table,
    link: Arc<TableLink>,
}

const FAR_US: u64 = 3600 * 1_000_000;

impl Pair {
    fn new(layout: Layout) -> Pair {
        Pair::over(Transport::Shm, layout)
    }

    fn over(transport: Transport, layout: Layout) -> Pair {
        let state =
            Arc::new(ReplicaState::new(Arc::default(), Positions::new(Lsn::ZERO, Lsn::ZERO, Lsn::ZERO)));
        let (table, link) = attach(&state, transport, layout, FAR_US);
        let pair = Pair { table, link, state };
        pair.upstream().renew(lease_clock_us());
        pair
    }

    fn upstream(&self) -> Arc<Upstream> {
        self.state.upstream.borrow().clone().expect("attached")
    }

    fn append(&self, shard: &str, seqno: u64, lsn: u64) -> Change {
        self.table.stamp_append(shard, Seqno::new(seqno).unwrap(), Lsn::new(lsn));
        self.table.stamp_global(Lsn::new(lsn));
        let shard = ShardName::new(shard).unwrap();
        Change::Append { shard, seqno: Seqno::new(seqno).unwrap(), data: Bytes::from_static(b"x") }
    }

    fn truncate(&self, shard: &str, lo: u64, cut: u64, lsn: u64) -> Change {
        let (lo, cut) = (Seqno::new(lo).unwrap(), Seqno::new(cut).unwrap());
        self.table.stamp_truncate(shard, lo..cut, Lsn::new(lsn));
        self.table.stamp_global(Lsn::new(lsn));
        Change::Truncate { shard: ShardName::new(shard).unwrap(), cut }
    }

    fn apply(&self, change: Change, lsn: u64) {
        self.state.log.apply(change, Lsn::new(lsn)).unwrap();
        self.state.positions.applied.advance(Lsn::new(lsn));
    }

    /// A shard with entries `0..=head`, each a record of 10 bytes from LSN 10 on, stamped and applied.
    fn written(&self, shard: &str, head: u64) {
        for seqno in 0..=head {
            let change = self.append(shard, seqno, (seqno + 1) * 10);
            self.apply(change, (seqno + 1) * 10);
        }
    }

    fn strong_at_once(&self, query: &Lookup, arrival: Arrival) -> Option<Reply> {
        self.state.serve_strong(self.state.log.blocking_view(query), arrival).map(reply)
    }

    async fn strong(&self, query: &Lookup, arrival: Nanos) -> Reply {
        reply(self.state.strong(query, arrival, Instant::now() + Duration::from_secs(600)).await.unwrap())
    }

    /// Runs the fetcher until `reads` are done.
    async fn fetching<R>(&self, reads: impl Future<Output = R>) -> R {
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_secs(20)) => panic!("the reads hang"),
            result = reads => result,
            () = self.state.clone().run_fetcher() => unreachable!(),
        }
    }

    fn fetches(&self) -> u64 {
        self.state.stats.fetches()
    }

    fn now(&self) -> Nanos {
        self.state.nanos(Instant::now())
    }
}

/// A new RW's table, and the link to it in the RO's state.
fn table(state: &ReplicaState, layout: Layout, lease_us: u64) -> Table {
    attach(state, Transport::Shm, layout, lease_us).0
}

fn attach(
    state: &ReplicaState,
    transport: Transport,
    layout: Layout,
    lease_us: u64,
) -> (Table, Arc<TableLink>) {
    attach_with(state, transport, layout, lease_us, None)
}

fn attach_with(
    state: &ReplicaState,
    transport: Transport,
    layout: Layout,
    lease_us: u64,
    direct: Option<AtomicBool>,
) -> (Table, Arc<TableLink>) {
    let words: Vec<std::sync::atomic::AtomicU64> = (0..layout.words()).map(|_| Default::default()).collect();
    let words: Words = Arc::new(words);
    let table = Table::new(words.clone(), layout, Epoch::new(1), Lsn::ZERO);
    let link = Arc::new(TableLink {
        words,
        closed: AtomicBool::new(false),
        transport,
        direct,
        sampled: Default::default(),
    });
    // No records arrive in this region, because the test applies changes directly.
    let region = Region::create("test", log::RING + 512).unwrap();
    let receiver = Receiver::new(region.clone(), log::RING, 4096, History::default(), Lsn::ZERO, 0);
    let mut applier = Applier::new(receiver, Held::default(), Lsn::ZERO, None);
    let read_lease = ReadLease::new(region.clone(), applier.track_received(layout));
    let pipeline = ApplyPipeline::new(region, Epoch::new(1), applier);
    let upstream = Upstream::new(link.clone(), layout, lease_us, pipeline, Some(read_lease));
    state.set_upstream(Some(Arc::new(upstream)));
    (table, link)
}

const LAYOUT: Layout = Layout { shard_slots: 1024, page_slots: 4096, page_entries: 4 };

fn head(shard: &str) -> Lookup {
    Lookup::Head(ShardName::new(shard).unwrap())
}

fn scan(shard: &str, from: u64, limit: u32) -> Lookup {
    Lookup::Scan {
        with_meta: false,
        shard: ShardName::new(shard).unwrap(),
        from: Seqno::new(from).unwrap(),
        limit,
        bytes_max: u32::MAX,
    }
}

/// Polls the read a few times, so that `Pending` means blocked, not merely yielding.
async fn settle(read: &mut std::pin::Pin<&mut impl Future<Output = Reply>>) -> Poll<Reply> {
    for _ in 0..8 {
        if let Poll::Ready(response) = read.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Poll::Ready(response);
        }
        tokio::task::yield_now().await;
    }
    Poll::Pending
}

fn reply(found: Found) -> Reply {
    match found {
        Found::Reply(reply) => reply,
        Found::Passed(reflects) => Reply::Head { entry: None, reflects },
        Found::Planned(_) => panic!("no entry is evicted"),
    }
}

fn served(response: &Reply) -> Served {
    match response {
        Reply::Head { reflects, .. } | Reply::Scan { reflects, .. } | Reply::Names { reflects, .. } => {
            reflects.served
        }
        other => panic!("not a read's answer: {other:?}"),
    }
}

fn seqnos(response: &Reply) -> Vec<u64> {
    let Reply::Scan { entries, .. } = response else { panic!("not a scan's answer: {response:?}") };
    entries.iter().map(|entry| entry.seqno.get()).collect()
}

#[tokio::test]
async fn r3_the_first_level_that_suffices_serves() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 9);
    let now = pair.now();
    assert_eq!(served(&pair.strong(&head("a"), now).await), Served::FetchedGlobal);
    assert_eq!(served(&pair.strong(&head("a"), now).await), Served::ReusedGlobal);

    // Another shard is written and not applied here: the global timestamp no longer suffices, the shard's does.
    let _ = pair.append("b", 0, 200);
    assert_eq!(served(&pair.strong(&head("a"), pair.now()).await), Served::Shard);

    // The shard itself is written, in a page that this scan cannot touch.
    let _ = pair.append("a", 10, 300);
    let response = pair.strong(&scan("a", 0, 3), pair.now()).await;
    assert_eq!((served(&response), seqnos(&response)), (Served::Page, vec![0, 1, 2]));

    // A read of changed data waits, but only for the lowest sufficient timestamp.
    let query = head("a");
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    let change = pair.append("b", 0, 200);
    pair.apply(change, 200);
    assert!(settle(&mut read).await.is_pending());
    let change = pair.append("a", 10, 300);
    let _ = pair.append("b", 1, 400);
    pair.apply(change, 300);
    let Poll::Ready(response) = settle(&mut read).await else { panic!("it waits for what it does not need") };
    assert_eq!(served(&response), Served::Waited);
}

#[test]
fn r3_a_read_that_need_not_wait_does_not() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 3);
    let at_once = |arrival| pair.strong_at_once(&head("a"), Arrival::At(arrival)).as_ref().map(served);
    let now = pair.now();
    assert_eq!(at_once(now), Some(Served::FetchedGlobal));
    assert_eq!(at_once(now), Some(Served::ReusedGlobal));
    let _ = pair.append("b", 0, 100);
    assert_eq!(at_once(pair.now()), Some(Served::Shard));
    let appended = pair.append("a", 4, 200);
    assert_eq!(at_once(pair.now()), None);
    pair.apply(appended, 200);
    assert!(at_once(pair.now()).is_some());
    pair.upstream().link.close();
    assert_eq!(at_once(pair.now()), None);
}

#[tokio::test]
async fn r3_pages_that_a_moved_range_newly_touches_are_checked() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 19);
    // Both truncates are acknowledged before the read arrives; the RO has applied neither.
    let first = pair.truncate("a", 0, 4, 300);
    let second = pair.truncate("a", 4, 8, 400);
    let query = scan("a", 0, 2);
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    // The scan's original page is now current, but the truncate has moved its range to the next page.
    pair.apply(first, 300);
    assert!(settle(&mut read).await.is_pending(), "a scan answered from a range that was never checked");
    pair.apply(second, 400);
    let Poll::Ready(response) = settle(&mut read).await else { panic!("everything is applied") };
    assert_eq!(seqnos(&response), [8, 9]);
}

#[tokio::test]
async fn r3_a_scan_past_the_head_waits_for_the_next_append() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 2);
    let appended = pair.append("a", 3, 300);
    let query = scan("a", 3, 10);
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    pair.apply(appended, 300);
    let Poll::Ready(response) = settle(&mut read).await else { panic!("everything is applied") };
    assert_eq!(seqnos(&response), [3]);
}

#[tokio::test]
async fn r3_a_shard_never_written_here_is_waited_for() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 0);
    let appended = pair.append("new", 7, 100);
    let query = head("new");
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    pair.apply(appended, 100);
    assert!(settle(&mut read).await.is_ready());
}

#[tokio::test]
async fn r4_one_slot_for_everything_is_still_right() {
    let pair = Pair::new(Layout { shard_slots: 1, page_slots: 1, page_entries: 1 });
    pair.written("a", 3);
    // Everything collides: a read of `a` waits for `b`, and is served when that is applied.
    let appended = pair.append("b", 0, 100);
    let query = scan("a", 0, 1);
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending());
    pair.apply(appended, 100);
    assert!(settle(&mut read).await.is_ready());
}

#[tokio::test]
async fn r6_an_expired_lease_serves_no_strong_read() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 0);
    // A new link whose epoch lease expires at once.
    let table = table(&pair.state, LAYOUT, 1);
    table.stamp_global(Lsn::new(5));
    pair.upstream().renew(lease_clock_us().saturating_sub(1000));
    let query = head("a");
    let mut read = pin!(pair.strong(&query, pair.now()));
    assert!(settle(&mut read).await.is_pending(), "the lease had run out");
    // The RW's clock echo renews the lease.
    pair.upstream().renew(lease_clock_us() + FAR_US);
    assert!(settle(&mut read).await.is_ready());
}

#[tokio::test]
async fn r6_nothing_fetched_under_an_earlier_epoch_is_used() {
    let pair = Pair::new(LAYOUT);
    pair.written("a", 0);
    let arrival = pair.now();
    assert_eq!(served(&pair.strong(&head("a"), arrival).await), Served::FetchedGlobal);
    // The RW restarts with records that the old table did not cover.
    pair.upstream().link.close();
    let query = head("a");
    let mut read = pin!(pair.strong(&query, arrival));
    let table = table(&pair.state, LAYOUT, FAR_US);
    table.stamp_global(Lsn::new(1000));
    table.stamp_append("a", Seqno::ZERO, Lsn::new(1000));
    pair.upstream().renew(lease_clock_us());
    assert!(settle(&mut read).await.is_pending(), "answered by a timestamp of the epoch before");
    pair.state.positions.applied.advance(Lsn::new(1000));
    assert!(settle(&mut read).await.is_ready());
}
