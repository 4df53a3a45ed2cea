//! Steps and checks that apply to the stored cluster of every release.

use std::fs;
use std::path::Path;
use std::process::Command;

use headwater_client::{Consistency, Promotion, Seqno, ShardName};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_harness::promotion::promote;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::Role;
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::kit::{NodeExt, connect_sql};
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio_postgres::SimpleQueryMessage;

use crate::client_protocol_2::call;
use crate::stored_data::{self, NODES, assert_shards, file_names, readdress, remove_files};
use crate::support::{cli, closed_address, command, read_json, succeed};

pub(crate) fn expected(dir: &Path, key: &str) -> Value {
    read_json(dir.join("expected.json"))[key].take()
}

/// Makes the node the RW. No peer runs, so it cannot resynchronize. The returned socket reserves the peers' address.
pub(super) async fn start_alone(node: &mut Node, format: u32) -> TcpSocket {
    let (reserved, closed) = closed_address();
    readdress(node, |member| if member == node.name() { node.address().into() } else { closed.clone() });
    let stored = fs::read_to_string(node.data_dir().join("node")).unwrap();
    node.start().await;
    let status = node.status().await;
    // From format 4 on, the previous RW notices that its directory is a copy, and waits for its members.
    let role = if node.name() == "ro1" && format < 4 { Role::Rw } else { Role::Ro };
    assert_eq!((status.role, format!("{}\nlog format {format}\n", status.node)), (role, stored));
    if role == Role::Ro {
        promote(&node.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    }
    // That fixture's commit mode overrides the settings, and waits for an RO.
    if format >= 4 {
        succeed(&mut cli(&node.data_dir().join(".."), node.address(), "commit-mode local"));
    }
    reserved
}

/// Starts the voters, which come first, and any other nodes.
pub(super) async fn start_cluster(dir: &Path, nodes: &mut [Node]) {
    for node in &*nodes {
        readdress(node, |member| nodes.iter().find(|node| node.name() == member).unwrap().address().into());
    }
    let peers = Vec::from_iter(nodes.iter().take(NODES.len()).map(Node::address)).join(",");
    for node in nodes {
        node.set("peers", &peers);
        node.set("commit", "flushed 1").set("archive", dir.join("archive").display());
        node.set("archive-every", "100ms").start().await;
    }
}

/// After a write, the archive has log objects from both versions.
pub(crate) async fn assert_archive_continues(dir: &Path, rw: &Node) {
    rw.until("the write is archived", |status| status.positions.archived >= status.positions.visible).await;
    succeed(&mut command(dir, "headwater archive verify archive"));
}

/// Verifies the archive, and restores it with and without its checkpoints. Returns the new directories' names.
pub(crate) fn restore(dir: &Path, flags: &str) -> [&'static str; 2] {
    let archive = dir.join("archive");
    succeed(&mut command(dir, "headwater archive verify archive"));
    succeed(&mut command(dir, &format!("headwater restore archive --to from-checkpoint {flags}")));
    for epoch in file_names(&archive) {
        remove_files(&archive.join(epoch), |file| file.ends_with(".checkpoint"));
    }
    succeed(&mut command(dir, &format!("headwater restore archive --to from-log {flags}")));
    ["from-checkpoint", "from-log"]
}

pub(super) async fn import(dir: &Path) -> Node {
    let mut node = stored_data::node(dir, "imported");
    node.set_flags(&[PG_LISTEN]);
    node.start().await;
    succeed(&mut cli(dir, node.address(), "import export"));
    node
}

/// The query's rows, as `psql -At` prints them.
async fn rows(node: &Node, database: &str, query: &str) -> String {
    let url = format!("postgresql://postgres@{}/{database}", node.pg_address().await);
    let client = connect_sql(&url.parse().unwrap()).await.unwrap();
    let mut text = String::new();
    for message in client.simple_query(query).await.unwrap() {
        if let SimpleQueryMessage::Row(row) = message {
            text += &Vec::from_iter((0..row.len()).map(|column| row.get(column).unwrap())).join("|");
            text.push('\n');
        }
    }
    text
}

/// Checks the entries of the `listed` shards and the SQL tables. The stored export covers the other shards.
pub(super) async fn assert_contents(dir: &Path, node: &Node, listed: fn(&str) -> bool) {
    assert_shards(dir, node, listed).await;
    for case in expected(dir, "sql").as_array().unwrap() {
        let [database, query, expected] =
            ["database", "query", "rows"].map(|key| case[key].as_str().unwrap());
        assert_eq!(rows(node, database, query).await, expected, "{query} on {}", node.name());
    }
    let export = tempfile::tempdir().unwrap();
    succeed(&mut cli(export.path(), node.address(), "export export"));
    succeed(Command::new("diff").arg("-r").args([dir, export.path()].map(|dir| dir.join("export"))));
}

pub(super) fn assert_tombstones(dir: &Path, node: &Node) {
    let prefix = String::new();
    let after = String::new();
    let consistency = Consistency::Strong;
    let list = Request::List { prefix, after, limit: 10_000, with_deleted: true, consistency };
    let Response::List { shards, more: false, .. } = call(node, 60_000, list) else {
        panic!("not a complete listing")
    };
    let deleted = shards.iter().filter(|shard| shard.deleted).map(|shard| shard.name.as_str());
    let found = Vec::from_iter(deleted.filter(|name| !name.starts_with("@pg/")));
    assert_eq!(json!(found), expected(dir, "deleted"), "{}", node.name());
}

/// The producer `billing` has appended three entries to `orders`. Repeats the last, and appends a fourth.
pub(super) async fn assert_producer_continues(dir: &Path, node: &Node) {
    let last = expected(dir, "shards")["orders"][2]["data"].as_str().unwrap().to_owned();
    let client = node.client(PATIENCE).await;
    let [producer, shard] = ["billing", "orders"].map(|name| ShardName::new(name).unwrap());
    for (sequence, data, seqno, repeated) in [(3, last, 2, true), (4, "next".into(), 3, false)] {
        let appended = client.append_once(&producer, sequence, &shard, data.into()).await.unwrap();
        assert_eq!((appended.seqno, appended.repeated), (Seqno::new(seqno).unwrap(), repeated));
    }
}
