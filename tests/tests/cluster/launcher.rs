//! The cluster that the demo and the benchmarks start.

use std::path::Path;

use headwater_client::Connection;
use headwater_protocol::Consistency;
use headwater_tests::cluster::{LocalCluster, PATIENCE};
use headwater_tests::kit::{NodeExt, shard};

#[tokio::test]
async fn a_local_cluster_serves_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = LocalCluster::start(dir.path(), "test", &[("a", "shm"), ("b", "tcp")]).await.unwrap();
    let shard = shard("s");
    let rw = Connection::open(cluster.rw().node.address(), PATIENCE).await.unwrap();
    rw.compare_and_set(&shard, None, "one".into(), PATIENCE).await.unwrap();
    for ro in cluster.ros() {
        let ro = ro.node.direct().await;
        assert_eq!(ro.head(&shard, Consistency::Strong, PATIENCE).await.unwrap().entry.unwrap().data, "one");
    }
    let pids: Vec<_> = cluster.members().iter().map(|member| member.node.pid()).collect();
    // A node that ignores SIGTERM must not block the shutdown.
    cluster.ros()[0].node.pause();
    drop(cluster);
    assert!(pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists()));
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_failed_start_reports_the_node_and_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let error =
        LocalCluster::start(dir.path(), "test", &[("broken", "udp")]).await.err().unwrap().to_string();
    assert!(error.contains("node broken") && error.contains("udp"), "{error}");
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}
