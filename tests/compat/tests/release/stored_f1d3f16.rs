//! The [cluster](crate::stored_cluster) that release f1d3f16 wrote.
//!
//! It holds atomic commits, tombstones, a producer and SQL tables in two databases.

use crate::stored_cluster::{
    assert_archive_continues, assert_contents, assert_producer_continues, assert_tombstones, import, node,
    restore, start_alone, start_cluster,
};
use crate::stored_data::{NODES, assert_shards};
use crate::stored_format_3::unpack;

const FIXTURE: &str = "format-2-f1d3f16.tar.gz";

/// Whether `expected.json` has the shard.
fn is_listed(shard: &str) -> bool {
    !shard.starts_with("@pg/")
}

#[tokio::test]
async fn each_data_directory_opens_alone() {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    for name in NODES {
        let mut node = node(dir, name);
        let _reserved = start_alone(&mut node, 2).await;
        assert_contents(dir, &node, is_listed).await;
        assert_tombstones(dir, &node);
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
    }
    let rw = &nodes[1];
    assert_contents(dir, rw, is_listed).await;
    assert_tombstones(dir, rw);
    assert_producer_continues(dir, rw).await;
    assert_archive_continues(dir, rw).await;
}

#[tokio::test]
async fn the_archive_verifies_and_restores_with_and_without_its_checkpoints() {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    for name in restore(dir) {
        let mut node = node(dir, name);
        node.start().await;
        assert_contents(dir, &node, is_listed).await;
        assert_tombstones(dir, &node);
        assert_producer_continues(dir, &node).await;
    }
}

/// An export has no tombstones.
#[tokio::test]
async fn the_export_imports() {
    let dir = unpack(FIXTURE);
    let node = import(dir.path()).await;
    assert_contents(dir.path(), &node, is_listed).await;
    assert_producer_continues(dir.path(), &node).await;
}
