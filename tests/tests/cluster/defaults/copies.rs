//! Copied and restored data directories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use headwater_tests::kit::until_new_rw;

use super::*;

/// Writes an entry on a lone RW, stops it, and returns a copy of its directory.
async fn copy_prototype(cluster: &mut Cluster) -> PathBuf {
    cluster.rw.start().await;
    cluster.rw.cli("append s prototype").expect_json(0).await;
    cluster.rw.shut_down().await;
    let copy = cluster.dir.path().join("copy");
    assert!(Command::new("cp").arg("-a").args([&cluster.rw.data_dir(), &copy]).status().unwrap().success());
    copy
}

/// Replaces the data directory of a stopped node with `copy`.
fn put_back(copy: &Path, node: &Node) {
    fs::remove_dir_all(node.data_dir()).unwrap();
    fs::rename(copy, node.data_dir()).unwrap();
}

/// Kills the RW of three voters. Without a successor, it also kills an RO, so that the last voter can elect nobody.
async fn lose_rw(cluster: &mut Cluster, has_successor: bool) {
    cluster.rw.kill();
    if has_successor {
        until_new_rw(&Vec::from_iter(&cluster.ros), Epoch::NONE).await;
    } else {
        cluster.ros[1].kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_copied_prototype_grows_into_a_cluster() {
    for flags in [&[][..], &[("commit", "flushed 1")]] {
        let mut cluster = stopped(2);
        let copy = copy_prototype(&mut cluster).await;
        let peers = cluster.addresses();
        cluster.rw.set("data-dir", copy.display());
        cluster.set_all(&[("peers", &peers)]).set_all(flags).nodes_mut().for_each(Node::spawn);
        let rw = until_mode(cluster.nodes(), Flushed(1)).await;
        assert_eq!(rw.cli("append s production").expect_json(0).await["seqno"], 1);
        assert!(rw.status().await.write_losses.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_copy_from_before_the_cluster_grew_does_not_serve_alone() {
    let mut cluster = stopped(2);
    let copy = copy_prototype(&mut cluster).await;
    let peers = cluster.addresses();
    cluster.set_all(&[("peers", &peers)]).nodes_mut().for_each(Node::spawn);
    until_mode(cluster.nodes(), Flushed(1)).await.cli("append s later").expect_json(0).await;
    cluster.nodes_mut().for_each(Node::kill);

    put_back(&copy, &cluster.rw);
    cluster.rw.spawn();
    cluster.rw.logged("waiting for a peer").await;
    cluster.ros.iter_mut().for_each(Node::spawn);
    until_mode(cluster.nodes(), Flushed(1)).await;
    assert_eq!(cluster.rw.cli("append s last").expect_json(0).await["seqno"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_without_peers_a_copy_from_before_the_cluster_grew_hears_the_other_voters() {
    for has_successor in [false, true] {
        let mut cluster = stopped(2);
        let copy = copy_prototype(&mut cluster).await;
        cluster.rw.set("peers", "");
        cluster.nodes_mut().for_each(Node::spawn);
        until_mode(cluster.nodes(), Flushed(1)).await.cli("append s later").expect_json(0).await;
        lose_rw(&mut cluster, has_successor).await;

        put_back(&copy, &cluster.rw);
        cluster.rw.spawn();
        cluster.rw.logged("the cluster has grown since this data directory was copied").await;
        if !has_successor {
            cluster.ros[1].spawn();
        }
        until_mode(cluster.nodes(), Flushed(1)).await;
        assert_eq!(cluster.rw.cli("append s last").expect_json(0).await["seqno"], 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_non_voter_does_not_block_the_restore_of_a_lone_node() {
    let mut cluster = stopped(1);
    let copy = copy_prototype(&mut cluster).await;
    cluster.rw.start().await;
    cluster.ros[0].set("voter", "off").start().await;
    cluster.rw.kill();
    // Only then does it search for an RW by all means.
    let has_no_lease = async || cluster.ros[0].status().await.upstream.filter(|rw| rw.lease_ms == 0);
    eventually("the non-voter's lease has expired", has_no_lease).await;
    put_back(&copy, &cluster.rw);
    cluster.rw.set("peers", "").start().await;
    assert_eq!(cluster.rw.cli("append s restored").expect_json(0).await["seqno"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_another_cluster_that_has_used_the_address_does_not_block_a_restore() {
    for has_successor in [false, true] {
        let mut cluster = stopped(2);
        let copy = copy_prototype(&mut cluster).await;
        fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
        cluster.nodes_mut().for_each(Node::spawn);
        until_mode(cluster.nodes(), Flushed(1)).await;
        lose_rw(&mut cluster, has_successor).await;

        put_back(&copy, &cluster.rw);
        cluster.rw.set("peers", "").start().await;
        assert_eq!(cluster.rw.status().await.role, Role::Rw);
        assert_eq!(cluster.rw.cli("append s restored").expect_json(0).await["seqno"], 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f28_a_restore_of_two_voters_serves_alone() {
    let mut cluster = stopped(1);
    let archive = cluster.dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    cluster.rw.set("archive", archive.display()).start().await;
    cluster.ros[0].start().await;
    until_mode(cluster.nodes(), Flushed(1)).await.cli("append s archived").expect_json(0).await;
    cluster.rw.shut_down().await;
    for (name, source) in [("from-archive", archive), ("from-directory", cluster.rw.data_dir())] {
        let mut restored = Node::rw(cluster.dir.path(), name);
        let output = cli("restore").arg(source).arg("--to").arg(restored.data_dir()).run().await;
        assert!(output.expect_code(0).stdout.contains("The commit mode is auto"));
        restored.with_default_failover().start().await;
        assert_eq!(restored.cli("append s alone").expect_json(0).await["seqno"], 1);
    }
}
