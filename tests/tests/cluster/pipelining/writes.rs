//! Writes that arrive together share a wait, and each still gets its own result when the disk fails them.

use headwater_tests::kit::threads::{Trace, named};
use headwater_tests::kit::{append_numbered, shard};

use super::*;
use crate::fixtures::disk::small_disk;

const DATA: Bytes = Bytes::from_static(&[7; 1000]);

/// Creates one shard under `prefix` for each deadline.
async fn create(rw: &Node, prefix: &str, deadlines_ms: &[u32]) -> Pipeline {
    let requests = deadlines_ms.iter().enumerate().map(|(index, &deadline_ms)| {
        let shard = shard(&format!("{prefix}/{index}"));
        (Request::CompareAndSet { shard, expected: None, data: DATA, commit: None }, deadline_ms)
    });
    Pipeline::send_requests(rw, requests).await
}

/// Whether each of those shards exists.
async fn exist(node: &Node, prefix: &str, count: usize) -> Vec<bool> {
    let names = Vec::from_iter((0..count).map(|index| format!("{prefix}/{index}")));
    let heads = Vec::from_iter(names.iter().map(|name| (name.as_str(), Strong, LONG_MS)));
    let found = Pipeline::send(node, &heads).await.receive(0, count).await;
    found.into_iter().map(|head| head.unwrap().is_some()).collect()
}

fn is_committed(response: &Response) -> bool {
    matches!(response, Response::Committed { .. })
}

#[tokio::test]
async fn w8_a_stalled_flush_fails_only_the_writes_whose_deadlines_pass() {
    // In this commit mode, only the flusher flushes.
    let cluster = Cluster::start(&[("commit", "received:1"), ("lease", "60s")], &["tcp"]).await;
    append_numbered(&cluster.rw, "a", 0).await;
    let flusher = named(cluster.rw.pid(), &["wal-flush"]);
    let Some(stall) = Trace::attach(&flusher, "inject=fdatasync:delay_enter=600s").await else { return };
    let mut writes = create(&cluster.rw, "s", [[1000; 20], [LONG_MS; 20]].as_flattened()).await;
    for response in writes.responses(0, 20).await {
        assert!(matches!(response, Response::Error(Error::Unknown(_))), "{response:?}");
    }
    for node in cluster.nodes() {
        assert_eq!(exist(node, "s", 40).await, [false; 40], "{}", node.name());
    }
    drop(stall);
    let rest = writes.responses(20, 20).await;
    assert!(rest.iter().all(is_committed), "{rest:?}");
    for node in cluster.nodes() {
        assert_eq!(exist(node, "s", 40).await, [true; 40], "{}", node.name());
    }
}

#[tokio::test]
async fn w5_a_full_disk_keeps_exactly_the_acknowledged_writes() {
    const WRITES: usize = 50;
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, ballast)) = small_disk(dir.path()) else { return };
    let mut cluster = Cluster::start(&[("data-dir", disk.path().join("data").to_str().unwrap())], &[]).await;
    let began = std::time::Instant::now();
    let mut batches: Vec<Vec<Response>> = Vec::new();
    while !batches.last().is_some_and(|batch| batch.contains(&Response::Error(Error::DiskFull))) {
        assert!(began.elapsed() < PATIENCE, "the disk does not fill: {:?}", batches.last());
        let mut writes = create(&cluster.rw, &batches.len().to_string(), &[LONG_MS; WRITES]).await;
        batches.push(writes.responses(0, WRITES).await);
    }
    assert!(batches.iter().flatten().any(is_committed));
    for response in batches.iter().flatten().filter(|response| !is_committed(response)) {
        assert!(matches!(response, Response::Error(Error::DiskFull | Error::Overloaded(_))), "{response:?}");
    }
    cluster.rw.kill();
    std::fs::remove_file(ballast).unwrap();
    cluster.rw.start().await;
    for (index, batch) in batches.iter().enumerate() {
        let acknowledged = Vec::from_iter(batch.iter().map(is_committed));
        assert_eq!(exist(&cluster.rw, &index.to_string(), WRITES).await, acknowledged, "{batch:?}");
    }
    append_numbered(&cluster.rw, "a", 0).await;
}
