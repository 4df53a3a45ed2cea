//! Requests that share a wait: writes for their commit, and strong reads for a fetch.

use std::num::NonZero;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use futures_util::future::BoxFuture;
use headwater_protocol::{CommitMode, Lsn};
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};

use super::*;
use crate::{Acknowledger, HeadRun, Lookup, Uncommitted};

const PATIENT_MS: u32 = 600_000;

/// Gives its writes the LSNs from 1, which the test commits.
#[derive(Default)]
struct Log {
    appended: AtomicU64,
    committed: watch::Sender<u64>,
    /// The writes that got a future.
    waits: AtomicU64,
    fetches: AtomicU64,
    /// The fetch that each read or run of heads may use.
    offered: Mutex<Vec<Option<NonZero<u64>>>>,
    counters: Arc<Counters>,
}

impl Service for Log {
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled {
        let Operation::Write(..) = operation else {
            self.offered.lock().push(origin.fetch);
            return Handled::Now(Reply::Status("{}".into()));
        };
        let lsn = Lsn::new(self.appended.fetch_add(1, SeqCst) + 1);
        let reply = Reply::Truncated { removed: 1, lsn };
        Handled::Committing(Uncommitted::new(reply, lsn, CommitMode::Local, origin.deadline), self.clone())
    }

    fn defers_strong_reads(&self, _: Instant) -> bool {
        true
    }

    fn next_fetch(&self) -> Option<NonZero<u64>> {
        NonZero::new(self.fetches.load(SeqCst) + 1)
    }

    fn prefetch(&self, _: &mut dyn Iterator<Item = Lookup>, _: Instant) -> BoxFuture<'static, bool> {
        self.fetches.fetch_add(1, SeqCst);
        async { true }.boxed()
    }

    fn serve_heads(&self, heads: &HeadRun<'_>) {
        self.offered.lock().push(heads.fetch);
    }

    fn attach(self: &Arc<Self>, _: Wire) {}

    fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }
}

impl Acknowledger for Log {
    fn may_acknowledge(&self, lsn: Lsn) -> bool {
        *self.committed.borrow() >= lsn.get()
    }

    fn acknowledge(self: Arc<Self>, write: Uncommitted) -> BoxFuture<'static, Reply> {
        self.waits.fetch_add(1, SeqCst);
        let mut committed = self.committed.subscribe();
        Box::pin(async move {
            let waited = timeout_at(write.deadline.into(), committed.wait_for(|lsn| *lsn >= write.lsn.get()));
            if waited.await.is_ok() { write.reply } else { Error::Unknown(String::new()).into() }
        })
    }
}

fn truncate() -> Request {
    Request::Truncate { shard: ShardName::new("s").unwrap(), cut: Seqno::ZERO, commit: None }
}

/// Its requests have the ids from 1.
struct Client {
    log: Arc<Log>,
    stop: Stop,
    socket: DuplexStream,
    input: BytesMut,
    sent: u64,
}

impl Client {
    fn new() -> Client {
        let ((socket, node), log, stop) =
            (tokio::io::duplex(1 << 20), Arc::<Log>::default(), Stop::default());
        let (reader, writer) = tokio::io::split(node);
        tokio::spawn(serve_service(log.clone(), reader, writer, stop.clone()));
        Client { log, stop, socket, input: BytesMut::new(), sent: 0 }
    }

    async fn send(&mut self, request: Request, deadlines_ms: &[u32]) {
        let mut bytes = BytesMut::new();
        for &deadline_ms in deadlines_ms {
            self.sent += 1;
            RequestFrame { id: self.sent, deadline_ms, request: request.clone() }.encode(&mut bytes);
        }
        self.socket.write_all(&bytes).await.unwrap();
    }

    async fn write(&mut self, deadlines_ms: &[u32]) {
        self.send(truncate(), deadlines_ms).await;
    }

    async fn next(&mut self) -> (u64, Response) {
        loop {
            if let Some(frame) = frame::split(&mut self.input, FRAME_BYTES_MAX).unwrap() {
                return (frame.id, Response::decode(frame.kind, frame.body).unwrap());
            }
            assert!(timeout(STALL_MAX, self.socket.read_buf(&mut self.input)).await.unwrap().unwrap() > 0);
        }
    }

    async fn assert_no_response(&mut self) {
        let next = round_trip(&mut self.socket, &mut self.input, Request::Status).await;
        assert!(matches!(next, Response::Status(_)), "{next:?}");
    }

