//! The frozen client runs against a cluster. Building it checks the Rust API.

use std::process::Command;

use headwater_harness::cluster::Cluster;

use crate::support::{LONG_LEASE, succeed};

#[tokio::test]
async fn every_operation_returns_the_same_result() {
    let cluster = Cluster::start(&[LONG_LEASE], &["shm", "tcp"]).await;
    succeed(Command::new(env!("CARGO_BIN_EXE_frozen-client")).args([
        cluster.rw.address(),
        "s",
        "operations",
    ]));
}
