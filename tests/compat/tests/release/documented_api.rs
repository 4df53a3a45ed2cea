//! The documented operations of the Rust clients return the released results. Building the program checks their names.

use std::process::Command;

use headwater_harness::cluster::Cluster;
use headwater_protocol::status::SERVED_BY_LEASE;

use crate::support::{LONG_LEASE, cluster_with_lease_holder, succeed};

fn run_operations(cluster: &Cluster) {
    let mut workload = Command::new(env!("CARGO_BIN_EXE_upgrade-workload"));
    succeed(workload.args([cluster.rw.address(), "test", "operations"]));
}

#[tokio::test]
async fn every_operation_returns_the_released_result() {
    run_operations(&Cluster::start(&[LONG_LEASE], &["shm", "tcp"]).await);
}

#[tokio::test]
async fn reads_under_a_read_lease_return_the_same_results() {
    let cluster = cluster_with_lease_holder().await;
    run_operations(&cluster);
    let served = cluster.ros[0].status().await.served;
    assert!(served[SERVED_BY_LEASE] > 0, "{served:?}");
}
