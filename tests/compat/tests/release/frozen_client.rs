//! The frozen client runs against a cluster. Building it checks the Rust API.

use std::process::Command;

use headwater_harness::cluster::Cluster;
use headwater_protocol::status::SERVED_BY_LEASE;

use crate::support::{LONG_LEASE, cluster_with_lease_holder, succeed};

#[tokio::test]
async fn every_operation_returns_the_same_result() {
    run_operations(&Cluster::start(&[LONG_LEASE], &["shm", "tcp"]).await);
}

#[tokio::test]
async fn reads_under_a_read_lease_return_the_same_results() {
    let cluster = cluster_with_lease_holder().await;
    run_operations(&cluster);
    let served = cluster.ros[0].status().await.served;
    assert!(served[SERVED_BY_LEASE] > 0, "{served:?}");
}

fn run_operations(cluster: &Cluster) {
    succeed(Command::new(env!("CARGO_BIN_EXE_frozen-client")).args([
        cluster.rw.address(),
        "s",
        "operations",
    ]));
}
