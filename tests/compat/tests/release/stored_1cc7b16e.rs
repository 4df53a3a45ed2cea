//! The [cluster](crate::stored_history) that release 1cc7b16e wrote.
//!
//! It also has the non-voter `reader`, an erasure, a write with a request id, and 3,000 shards under `idle/` that exceed
//! the memory quota. The name `tmp/1` was reused after its tombstone had expired. The Python package's
//! `test_released_view.py` opens `view.db`.

use std::path::Path;

use headwater_client::Lsn;
use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::status::Role;
use serde_json::json;

use crate::stored_cluster::{
    assert_archive_continues, assert_contents, assert_producer_continues, expected, import, restore,
    start_alone, start_cluster,
};
use crate::stored_data::{NODES, assert_shards};
use crate::stored_format_3::{json, unpack};
use crate::stored_history::{self, assert_feed_resumes, assert_history_was_read, assert_metadata};
use crate::support::{Process, cli};

const FIXTURE: &str = "format-4-1cc7b16e.tar.gz";
/// The LSN of the erasure, which also ends the name of each node's history files.
const ERASURE: Lsn = Lsn::new(244_216);

/// Whether `expected.json` has the shard.
fn is_listed(shard: &str) -> bool {
    match shard.strip_prefix("idle/") {
        Some(number) => number.parse::<u32>().unwrap() % 300 == 0,
        None => !shard.starts_with("@pg/") && shard != "billing",
    }
}

fn node(dir: &Path, name: &str) -> Node {
    let mut node = stored_history::node(dir, name);
    let settings = expected(dir, "settings");
    for flag in ["memory-quota", "retention-every", "transport"] {
        node.set(flag, settings[flag.replace('-', "_")].as_str().unwrap());
    }
    node
}

/// Checks all but the unlisted shards and the SQL tables.
async fn assert_state(dir: &Path, node: &Node) {
    assert_shards(dir, node, is_listed).await;
    assert_metadata(dir, node);
    let report = node
        .until_report("shards are idle", |report| {
            report.history.as_ref().is_some_and(|history| history.idle_shards > 0)
        })
        .await;
    assert_eq!(report.erasure.map(|erasure| erasure.lsn), Some(ERASURE), "{}", node.name());
    assert!(report.expired_deletion.is_some_and(|lsn| lsn < ERASURE), "{}", node.name());
}

fn assert_request_is_remembered(dir: &Path, rw: &Node) {
    let request = expected(dir, "request");
    let append = format!(
        "append {} --request-id {}",
        request["shard"].as_str().unwrap(),
        request["id"].as_str().unwrap()
    );
    let repeated = json(dir, rw, &format!("{append} {}", request["data"].as_str().unwrap()));
    assert_eq!((&repeated["seqno"], &repeated["lsn"]), (&json!(0), &request["lsn"]), "{repeated}");
    let refused =
        Process::spawn(&mut cli(dir, rw.address(), &format!("{append} other"))).next_json().unwrap();
    assert_eq!(refused["error"]["reason"], "request-id-reused", "{refused}");
}

/// `kept/1` has the entries 280 to 299, and may have no more than those 20.
async fn assert_retention_continues(dir: &Path, rw: &Node) {
    json(dir, rw, "cas kept/1 --expected 299 next");
    eventually("retention removes the oldest entry", async || {
        (json(dir, rw, "scan kept/1 --limit 1")["entries"][0]["seqno"] == 281).then_some(())
    })
    .await;
}

async fn open_alone(name: &str) {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    let mut node = node(dir, name);
    let _reserved = start_alone(&mut node, 4).await;
    assert_state(dir, &node).await;
    assert_contents(dir, &node, is_listed).await;
    assert_feed_resumes(dir, &node);
    assert_history_was_read(&node).await;
    assert_request_is_remembered(dir, &node);
}

#[tokio::test]
async fn the_first_rw_opens_alone() {
    open_alone("rw").await;
}

#[tokio::test]
async fn the_last_rw_opens_alone() {
    open_alone("ro1").await;
}

#[tokio::test]
async fn the_ro_with_offloaded_files_opens_alone() {
    open_alone("ro2").await;
}

#[tokio::test]
async fn the_non_voter_opens_alone_as_a_voter() {
    open_alone("reader").await;
}

#[tokio::test]
async fn the_cluster_resumes_and_accepts_writes() {
    let dir = unpack(FIXTURE);
    let dir = dir.path();
    let mut nodes = ["rw", "ro1", "ro2", "reader"].map(|name| node(dir, name));
    nodes[3].run("ro-node").set("voter", expected(dir, "node_settings")["reader"]["voter"].as_str().unwrap());
    start_cluster(dir, &mut nodes).await;
    let rw = eventually("a voter becomes the RW", async || {
        for node in &nodes[..NODES.len()] {
            if node.status().await.role == Role::Rw {
                return Some(node);
            }
        }
        None
    })
    .await;
    let status = rw.until("all ROs are attached", |status| status.replicas.len() == 3).await;
    assert_eq!(Vec::from_iter(status.members.nodes.iter().map(|member| &member.name)), NODES);
    for node in &nodes {
        assert_state(dir, node).await;
        assert_feed_resumes(dir, node);
        assert_history_was_read(node).await;
    }
    assert_request_is_remembered(dir, rw);
    assert_eq!(json(dir, rw, "cas tmp/1 --expected 0 next")["seqno"], 1);
    assert_retention_continues(dir, rw).await;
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
        assert_contents(dir, &node, is_listed).await;
        assert_request_is_remembered(dir, &node);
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
