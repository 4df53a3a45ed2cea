//! Embedded replicas, rules M1 to M4 of `docs/internals/rules.md`.

mod availability;
mod differential;
mod guest;
mod isolation;
mod limits;
mod reads;
mod recovery;
mod sessions;
mod shipping;

use std::time::Duration;

use headwater_attach::Peer;
use headwater_client::{Client, Commit, Lsn};
use headwater_embedded::Consistency::{AtLeast, Bounded, Eventual, Strong};
use headwater_embedded::{
    Choice, OpenError, Options, ReadLeaseState, Replica, ReplicaOptions, ReplicaStatus, Seqno, ShardName,
    blocking,
};
use headwater_protocol::status::{EmbeddedReplica, NodeStatus};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::{NodeExt, shard};

async fn open(node: &Node, replica: ReplicaOptions) -> Replica {
    Replica::open(node.options(), replica).await.unwrap()
}

fn listed(report: &NodeStatus) -> &[EmbeddedReplica] {
    &report.embedded.as_ref().unwrap().replicas
}

async fn until(replica: &Replica, what: &str, condition: impl Fn(ReplicaStatus) -> bool) {
    eventually(what, async || condition(replica.status()).then_some(())).await;
}

/// Appends more than a ring buffer holds to the shard `s`, and returns its head.
async fn fill(writer: &Client) -> Seqno {
    for _ in 0..40 {
        writer.append(&shard("s"), vec![7; 15 << 10].into()).await.unwrap();
    }
    writer.append(&shard("s"), "last".into()).await.unwrap().0
}

/// Waits until a strong listing is local. Each one until then must also equal that of `node`.
async fn until_local(replica: &Replica, node: &Client) {
    let expected = node.list("", "", 100, Strong).await.unwrap().shards;
    eventually("a read is local", async || {
        let before = replica.status().local_reads;
        assert_eq!(replica.list("", "", 100, Strong).await.unwrap().shards, expected);
        (replica.status().local_reads > before).then_some(())
    })
    .await;
}
