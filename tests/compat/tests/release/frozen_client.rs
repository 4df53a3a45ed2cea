//! The frozen client runs against a cluster. Building it checks the Rust API.

use headwater_harness::cluster::Cluster;

use crate::support::{LONG_LEASE, command, succeed};

#[tokio::test]
async fn every_operation_returns_the_same_result() {
    let cluster = Cluster::start(&[LONG_LEASE], &["shm", "tcp"]).await;
    succeed(&mut command(
        cluster.dir.path(),
        &format!("frozen-client {} s operations", cluster.rw.address()),
    ));
}