    async fn commit(&mut self, writes: RangeInclusive<u64>) {
        self.log.committed.send_replace(*writes.end());
        for id in writes {
            assert_eq!(self.next().await, (id, Response::Truncated { removed: 1, lsn: Lsn::new(id) }));
        }
    }
}

#[tokio::test]
async fn w4_writes_share_one_wait_and_each_is_acknowledged_only_at_its_commit() {
    let mut client = Client::new();
    client.write(&[PATIENT_MS; 100]).await;
    client.assert_no_response().await;
    assert_eq!(client.log.waits.load(SeqCst), 1);
    for writes in [1..=1, 2..=60, 61..=100] {
        client.commit(writes).await;
        client.assert_no_response().await;
    }
    client.write(&[PATIENT_MS; 3]).await;
    client.assert_no_response().await;
    client.stop.stop();
    client.commit(101..=101).await;
    client.commit(102..=103).await;
}

#[tokio::test]
async fn w8_each_pipelined_write_has_its_own_deadline() {
    let mut client = Client::new();
    let unknown = |id| (id, Response::Error(Error::Unknown(String::new())));
    client.write(&[PATIENT_MS, 1, PATIENT_MS]).await;
    assert_eq!(client.next().await, unknown(2));
    client.commit(1..=1).await;
    client.commit(3..=3).await;
    client.write(&[1, 2, PATIENT_MS]).await;
    assert_eq!([client.next().await, client.next().await], [4, 5].map(unknown));
    client.commit(6..=6).await;
}

#[tokio::test]
async fn w6_queued_writes_count_as_in_flight() {
    let (mut client, limit) = (Client::new(), IN_FLIGHT_MAX as u64);
    client.write(&[PATIENT_MS; IN_FLIGHT_MAX + 1]).await;
    let (id, rejected) = client.next().await;
    assert!(id == limit + 1 && matches!(rejected, Response::Error(Error::Overloaded(_))), "{rejected:?}");
    client.commit(1..=limit).await;
    client.assert_no_response().await;
}

#[tokio::test]
async fn r1_the_reads_of_a_batch_may_use_the_fetch_that_it_requested() {
    let mut client = Client::new();
    for fetch in 1..=2 {
        let head = Request::Head { shard: ShardName::new("s").unwrap(), consistency: Consistency::Strong };
        client.send(head, &[PATIENT_MS; 2]).await;
        assert_eq!([client.next().await.0, client.next().await.0], [2 * fetch - 1, 2 * fetch]);
        assert_eq!(std::mem::take(&mut *client.log.offered.lock()), [NonZero::new(fetch); 3]);
    }
}

/// A session that has started this many writes, and that only the test drives.
async fn with_writes(count: u64) -> (Session<Log>, Arc<Log>, Memory) {
    let (memory, log) = (Memory::default(), Arc::<Log>::default());
    let limits = Arc::new(Limits::new(1 << 10, STALL_MAX));
    let mut session = Session::new(Gate::new(None, memory.account().unwrap()), log.clone(), limits);
    for id in 0..count {
        session.input.read_some(&mut &encoded(id, truncate())[..]).await.unwrap();
        session.take().await.unwrap();
    }
    (session, log, memory)
}

#[tokio::test]
async fn committed_writes_need_no_future_and_a_failed_front_holds_up_none() {
    let (mut session, log, _) = with_writes(10).await;
    log.committed.send_replace(4);
    let (front, ..) = session.pending.next().await.unwrap();
    assert_eq!(std::iter::from_fn(|| session.writes.pop_committed()).count(), 3);
    assert_eq!(log.waits.load(SeqCst), 1);
    session.finish_ready((front, Error::Stopping.into(), None)).await;
    assert_eq!((session.pending.len(), session.writes.len()), (6, 0));
}

#[tokio::test]
async fn c4_a_queue_keeps_only_a_small_capacity_and_charges_it() {
    for (writes, kept_bytes) in [(1, 0..1), (100, 8 << 10..32 << 10), (1000, 0..32 << 10)] {
        let (mut session, log, memory) = with_writes(writes).await;
        log.committed.send_replace(writes);
        while let Some(done) = session.pending.next().await {
            session.finish_ready(done).await;
        }
        assert_eq!((session.in_flight(), session.pending_bytes), (0, 0));
        // This uses up the part of an account that is not billed.
        session.pending_charge.set(1 << 20);
        let before = memory.client_bytes().0;
        drop(session.writes);
        let kept = before - memory.client_bytes().0;
        assert!(kept_bytes.contains(&kept), "{kept} bytes after {writes} writes");
    }
}
