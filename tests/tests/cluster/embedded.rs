//! Embedded replicas, rules M1 to M4 of `docs/internals/rules.md`. This file has the shared helpers.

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
    Choice, OpenError, Options, ReadLeaseState, Replica, ReplicaOptions, ReplicaStatus,
};
use headwater_embedded::{Seqno, ShardName, blocking};
use headwater_protocol::replication::Hello;
use headwater_protocol::status::{EmbeddedReplica, NodeReport};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect, eventually};

use crate::support::shard;
pub(crate) use reads::assert_local_from_threads;

/// RW settings under which no lease expires on a busy machine, so that no read goes to a node by accident.
pub(crate) const LONG_LEASES: [(&str, &str); 2] = [("lease", "30s"), ("read-lease-duration", "10s")];

/// RW settings for entries of up to 1 MiB. Records that span several segments could outrun their preallocation.
pub(crate) const LARGE_ENTRIES: [(&str, &str); 3] =
    [("entry-bytes-max", "1MiB"), ("ring-bytes", "16MiB"), ("segment-bytes", "16MiB")];

/// An RW with [`LONG_LEASES`] and `flags`, and a client of it.
pub(crate) async fn start(flags: &[(&'static str, &str)]) -> (Cluster, Client) {
    let cluster = Cluster::start(&[&LONG_LEASES, flags].concat(), &[]).await;
    let client = connect(options(&cluster.rw)).await;
    (cluster, client)
}

pub(crate) fn options(node: &Node) -> Options {
    Options {
        nodes: vec![node.address().into()],
        identity: node.identity(),
        deadline: PATIENCE,
        ..Options::default()
    }
}

pub(crate) fn over(transport: Choice) -> ReplicaOptions {
    let mut options = ReplicaOptions::default();
    options.transport = transport;
    options
}

async fn open(node: &Node, replica: ReplicaOptions) -> Replica {
    Replica::open(options(node), replica).await.unwrap()
}

/// An embedded replica's side of the handshake, for tests that take its steps themselves.
pub(crate) async fn peer(rw: &Node) -> Peer {
    let status = rw.status().await;
    let hello = Hello::embedded(Default::default(), "raw".into(), status.cluster, None);
    Peer {
        rw: rw.address().into(),
        hello,
        at_least: status.epoch,
        rdma: "off".into(),
        identity: rw.identity(),
    }
}

fn listed(report: &NodeReport) -> &[EmbeddedReplica] {
    &report.embedded.as_ref().unwrap().replicas
}

/// The local and the remote reads so far.
fn counts(status: ReplicaStatus) -> (u64, u64) {
    (status.local_reads, status.remote_reads)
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

/// Asserts that local strong reads see each write of another session.
pub(crate) async fn assert_local(replica: &Replica, writer: &Client) {
    let (local, remote) = counts(replica.status());
    for _ in 0..20 {
        let (seqno, _) = writer.append(&shard("s"), "new".into()).await.unwrap();
        assert_eq!(replica.head(&shard("s"), Strong).await.unwrap().entry.unwrap().seqno, seqno);
    }
    assert_eq!(counts(replica.status()), (local + 20, remote));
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
