//! Empty ROs join a restored RW, although it can commit nothing without them.

use headwater_tests::kit::{ClusterExt, NodeExt};

use super::support::*;
use super::*;

/// Restores an archive with evicted history and an erasure, and returns its contents and the stopped RW.
async fn restore_with_history(dir: &Path, flags: &[&str]) -> (Snapshot, Cluster) {
    let archive = dir.join("archive");
    fs::create_dir(&archive).unwrap();
    let settings = [
        ("archive", archive.to_str().unwrap()),
        ("archive-every", "50ms"),
        ("checkpoint-bytes", "200KiB"),
        ("evict-above", "64KiB"),
        ("commit", "flushed:1"),
    ];
    let original = Cluster::start_of_equals(&settings, &["tcp"]).await;
    let mut writer = Writer::new(&original).await;
    write_checkpoints(&mut writer, &original.rw, &archive, 1).await;
    original.rw.cli("erase").expect_json(0).await;
    writer.write(1).await;
    original.rw.until_archived(writer.end).await;

    let mut cluster = Cluster::stopped(&[]);
    cluster.rw.record_in(original.history());
    drop(original);
    restore_for(&cluster.rw, &archive, flags, 0).await;
    (writer.state, cluster)
}

/// Starts the restored RW and two empty ROs, none with a `commit` setting, and then fails over.
async fn assert_serves(mut cluster: Cluster, flags: &[(&'static str, &str)], expected: &Snapshot) {
    cluster.ros = ["ro0", "ro1"].map(|name| cluster.ro(name, cluster.rw.address(), "tcp")).into();
    cluster.rw.unset("commit");
    for node in cluster.nodes_mut() {
        flags.iter().for_each(|(flag, value)| _ = node.set(flag, value));
    }
    // The checkpoint must also serve an RW that has restarted before any RO joined.
    cluster.rw.start().await;
    cluster.rw.restart().await;
    cluster.ros.iter_mut().for_each(Node::spawn);
    cluster.all_persisted().await;
    for node in cluster.nodes() {
        let found = node.state().await;
        assert!(found == *expected, "{}", node.name());
    }
    assert_eq!(cluster.rw.cli("commit-mode").expect_json(0).await["commit"], "flushed 1");
    assert!(!cluster.rw.log().contains("corrupt"), "{}", cluster.rw.log());

    for ro in &cluster.ros {
        let all_count = |status: &NodeStatus| status.members.nodes.iter().filter(|it| it.counts).count() == 3;
        ro.until("all members count", all_count).await;
    }
    cluster.rw.kill();
    let promoted = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    assert!(promoted.result().fenced);
    cluster.ros[0].cli("append new data").expect_json(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_serves_without_an_archive() {
    let dir = tempfile::tempdir().unwrap();
    let (expected, cluster) = restore_with_history(dir.path(), &[]).await;
    assert_serves(cluster, &[], &expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_serves_while_its_archive_is_unusable() {
    let dir = tempfile::tempdir().unwrap();
    // One is missing, and the other belongs to the original.
    for name in ["missing", "archive"] {
        let dir = tempfile::tempdir_in(&dir).unwrap();
        let (expected, cluster) = restore_with_history(dir.path(), &[]).await;
        assert_serves(cluster, &[("archive", dir.path().join(name).to_str().unwrap())], &expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_serves_with_its_history_offloaded() {
    let dir = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let new = new.path().to_str().unwrap();
    let (expected, cluster) = restore_with_history(dir.path(), &["--offload-to", new]).await;
    assert_serves(cluster, &[("archive", new), ("offload-above", "0")], &expected).await;
}
