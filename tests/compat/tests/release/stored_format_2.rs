//! Data directories and an archive of log format 2.
//!
//! `format-2.tar.gz` has a killed cluster (`rw`, `ro1`, `archive`) and `expected.json`. Its log has every kind of step
//! and ends with a commit record. Its checkpoint has two tombstones, of which one is recreated later.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use headwater_client::Promotion;
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_harness::promotion::promote;
use headwater_protocol::Consistency;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;

use crate::client_protocol_2::call;
use crate::stored_data::{assert_complete, file_names, node, readdress, remove_files};
use crate::support::{closed_address, command, read_json, succeed, unpack};

const FIXTURE: &str = "format-2.tar.gz";

async fn assert_entries_and_tombstones(dir: &Path, node: &Node) {
    assert_complete(dir, node).await;
    let (prefix, after, consistency) = (String::new(), String::new(), Consistency::Strong);
    let list = Request::List { prefix, after, limit: 100, with_deleted: true, consistency };
    let Response::List { shards, .. } = call(node, 60_000, list) else { panic!("not a listing") };
    let tombstones = shards.iter().filter(|shard| shard.deleted);
    let found: BTreeMap<_, _> = tombstones.map(|shard| (shard.name.as_str(), shard.head.get())).collect();
    assert_eq!(serde_json::json!(found), read_json(dir.join("expected.json"))["tombstones"]);
}

/// Opens one data directory, less the `removed` files. No peer runs, so the node cannot resynchronize.
async fn open_alone(name: &str, removed: fn(&str) -> bool) {
    let dir = unpack(FIXTURE);
    let (_reserved, closed) = closed_address();
    let mut node = node(dir.path(), name);
    remove_files(&node.data_dir(), removed);
    readdress(&node, |member| if member == name { node.address().into() } else { closed.clone() });
    let stored = fs::read_to_string(node.data_dir().join("node")).unwrap();
    node.start().await;
    assert_eq!(stored, format!("{}\nlog format 2\n", node.status().await.node));
    if name != "rw" {
        promote(&node.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    }
    assert_entries_and_tombstones(dir.path(), &node).await;
}

#[tokio::test]
async fn each_data_directory_opens_from_its_wal_or_its_checkpoint() {
    open_alone("rw", |file| file.ends_with(".checkpoint")).await;
    open_alone("rw", |file| file < "00000000000000131072.wal").await;
    open_alone("ro1", |_| false).await;
}

#[tokio::test]
async fn the_archive_restores_with_and_without_its_checkpoint() {
    let dir = unpack(FIXTURE);
    let (dir, archive) = (dir.path(), dir.path().join("archive"));
    for name in ["from-checkpoint", "from-log"] {
        succeed(&mut command(dir, &format!("headwater restore archive --to {name}")));
        let mut node = node(dir, name);
        node.start().await;
        assert_entries_and_tombstones(dir, &node).await;
        for epoch in file_names(&archive) {
            remove_files(&archive.join(epoch), |file| file.ends_with(".checkpoint"));
        }
    }
}
