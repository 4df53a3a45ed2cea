//! A lost data directory, and metadata files that are truncated, corrupt or missing. The node reports the
//! file or recovers without it.
//!
//! `disk.rs`, `histories.rs` and `checkpoints.rs` cover segments and checkpoints.

use std::fs;

use headwater_client::Promotion;
use headwater_protocol::Consistency;
use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::{NodeExt, shard};
use headwater_tests::promotion::{self, promote};
use headwater_wal::DataDir;

/// The metadata files in a data directory.
const SMALL_FILES: [&str; 4] = ["node", "state-a", "state-b", "lock"];

async fn assert_head(node: &Node, data: &str) {
    let head = node.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().data, data, "{}", node.name());
}

/// Two nodes. The first has lost its disk and rejoined the second. It was seeded from a checkpoint, because
/// the second had deleted its first segment.
async fn with_a_new_disk() -> Cluster {
    let often = [("checkpoint-bytes", "64KiB"), ("log-keep-bytes", "64KiB")];
    let mut cluster = Cluster::start_of_equals(&often, &["shm"]).await;
    cluster.client().await.append(&shard("s"), "first".into()).await.unwrap();
    cluster.ros[0].until("it has the write", |status| status.entries == 1).await;
    cluster.rw.kill();
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    let client = cluster.client().await;
    promote(&client, &Promotion::default()).await;
    let first_segment = cluster.ros[0].data_dir().join(format!("{:020}.wal", 0));
    let filler = shard("filler");
    let is_gone = async || {
        client.append(&filler, vec![0; 10_000].into()).await.unwrap();
        (!first_segment.exists()).then_some(())
    };
    eventually("the log's beginning is given back", is_gone).await;
    cluster.rw.join(cluster.ros[0].address());
    cluster.rw.start().await;
    cluster.rw.attached().await;
    cluster
}

async fn hand_over(cluster: &Cluster, to: &str) {
    cluster.settled(promotion::hand_over(&cluster.client().await, to).await.epoch).await;
    cluster.client().await.append(&shard("s"), to.to_owned().into()).await.unwrap();
}

/// The node must not mistake its own former identity, which had the same address, for another RW. And an RO
/// that is seeded from the checkpoint that this node was seeded from can follow it.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_can_become_the_rw_again() {
    let mut cluster = with_a_new_disk().await;
    hand_over(&cluster, "rw").await;
    let epoch = cluster.rw.status().await.epoch;
    cluster.add_ro("tcp").await;
    // Meanwhile the RW's membership reconciler has time to contact the members.
    cluster.ros[0].restart().await;
    for node in cluster.nodes() {
        assert_head(node, "rw").await;
    }
    assert_eq!(cluster.rw.status().await.epoch, epoch);
    assert!(!cluster.rw.log().contains("stepping down"));
}

/// A node is in this state if it crashes after quarantining a diverged log, and before it receives any of the
/// RW's.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_quarantined_log_does_not_bootstrap() {
    let mut cluster = Cluster::start_of_equals(&[], &["shm"]).await;
    cluster.client().await.append(&shard("s"), "first".into()).await.unwrap();
    cluster.ros[0].until("it has the write", |status| status.entries == 1).await;
    cluster.rw.kill();
    DataDir::open(&cluster.rw.data_dir()).unwrap().quarantine("diverged").unwrap().unwrap();
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.role, Role::Ro);
    promote(&cluster.client().await, &Promotion::default()).await;
    cluster.rw.attached().await;
    for node in cluster.nodes() {
        assert_head(node, "first").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_metadata_file_is_restored() {
    let mut cluster = with_a_new_disk().await;
    // The same node as the RW, and as an RO.
    for rw in ["rw", "ro0"] {
        hand_over(&cluster, rw).await;
        let node = &mut cluster.rw;
        let before = node.status().await;
        for name in SMALL_FILES {
            let file = node.data_dir().join(name);
            let valid = fs::read(&file).unwrap();
            let changed: Vec<u8> = valid.iter().map(|byte| byte ^ 0xa5).collect();
            for left in [Some(&valid[..valid.len() / 2]), Some(&changed), None] {
                node.kill();
                match left {
                    Some(bytes) => fs::write(&file, bytes).unwrap(),
                    None => fs::remove_file(&file).unwrap(),
                }
                node.start().await;
                let after = node.status().await;
                assert_eq!((after.node, after.role), (before.node, before.role), "{name}");
            }
        }
        for node in cluster.nodes() {
            assert_head(node, rw).await;
        }
    }
}

/// The file belongs to the log, so the node replaces both.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_log_origin_makes_the_node_resynchronize() {
    let mut cluster = with_a_new_disk().await;
    cluster.rw.kill();
    fs::write(cluster.rw.data_dir().join("log.origin"), [0; 4]).unwrap();
    cluster.rw.start().await;
    cluster.rw.logged("log.origin is corrupt").await;
    cluster.rw.attached().await;
    assert_head(&cluster.rw, "first").await;
}
