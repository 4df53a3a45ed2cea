//! Writes and reads entries. Each function panics unless its request succeeds.

use bytes::Bytes;
use headwater_client::{Cas, Client, Commit, Consistency, Lsn, Outcome, Seqno, ShardName};

use crate::cluster::{Node, PATIENCE};
use crate::history::Connection;

/// A shard name that is known to be valid.
#[track_caller]
pub fn shard(name: &str) -> ShardName {
    ShardName::new(name).unwrap()
}

/// A seqno that is known to be valid.
#[track_caller]
pub fn seqno(number: u64) -> Seqno {
    Seqno::new(number).unwrap()
}

/// Appends to a shard whose head is `expected`, and which has no other writer.
pub async fn append_after(
    rw: &Connection,
    shard: &ShardName,
    expected: Option<Seqno>,
    data: impl Into<Bytes>,
) -> (Seqno, Lsn) {
    let next = seqno(expected.map_or(0, |head| head.get() + 1));
    match rw.compare_and_set(shard, expected, data.into(), PATIENCE).await.unwrap() {
        Cas::Committed(seqno, lsn) if seqno == next => (seqno, lsn),
        other => panic!("seqno {next} of {shard} should be next: {other:?}"),
    }
}

/// Appends the entry with the seqno `number` and the data `NAME/NUMBER`.
pub async fn append_numbered(rw: &Node, name: &str, number: u64) -> Lsn {
    let expected = number.checked_sub(1).map(seqno);
    append_after(&rw.connect().await, &shard(name), expected, format!("{name}/{number}")).await.1
}

/// Appends `x` to each of these shards, in one commit.
pub async fn append_to(client: &Client, shards: &[&str]) -> Lsn {
    let commit = shards.iter().fold(Commit::new(), |commit, name| commit.append(&shard(name), "x"));
    committed(client, commit).await
}

/// Commits, and asserts that all guards held.
pub async fn committed(client: &Client, commit: Commit) -> Lsn {
    match client.commit(&commit).await.unwrap() {
        Outcome::Committed { lsn, .. } => lsn,
        other => panic!("{other:?}"),
    }
}

/// The data of a shard's entries.
pub async fn scan_data(client: &Client, name: &str) -> Vec<Bytes> {
    let scan = client.scan(&shard(name), Seqno::ZERO, 100_000, Consistency::Strong).await.unwrap();
    scan.entries.into_iter().map(|entry| entry.data).collect()
}

/// The seqno of a shard's head, as this node serves it.
pub async fn head_seqno(node: &Node, name: &str, consistency: Consistency) -> Option<u64> {
    let head = node.connect().await.head(&shard(name), consistency, PATIENCE).await.unwrap();
    head.entry.map(|entry| entry.seqno.get())
}

/// Asserts that a strong read on this node returns the seqno `number` as the head.
pub async fn assert_head(node: &Node, name: &str, number: u64) {
    assert_eq!(head_seqno(node, name, Consistency::Strong).await, Some(number), "{name} on {}", node.name());
}
