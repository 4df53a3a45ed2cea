//! Data directories, an archive and an export that release f1d3f16 wrote.
//!
//! `format-2-f1d3f16.tar.gz` has a cluster (`rw`, `ro1`, `ro2`) that was killed after a switchover to `ro1`, its
//! `archive` and an `export`. They hold atomic commits, tombstones, a producer and SQL tables in two databases.
//! `expected.json` lists the entries outside `@pg/`, the deleted shards, and SQL queries with their rows.

use std::fs;
use std::path::Path;
use std::process::Command;

use headwater_client::{Consistency, Promotion, Seqno, ShardName};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_harness::promotion::promote;
use headwater_protocol::status::Role;
use headwater_protocol::v2::{Request, Response};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_postgres::{NoTls, SimpleQueryMessage};

use crate::client_protocol_2::call;
use crate::stored_data::{self, NODES, assert_shards, file_names, readdress, remove_files};
use crate::support::{cli, closed_address, command, fixture, read_json, succeed};

fn unpack() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    succeed(Command::new("tar").arg("-xzf").arg(fixture("format-2-f1d3f16.tar.gz")).current_dir(&dir));
    dir
}

fn node(dir: &Path, name: &str) -> Node {
    let mut node = stored_data::node(dir, name);
    node.set("pg-listen", "127.0.0.1:0");
    node
}

fn expected(dir: &Path, key: &str) -> Value {
    read_json(dir.join("expected.json"))[key].take()
}

/// The query's rows, as `psql -At` prints them.
async fn rows(node: &Node, database: &str, query: &str) -> String {
    let url = format!("postgresql://postgres@{}/{database}", node.status().await.doors.pg.unwrap());
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    tokio::spawn(connection);
    let mut text = String::new();
    for message in client.simple_query(query).await.unwrap() {
        if let SimpleQueryMessage::Row(row) = message {
            text += &Vec::from_iter((0..row.len()).map(|column| row.get(column).unwrap())).join("|");
            text.push('\n');
        }
    }
    text
}

/// Checks the entries and the SQL tables. The stored export also covers the shards under `@pg/`.
async fn assert_contents(dir: &Path, node: &Node) {
    assert_shards(dir, node, |name| !name.starts_with("@pg/")).await;
    for case in expected(dir, "sql").as_array().unwrap() {
        let [database, query, expected] =
            ["database", "query", "rows"].map(|key| case[key].as_str().unwrap());
        assert_eq!(rows(node, database, query).await, expected, "{query} on {}", node.name());
    }
    let export = tempfile::tempdir().unwrap();
    succeed(&mut cli(export.path(), node.address(), "export export"));
    succeed(Command::new("diff").arg("-r").args([dir, export.path()].map(|dir| dir.join("export"))));
}

fn assert_tombstones(dir: &Path, node: &Node) {
    let (prefix, after, consistency) = (String::new(), String::new(), Consistency::Strong);
    let list = Request::List { prefix, after, limit: 100, with_deleted: true, consistency };
    let Response::List { shards, .. } = call(node, 60_000, list) else { panic!("not a listing") };
    let deleted = shards.iter().filter(|shard| shard.deleted).map(|shard| shard.name.as_str());
    let found = Vec::from_iter(deleted.filter(|name| !name.starts_with("@pg/")));
    assert_eq!(json!(found), expected(dir, "deleted"), "{}", node.name());
}

/// The producer `billing` has appended three entries to `orders`. Repeats the last, and appends a fourth.
async fn assert_producer_continues(node: &Node) {
    let client = node.client(PATIENCE).await;
    let [producer, shard] = ["billing", "orders"].map(|name| ShardName::new(name).unwrap());
    for (sequence, data, seqno, repeated) in [(3, "paid 2", 2, true), (4, "paid 3", 3, false)] {
        let appended = client.append_once(&producer, sequence, &shard, data.into()).await.unwrap();
        assert_eq!((appended.seqno, appended.repeated), (Seqno::new(seqno).unwrap(), repeated));
    }
}

/// No peer runs, so a node cannot resynchronize.
#[tokio::test]
async fn each_data_directory_opens_alone() {
    let dir = unpack();
    let (_reserved, closed) = closed_address();
    for (name, role) in NODES.into_iter().zip([Role::Ro, Role::Rw, Role::Ro]) {
        let mut node = node(dir.path(), name);
        readdress(&node, |member| if member == name { node.address().into() } else { closed.clone() });
        let stored = fs::read_to_string(node.data_dir().join("node")).unwrap();
        node.start().await;
        let status = node.status().await;
        assert_eq!((status.role, format!("{}\nlog format 2\n", status.node)), (role, stored));
        if role == Role::Ro {
            promote(&node.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
        }
        assert_contents(dir.path(), &node).await;
        assert_tombstones(dir.path(), &node);
    }
}

#[tokio::test]
async fn the_cluster_resumes_and_accepts_writes() {
    let dir = unpack();
    let dir = dir.path();
    let mut nodes = NODES.map(|name| node(dir, name));
    for node in &nodes {
        readdress(node, |member| nodes.iter().find(|node| node.name() == member).unwrap().address().into());
    }
    for node in &mut nodes {
        node.set("commit", "flushed 1").set("archive", dir.join("archive").display());
        node.set("archive-every", "100ms").start().await;
    }
    for node in &nodes {
        assert_shards(dir, node, |name| !name.starts_with("@pg/")).await;
    }
    let rw = &nodes[1];
    assert_contents(dir, rw).await;
    assert_tombstones(dir, rw);
    assert_producer_continues(rw).await;
    rw.until("the write is archived", |status| status.positions.archived >= status.positions.visible).await;
    // The archive now has log objects from both versions.
    succeed(&mut command(dir, "headwater archive verify archive"));
}

#[tokio::test]
async fn the_archive_verifies_and_restores_with_and_without_its_checkpoints() {
    let dir = unpack();
    let (dir, archive) = (dir.path(), dir.path().join("archive"));
    succeed(&mut command(dir, "headwater archive verify archive"));
    for name in ["from-checkpoint", "from-log"] {
        succeed(&mut command(dir, &format!("headwater restore archive --to {name}")));
        let mut node = node(dir, name);
        node.start().await;
        assert_contents(dir, &node).await;
        assert_tombstones(dir, &node);
        assert_producer_continues(&node).await;
        for epoch in file_names(&archive) {
            remove_files(&archive.join(epoch), |file| file.ends_with(".checkpoint"));
        }
    }
}

/// An export has no tombstones.
#[tokio::test]
async fn the_export_imports() {
    let dir = unpack();
    let mut node = node(dir.path(), "imported");
    node.start().await;
    succeed(&mut cli(dir.path(), node.address(), "import export"));
    assert_contents(dir.path(), &node).await;
    assert_producer_continues(&node).await;
}
