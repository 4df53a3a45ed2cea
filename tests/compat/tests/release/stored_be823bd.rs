//! The [cluster](crate::stored_cluster) that release be823bd wrote.
//!
//! Most entries are in history files, and `ro2` has only the stubs of offloaded ones. `expected.json` also has a feed
//! position with the changes after it, and a retention policy. The policy has no age limit, so no entry ever expires.

use std::path::Path;

use headwater_harness::cluster::Node;
use serde_json::json;

use crate::feed::{assert_matches, feed};
use crate::stored_cluster::{
    self, assert_archive_continues, assert_contents, assert_producer_continues, assert_tombstones, expected,
    import, restore, start_alone, start_cluster,
};
use crate::stored_data::{NODES, assert_shards};
use crate::stored_format_3::{json, unpack};

const FIXTURE: &str = "format-3-be823bd.tar.gz";

/// Whether `expected.json` has the shard.
fn is_listed(shard: &str) -> bool {
    !shard.starts_with("@pg/") && shard != "billing"
}

fn node(dir: &Path, name: &str) -> Node {
    let mut node = stored_cluster::node(dir, name);
    node.set("evict-above", expected(dir, "settings")["evict_above"].as_str().unwrap());
    if let Some(limit) = expected(dir, "node_settings")[name]["offload_above"].as_str() {
        node.set("offload-above", limit).set("archive", dir.join("archive").display());
    }
    node
}

/// Checks the contents, and what an export lacks: tombstones, policies, and each entry's LSN, step and time.
async fn assert_state(dir: &Path, node: &Node) {
    assert_contents(dir, node, is_listed).await;
    assert_tombstones(dir, node);
    let policies = [json(dir, node, "retention list"), expected(dir, "retention")];
    let [found, stored] = policies.each_ref().map(|list| list["policies"].as_array().unwrap());
    assert_matches(found, stored, "retention");
    for (shard, stored) in expected(dir, "shards").as_object().unwrap() {
        let scan = json(dir, node, &format!("scan {shard} --limit 1000"));
        assert_matches(scan["entries"].as_array().unwrap(), stored.as_array().unwrap(), shard);
    }
}

fn assert_feed_resumes(dir: &Path, node: &Node) {
    let stored = expected(dir, "feed");
    let [prefix, after] = ["prefix", "after"].map(|key| stored[key].as_str().unwrap());
    let (changes, report) = feed(dir, node.address(), &format!("{prefix} --after {after}"));
    assert!(report.is_null(), "{}: {report}", node.name());
    let found = changes.iter().map(|change| json!([change["shard"], change["seqno"], change["lsn"]]));
    assert_eq!(json!(Vec::from_iter(found)), stored["changes"], "{}", node.name());
}

/// The node has read its history files, and only `ro2` has read them from the archive.
async fn assert_history_was_read(node: &Node) {
    let history = node.report().await.history.unwrap();
    assert!(history.read_bytes > 0 && history.corrupt_files == 0, "{}: {history:?}", node.name());
    assert_eq!(history.fetched_bytes > 0, node.name() == "ro2", "{}: {history:?}", node.name());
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
