use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Lsn, Seqno, Served, ShardName};
use headwater_security::Wire;
use headwater_shard_log::{Step, StepKind};
use parking_lot::Mutex;

use super::*;
use crate::native::session::tests::{round_trip, serve_service};
use crate::{Found, Lookup, Read, ReadSource, stream_changes, stream_entries};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Reader(Arc<ShardLog>, Arc<Counters>, AsyncLog);

impl Default for Reader {
    fn default() -> Reader {
        let log = Arc::new(ShardLog::new());
        Reader(log.clone(), Arc::default(), log.into())
    }
}

impl ReadSource for Reader {
    fn log(&self) -> &AsyncLog {
        &self.2
    }

    fn serve_now(&self, view: LogView<'_, &Lookup>, _: Consistency, _: Origin<'_>) -> Option<Found> {
        Some(view.execute(Lsn::ZERO, Served::Rw).0)
    }

    async fn serve_later(self: Arc<Self>, query: Lookup, _: Consistency, _: Instant, _: Instant) -> Found {
        self.2.view(&query).await.execute(Lsn::ZERO, Served::Rw).0
    }
}

impl Service for Reader {
    fn handle(
        self: &Arc<Self>,
        operation: Operation,
        origin @ Origin { account, .. }: Origin<'_>,
    ) -> Handled {
        let log = self.0.clone();
        match operation {
            Operation::Read(read, consistency) => read.serve(self, consistency, origin),
            Operation::Watch { shard, from, with_meta } => {
                Handled::Stream(stream_entries(log, shard, from, with_meta, account))
            }
            Operation::WatchPrefix { prefix, with_meta } => {
                Handled::Stream(stream_changes(log, prefix, with_meta, || Some(Lsn::ZERO), account))
            }
            other => unreachable!("no test sends {other:?}"),
        }
    }

    fn attach(self: &Arc<Self>, _: Wire) {}

    fn counters(&self) -> &Arc<Counters> {
        &self.1
    }

    fn shard_log(&self) -> Option<&Arc<ShardLog>> {
        Some(&self.0)
    }
}

fn shard(number: usize) -> ShardName {
    ShardName::new(&number.to_string()).unwrap()
}

fn create(log: &ShardLog, shards: usize) {
    let steps =
        (0..shards).map(|number| Step::adding(StepKind::Append, shard(number), Seqno::ZERO, Bytes::new()));
    log.record(Lsn::new(8), None).commit(steps.collect()).unwrap();
}

/// Starts a large commit, which pauses at its second step until the sender is used.
fn paused_commit(log: Arc<ShardLog>) -> mpsc::Sender<()> {
    let ((pause, paused), (resume, resumed)) = (mpsc::channel(), mpsc::channel());
    let resumed = Mutex::new(Some(resumed));
    let covers = move |name: &str| {
        if let Some(resumed) = resumed.lock().take_if(|_| name == "1") {
            pause.send(()).unwrap();
            let _ = resumed.recv_timeout(TIMEOUT);
        }
        false
    };
    thread::spawn(move || {
        let _pin = log.pin(covers, |_| true);
        create(&log, 300);
    });
    paused.recv().unwrap();
    resume
}

#[tokio::test]
async fn c3_requests_that_wait_for_a_large_commit_do_not_block_their_thread() {
    let (service, current) = (Arc::new(Reader::default()), Current::default());
    current.begin(service.clone(), crate::Stop::default());
    service.0.install(shard(300), Seqno::ZERO, Lsn::new(1), [Bytes::new()].into());
    let resume = paused_commit(service.0.clone());
    let read = |read| Operation::Read(read, Consistency::Strong);
    let mut waiting = [
        read(Read::Head { shard: shard(0), with_meta: false }),
        read(Read::Tail { shard: shard(299), limit: 1, bytes_max: 1, with_meta: false }),
        read(Read::Scan {
            shard: shard(0),
            from: Seqno::ZERO,
            limit: u32::MAX,
            bytes_max: 1,
            with_meta: false,
        }),
        read(Read::Heads { shards: vec![shard(0)], with_data: false }),
        read(Read::Names { prefix: "299".into(), after: String::new(), limit: 1 }),
        Operation::Watch { shard: shard(0), from: Seqno::ZERO, with_meta: false },
        Operation::WatchPrefix { prefix: "299".into(), with_meta: false },
    ]
    .map(|operation| current.call_internal(operation, TIMEOUT).boxed());
    for reply in &mut waiting {
        assert_eq!(reply.now_or_never(), None);
    }
    let ((mut client, node), mut responses) = (tokio::io::duplex(1 << 10), BytesMut::new());
    let (reader, writer) = tokio::io::split(node);
    let mut session = serve_service(service.clone(), reader, writer, Stop::default()).boxed();
    let head = Request::Head { shard: shard(299), consistency: Consistency::Strong };
    let mut native = round_trip(&mut client, &mut responses, head).boxed();
    assert!((&mut native).now_or_never().is_none() && (&mut session).now_or_never().is_none());

    let other = current
        .call_internal(read(Read::Head { shard: shard(300), with_meta: false }), TIMEOUT)
        .now_or_never();
    assert!(matches!(other, Some(Reply::Head { entry: Some(_), .. })), "{other:?}");
    let other = current
        .call_internal(Operation::Watch { shard: shard(300), from: Seqno::ZERO, with_meta: false }, TIMEOUT)
        .now_or_never();
    assert!(matches!(other, Some(Reply::Watched { .. })), "{other:?}");
    let tail = read(Read::Tail { shard: shard(300), limit: 1, bytes_max: 1, with_meta: false });
    let other = current.call_internal(tail, TIMEOUT).now_or_never();
    assert!(matches!(other, Some(Reply::Scan { .. })), "{other:?}");
    assert_eq!(service.0.shard_count(), 2);

    resume.send(()).expect("nothing has blocked until the commit ended");
    for reply in waiting {
        let reply = reply.await;
        let (Reply::Watched { lsn, .. } | Reply::Changed { lsn, .. }) = reply else {
            assert_eq!(reply.reflects().unwrap().lsn, Lsn::new(8), "{reply:?}");
            continue;
        };
        assert_eq!(lsn, Lsn::new(8));
    }
    tokio::spawn(session);
    assert!(matches!(native.await, Response::Head { entry: Some(_), .. }));
}

#[tokio::test]
async fn c4_a_read_of_many_heads_is_charged_while_it_waits() {
    let (service, current) = (Arc::new(Reader::default()), Current::default());
    current.begin(service.clone(), Stop::default());
    let (memory, resume) = (crate::memory::Memory::default(), paused_commit(service.0.clone()));
    let (gate, now) = (Gate::new(None, memory.account().unwrap()), Instant::now());
    let idle = memory.client_bytes().0;
    let heads = Read::Heads { shards: (0..1000).map(shard).collect(), with_data: false };
    let admitted = gate.admit(Operation::Read(heads, Consistency::Strong)).await.unwrap();
    let mut reply = current.serve(admitted, Origin::new(now, now + TIMEOUT, gate.account())).boxed();
    assert_eq!((&mut reply).now_or_never(), None);
    assert!(memory.client_bytes().0 > idle);
    resume.send(()).unwrap();
    assert!(matches!(reply.await, Reply::Heads { .. }));
    assert_eq!(memory.client_bytes().0, idle);
}
