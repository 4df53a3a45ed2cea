//! The memory quota, under real rlimits: a full node rejects appends, keeps serving, restarts and frees its memory.

mod clients;
mod eviction;
mod http_api;
mod quota;
mod recovery;
mod replicas;
mod sql_sessions;
mod streams;

use std::path::Path;

use bytes::{Bytes, BytesMut};
use headwater_client::{Cas, ClientError, Connection};
use headwater_protocol::commit::{Commit, Outcome};
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES, opening};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::status::MemoryStatus;
use headwater_protocol::{Error, Seqno, ShardName, v2};
use headwater_tests::cluster::{Node, PATIENCE, eventually, program};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::commits::support::{name, seqno};
use crate::degraded::HTTP;

const MIB: u64 = 1 << 20;
const LARGE: usize = 256 << 10;

/// Runs the node as `name` under `ulimit -FLAG`, from its next start on.
pub(crate) fn limit(node: &mut Node, name: &str, flag: char, mib: u64) {
    node.run(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/memory/limited"))
        .set_variable("PROGRAM", program(name))
        .set_variable("ULIMIT", format!("-{flag} {}", mib << 10));
}

/// Sizes for entries of up to 2 MiB. Eviction is off, so that appends reach the quota.
pub(crate) fn sized(mut node: Node) -> Node {
    node.set("ring-bytes", "8MiB").set("entry-bytes-max", "2MiB").set("segment-bytes", "4MiB");
    node.set(HTTP.0, HTTP.1).set("evict-above", "off");
    node
}

/// An RW, not started yet.
fn rw(dir: &Path) -> Node {
    sized(Node::rw(dir, "rw"))
}

/// An RO of `rw`, not started yet.
fn ro(dir: &Path, rw: &Node) -> Node {
    sized(Node::ro(dir, "ro", rw.address(), "tcp"))
}

/// `mib` plus the stacks of the session threads, which an rlimit counts and whose number depends on the host.
pub(crate) fn with_stacks(mib: u64) -> u64 {
    mib + 8 * (std::thread::available_parallelism().unwrap().get() as u64 + 1).max(3)
}

/// A connection that records no history, which would hold all the data again.
async fn connect(node: &Node) -> Connection {
    Connection::open(node.address(), PATIENCE).await.unwrap()
}

async fn memory(node: &Node) -> MemoryStatus {
    node.report().await.memory.expect("the node has a quota")
}

/// Appends entries of `bytes` to a new shard, until there are `count` or the quota is exhausted. Returns their number.
async fn fill(node: &Node, shard: &str, bytes: usize, count: u64) -> u64 {
    let (connection, data) = (connect(node).await, Bytes::from(vec![7; bytes]));
    for written in 0..count {
        let expected = written.checked_sub(1).map(seqno);
        match connection.compare_and_set(&name(shard), expected, data.clone(), PATIENCE).await {
            Ok(Cas::Committed(..)) => {}
            Err(ClientError::Refused(error)) if error.is_memory_quota() => return written,
            other => panic!("entry {written}: {other:?}"),
        }
    }
    count
}

/// Truncates a shard of `count` entries to its head.
async fn truncate(node: &Node, shard: &str, count: u64) {
    connect(node).await.truncate(&name(shard), seqno(count - 1), PATIENCE).await.unwrap();
}

/// Sends one atomic commit, without retries.
async fn commit(node: &Node, commit: Commit) -> Result<(), Error> {
    match exchange(node, 60_000, v2::Request::Commit { commit, mode: None }).await {
        v2::Response::Commit(Outcome::Committed { .. }) => Ok(()),
        other => Err(other.error().unwrap_or_else(|| panic!("{other:?}")).clone()),
    }
}

/// Sends one request on a new connection. Only the node enforces the deadline.
pub(crate) async fn exchange(node: &Node, deadline_ms: u32, request: v2::Request) -> v2::Response {
    let mut stream = TcpStream::connect(node.address()).await.unwrap();
    let mut bytes = BytesMut::from(&opening(CLIENT)[..]);
    v2::RequestFrame::new(1, deadline_ms, request).encode(&mut bytes);
    stream.write_all_buf(&mut bytes).await.unwrap();
    stream.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
    loop {
        if let Some(frame) = frame::split(&mut bytes, FRAME_BYTES_MAX).unwrap() {
            return v2::Response::decode(frame.kind, frame.body).unwrap();
        }
        assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "{} closed the connection", node.name());
    }
}

/// A commit of `count` appends, to the shards that `shard` names.
fn appends(count: u64, data: &'static [u8], shard: impl Fn(u64) -> ShardName) -> Commit {
    (0..count).fold(Commit::new(), |commit, n| commit.append(&shard(n), data))
}

/// Waits until the node has returned three quarters of what it grew by.
async fn shrinks(node: &Node, empty: u64, full: u64) {
    let what = format!("{} shrinks from {} towards {} MiB", node.name(), full / MIB, empty / MIB);
    eventually(&what, async || (node.memory_bytes() < empty + (full - empty) / 4).then_some(())).await;
}
