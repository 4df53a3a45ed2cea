//! Writes that wait at the memory quota while an eviction hangs (H6).

use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::join_all;
use headwater_client::Outcome;
use headwater_protocol::Error;
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{NodeExt, seqno, shard as name};
use headwater_tests::promotion::hand_over;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::*;

const FLAGS: [(&str, &str); 4] = [
    ("memory-quota", "4MiB"),
    ("entry-bytes-max", "1MiB"),
    ("ring-bytes", "8MiB"),
    ("segment-bytes", "8MiB"),
];
/// This many entries of [`INLINE`] bytes fit in the quota, and one more does not.
const ENTRIES: u64 = 9;
const INLINE: usize = 420 << 10;
/// Above the RW's `INLINE_BYTES_MAX`.
const OFFLOADED: usize = 520 << 10;
const WRITES: [Write; 4] = [
    Write { shard: "inline-cas", bytes: INLINE, is_commit: false },
    Write { shard: "inline-commit", bytes: INLINE, is_commit: true },
    Write { shard: "offloaded-cas", bytes: OFFLOADED, is_commit: false },
    Write { shard: "offloaded-commit", bytes: OFFLOADED, is_commit: true },
];

type Pending = JoinHandle<Result<(), Error>>;

#[derive(Clone, Copy)]
struct Write {
    shard: &'static str,
    bytes: usize,
    is_commit: bool,
}

impl Write {
    fn data(self) -> Bytes {
        vec![7; self.bytes].into()
    }

    /// Sends it on its own connection, because a deferred write delays the requests behind it. Only the node enforces
    /// `deadline`: the timer of a [`Connection`] would race with the response.
    async fn start(self, rw: &Node, deadline: Duration) -> Pending {
        let (shard, data) = (name(self.shard), self.data());
        let request = if self.is_commit {
            Request::Commit { commit: Commit::new().append(&shard, data), mode: None }
        } else {
            Request::CompareAndSet { shard, expected: None, data, commit: None }
        };
        let (mut stream, mut bytes) = (TcpStream::connect(rw.address()).await.unwrap(), BytesMut::new());
        stream.write_all(&frame::opening(CLIENT)).await.unwrap();
        stream.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
        RequestFrame::new(1, deadline.as_millis() as u32, request).encode(&mut bytes);
        stream.write_all(&bytes).await.unwrap();
        tokio::spawn(receive(stream))
    }
}

async fn receive(mut stream: TcpStream) -> Result<(), Error> {
    let mut bytes = BytesMut::new();
    loop {
        let read = tokio::time::timeout(PATIENCE, stream.read_buf(&mut bytes)).await.unwrap().unwrap();
        assert!(read > 0, "the node closed the connection without a response");
        let Some(frame) = frame::split(&mut bytes, usize::MAX).unwrap() else { continue };
        return match Response::decode(frame.kind, frame.body).unwrap() {
            Response::Commit(Outcome::Committed { .. }) | Response::Committed { .. } => Ok(()),
            Response::Error(error) => Err(error),
            other => panic!("{other:?}"),
        };
    }
}

async fn start_writes(rw: &Node, deadline: Duration) -> Vec<Pending> {
    join_all(WRITES.map(|write| write.start(rw, deadline))).await
}

/// Fills the RW's quota while its eviction hangs, and returns [`WRITES`] as they wait. Checks that the same writes,
/// sent later with a short deadline, fail as overloaded and append nothing.
async fn defer_writes(cluster: &mut Cluster) -> (FaultyHost, Vec<Pending>) {
    let host = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    host.set_history_hangs(true);
    cluster.crash_rw().await;
    let (rw, filler) = (&cluster.rw, Write { shard: "filler", bytes: INLINE, is_commit: true });
    for _ in 0..ENTRIES {
        filler.start(rw, PATIENCE).await.await.unwrap().unwrap();
    }
    let appended = rw.status().await.positions.appended.unwrap();
    let waiting = start_writes(rw, PATIENCE).await;
    let mut reasons = Vec::new();
    for write in start_writes(rw, Duration::from_secs(2)).await {
        match write.await.unwrap() {
            Err(Error::Overloaded(why)) => reasons.push(why),
            other => panic!("{other:?}"),
        }
    }
    // On a busy machine, a write can expire before its first attempt.
    reasons.retain(|why| !why.contains("behind large requests"));
    assert!(
        !reasons.is_empty() && reasons.iter().all(|why| why.contains("faster than older entries")),
        "{reasons:?}"
    );
    assert_eq!(rw.status().await.positions.appended, Some(appended));
    assert!(!waiting.iter().any(Pending::is_finished), "a write did not wait");
    (host, waiting)
}

/// Checks that each write commits, as the only entry of its shard.
async fn assert_commit_once(rw: &Node, writes: Vec<Pending>) {
    let rw = rw.direct().await;
    for (pending, write) in writes.into_iter().zip(WRITES) {
        assert_eq!(pending.await.unwrap(), Ok(()), "{}", write.shard);
        let head = rw.head(&name(write.shard), Strong, PATIENCE).await.unwrap().entry.unwrap();
        assert!(head.seqno == seqno(0) && head.data == write.data(), "{}", write.shard);
    }
}

async fn assert_not_writable(writes: Vec<Pending>) {
    for write in writes {
        let result = write.await.unwrap();
        assert!(matches!(result, Err(Error::NotWritable { .. })), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_deferred_writes_fail_at_their_deadline_or_commit_when_the_eviction_continues() {
    let mut cluster = Cluster::start(&FLAGS, &[]).await;
    let (host, waiting) = defer_writes(&mut cluster).await;
    // Waiting writes hold neither the writer lock nor an offload permit. This commit is offloaded too, and fits
    // only if its shard counts once.
    let commit = (0..1001).fold(Commit::new(), |commit, _| commit.append(&name("small"), "x"));
    let outcome = cluster.rw.direct().await.commit(&commit, PATIENCE).await;
    assert!(matches!(outcome, Ok(Outcome::Committed { .. })), "{outcome:?}");
    host.set_history_hangs(false);
    assert_commit_once(&cluster.rw, waiting).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_a_shutdown_rejects_deferred_writes() {
    let mut cluster = Cluster::start(&FLAGS, &[]).await;
    let (host, waiting) = defer_writes(&mut cluster).await;
    cluster.rw.terminate();
    assert_not_writable(waiting).await;
    cluster.rw.logged("close record written").await;
    host.set_history_hangs(false);
    assert!(cluster.rw.exited().await.success());
    cluster.rw.start().await;
    assert_commit_once(&cluster.rw, start_writes(&cluster.rw, PATIENCE).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_a_switchover_rejects_deferred_writes_and_does_not_wait_for_the_eviction() {
    let mut cluster = Cluster::start_of_equals(&FLAGS, &["tcp"]).await;
    let (host, waiting) = defer_writes(&mut cluster).await;
    let next = &cluster.ros[0];
    let epoch = hand_over(&cluster.client().await, next.name()).await.epoch;
    assert_not_writable(waiting).await;
    assert_commit_once(next, start_writes(next, PATIENCE).await).await;
    host.set_history_hangs(false);
    cluster.settled(epoch).await;
}
