//! Operator accidents around failover (`docs/internals/failover.md`). None loses an acknowledged write.

mod abandoned_epoch;
mod addresses;
mod bootstrap;
mod commands;
mod corrupt_log;
mod damage;
mod disks;
mod doubt;
mod gate;
mod handshakes;
mod restarted_candidate;
mod scrub;
mod slow_nodes;

use headwater_protocol::Consistency;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::shard;

/// An RW and two ROs that all have five entries.
async fn start(flags: &[(&'static str, &str)]) -> Cluster {
    let cluster = Cluster::start_of_equals(flags, &["shm", "tcp"]).await;
    append_everywhere(&cluster).await;
    cluster
}

/// Appends five entries through `node`.
async fn append(node: &Node) {
    let client = node.client(PATIENCE).await;
    for _ in 0..5 {
        client.append(&shard("s"), "entry".into()).await.unwrap();
    }
}

/// Appends five entries, and waits until every RO has applied and flushed them.
async fn append_everywhere(cluster: &Cluster) {
    append(&cluster.rw).await;
    cluster
        .rw
        .until("every RO has the log", |rw| {
            let complete =
                rw.replicas.iter().filter(|ro| Some(ro.applied.min(ro.persisted)) >= rw.positions.appended);
            complete.count() == cluster.ros.len()
        })
        .await;
}

/// A strong read on every node finds `count` entries.
async fn assert_entries(cluster: &Cluster, count: u64) {
    for node in cluster.nodes() {
        let head = node.client(PATIENCE).await.head(&shard("s"), Consistency::Strong).await.unwrap();
        assert_eq!(head.entry.unwrap().seqno.get() + 1, count, "{}", node.name());
    }
}
