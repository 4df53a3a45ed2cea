//! The [cluster](crate::stored_history) that release be823bd wrote.

use std::path::Path;

use headwater_harness::cluster::Node;

use crate::stored_cluster::{
    assert_archive_continues, assert_contents, assert_producer_continues, import, restore, start_alone,
    start_cluster,
};
use crate::stored_data::{NODES, assert_shards};
use crate::stored_format_3::unpack;
use crate::stored_history::{assert_feed_resumes, assert_history_was_read, assert_metadata, node};

const FIXTURE: &str = "format-3-be823bd.tar.gz";

/// Whether `expected.json` has the shard.
fn is_listed(shard: &str) -> bool {
    !shard.starts_with("@pg/") && shard != "billing"
}

async fn assert_state(dir: &Path, node: &Node) {
    assert_contents(dir, node, is_listed).await;
    assert_metadata(dir, node);
}

#[tokio::test]
async fn each_data_directory_opens_alone() {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    for name in NODES {
        let mut node = node(dir, name);
        let _reserved = start_alone(&mut node, 3).await;
        assert_state(dir, &node).await;
        assert_feed_resumes(dir, &node);
        assert_history_was_read(&node).await;
        node.kill();
    }
}

#[tokio::test]
async fn the_cluster_resumes_and_accepts_writes() {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    let mut nodes = NODES.map(|name| node(dir, name));
    start_cluster(dir, &mut nodes).await;
    for node in &nodes {
        assert_shards(dir, node, is_listed).await;
        assert_history_was_read(node).await;
    }
    let rw = &nodes[1];
    assert_state(dir, rw).await;
    assert_feed_resumes(dir, rw);
    assert_producer_continues(dir, rw).await;
    assert_archive_continues(dir, rw).await;
}

/// A restored cluster refuses earlier feed positions.
#[tokio::test]
async fn the_archive_verifies_and_restores_with_and_without_its_checkpoints() {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    for name in restore(dir) {
        let mut node = node(dir, name);
        node.start().await;
        assert_state(dir, &node).await;
        assert_producer_continues(dir, &node).await;
    }
}

#[tokio::test]
async fn the_export_imports() {
    let dir = unpack(FIXTURE);
    let node = import(dir.path()).await;
    assert_contents(dir.path(), &node, is_listed).await;
    assert_producer_continues(dir.path(), &node).await;
}
