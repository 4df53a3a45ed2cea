//! The memory quota, under real rlimits: a full node rejects appends, keeps serving, restarts and frees its memory.

mod clients;
mod eviction;
mod heap;
mod http_api;
mod quota;
mod recovery;
mod replicas;
mod sql_sessions;
mod streams;

use std::path::Path;

use bytes::{Bytes, BytesMut};
use headwater_client::{Cas, ClientError};
use headwater_protocol::commit::{Commit, Outcome};
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES, opening};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::MemoryStatus;
use headwater_protocol::{Error, Seqno, ShardName};
use headwater_tests::cluster::{Node, PATIENCE, eventually};
use headwater_tests::kit::{NodeExt, exchange, seqno, shard as name};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::fixtures::memory::sized;

const MIB: u64 = 1 << 20;
const LARGE: usize = 256 << 10;

/// An RW, not started yet.
fn rw(dir: &Path) -> Node {
    sized(Node::rw(dir, "rw"))
}

/// An RO of `rw`, not started yet.
fn ro(dir: &Path, rw: &Node) -> Node {
    sized(Node::ro(dir, "ro", rw.address(), "tcp"))
}

async fn memory(node: &Node) -> MemoryStatus {
    node.status().await.memory.expect("the node has a quota")
}

/// The node's resident memory without its program's pages, which the kernel may drop at any time.
fn allocated_bytes(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let kib = |field| status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"));
    ["RssAnon:", "RssShmem:"].into_iter().map(|field| kib(field).unwrap().parse::<u64>().unwrap() << 10).sum()
}

/// Appends entries of `bytes` to a new shard, until there are `count` or the quota is exhausted. Returns their number.
async fn fill(node: &Node, shard: &str, bytes: usize, count: u64) -> u64 {
    let connection = node.direct().await;
    let data = Bytes::from(vec![7; bytes]);
    for written in 0..count {
        let expected = written.checked_sub(1).map(seqno);
        match connection.compare_and_set(&name(shard), expected, data.clone(), PATIENCE).await {
            Ok(Cas::Committed(..)) => {}
            Err(error) if error.is_memory_quota() => return written,
            other => panic!("entry {written}: {other:?}"),
        }
    }
    count
}

/// Truncates a shard of `count` entries to its head.
async fn truncate(node: &Node, shard: &str, count: u64) {
    node.direct().await.truncate(&name(shard), seqno(count - 1), PATIENCE).await.unwrap();
}

/// Sends one atomic commit, without retries.
async fn commit(node: &Node, commit: Commit) -> Result<(), Error> {
    match exchange(node, 60_000, Request::Commit { commit, mode: None }).await {
        Response::Commit(Outcome::Committed { .. }) => Ok(()),
        other => Err(other.error().unwrap_or_else(|| panic!("{other:?}")).clone()),
    }
}

/// A commit of `count` appends, to the shards that `shard` names.
fn appends(count: u64, data: &'static [u8], shard: impl Fn(u64) -> ShardName) -> Commit {
    (0..count).fold(Commit::new(), |commit, n| commit.append(&shard(n), data))
}

/// Waits until the node has returned three quarters of what it grew by.
async fn shrinks(node: &Node, empty: u64, full: u64) {
    let what = format!("{} shrinks from {} towards {} MiB", node.name(), full / MIB, empty / MIB);
    eventually(&what, async || (allocated_bytes(node) < empty + (full - empty) / 4).then_some(())).await;
}
