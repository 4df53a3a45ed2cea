//! Embedded replicas, rules M1 to M4 of `docs/embedded.md`. This file has the shared helpers.

mod reads;

use headwater_embedded::Consistency::Strong;
use headwater_embedded::{Choice, Options, Replica, ReplicaOptions, ReplicaStatus, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};

/// RW settings under which no lease expires on a busy machine, so that no read goes to a node by accident.
pub(crate) const LONG_LEASES: [(&str, &str); 2] = [("lease", "30s"), ("read-lease-duration", "10s")];

fn shard(name: &str) -> ShardName {
    ShardName::new(name).unwrap()
}

pub(crate) fn options(node: &Node) -> Options {
    Options { nodes: vec![node.address().into()], deadline: PATIENCE, ..Options::default() }
}

pub(crate) fn over(transport: Choice) -> ReplicaOptions {
    let mut options = ReplicaOptions::default();
    options.transport = transport;
    options
}

/// The local and the remote reads so far.
fn reads(status: ReplicaStatus) -> (u64, u64) {
    (status.local_reads, status.remote_reads)
}
