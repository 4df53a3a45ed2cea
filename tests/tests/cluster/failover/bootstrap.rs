//! `rw-node` with an empty data directory (F1).

use std::fs;

use headwater_client::Promotion;
use headwater_protocol::status::Role;
use headwater_tests::cluster::Node;
use headwater_tests::kit::NodeExt;
use headwater_tests::promotion::{hand_over, promote};

use super::{assert_entries, start};

#[tokio::test(flavor = "multi_thread")]
async fn f1_the_first_node_joins_after_losing_its_disk() {
    let mut cluster = start(&[("commit", "received 1")]).await;
    let epoch = hand_over(&cluster.client().await, "ro0").await.epoch;
    cluster.rw.kill();
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    // A slow node is not an absent one.
    cluster.ros[1].pause();
    cluster.rw.set("rw", cluster.ros[1].address()).spawn();
    cluster.rw.logged("waiting for a peer").await;
    cluster.ros[1].resume();
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    cluster.settled(epoch).await;
    assert_entries(&cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f1_an_empty_node_waits_for_peers_that_are_down() {
    let mut cluster = start(&[("commit", "flushed 1")]).await;
    let peers = cluster.nodes().map(Node::address).collect::<Vec<_>>().join(", ");
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(Node::kill);
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    cluster.rw.set("peers", peers).spawn();
    cluster.rw.logged("waiting for a peer").await;
    cluster.rw.shut_down().await;
    cluster.rw.spawn();
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    cluster.settled(promote(&cluster.client().await, &Promotion::default()).await.epoch).await;
    assert_entries(&cluster, 5).await;
}

#[tokio::test]
async fn a_peer_with_an_invalid_port_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("peers", "localhost:port").spawn();
    assert!(!node.exited().await.success());
    assert!(node.log().contains("peers") && node.log().contains("not \"localhost:port\""), "{}", node.log());
}
