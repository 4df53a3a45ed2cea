//! Data directories, an archive and an export that release 42e1fe9 wrote.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_client::{Consistency, Entry, Promotion, Seqno, ShardName};
use headwater_harness::cluster::{Cluster, Node, PATIENCE};
use headwater_harness::promotion::promote;
use headwater_protocol::status::Role;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::support::{cli, closed_address, command, fixture, read_json, succeed, unpack_format_1};

pub(crate) const NODES: [&str; 3] = ["rw", "ro1", "ro2"];

/// A node on the data directory `dir/name`. It has no archive to recover from.
pub(crate) fn node(dir: &Path, name: &str) -> Node {
    let settings = &read_json(dir.join("expected.json"))["settings"];
    let mut node = Node::rw(dir, name);
    node.unset("commit");
    for flag in ["segment-bytes", "ring-bytes", "entry-bytes-max", "checkpoint-bytes"] {
        node.set(flag, settings[flag.replace('-', "_")].as_str().unwrap());
    }
    node.run(if name.starts_with("ro") { "ro-node" } else { "rw-node" });
    node
}

/// Replaces the addresses in the stored member list, as the recorded ports may belong to other processes here.
pub(crate) fn readdress(node: &Node, address_of: impl Fn(&str) -> String) {
    let replace = |text: &str| {
        let mut members: Value = serde_json::from_str(text).unwrap();
        for member in members["nodes"].as_array_mut().unwrap() {
            member["address"] = address_of(member["name"].as_str().unwrap()).into();
        }
        members.to_string()
    };
    let file = node.data_dir().join("members");
    if file.exists() {
        fs::write(&file, replace(&fs::read_to_string(&file).unwrap())).unwrap();
        return;
    }
    // Log format 4. This does not use the product's encoder, so that the files keep the release's layout.
    for file in ["state-a", "state-b"].map(|name| node.data_dir().join(name)) {
        let stored = fs::read_to_string(&file).unwrap();
        let (_checksum, json) = stored.lines().next().unwrap().split_once(' ').unwrap();
        let mut state: Value = serde_json::from_str(json).unwrap();
        state["members"] = replace(state["members"].as_str().unwrap()).into();
        let mut bytes = format!("{:016x} {state}\n", xxh3_64(state.to_string().as_bytes())).into_bytes();
        bytes.resize(stored.len(), 0);
        fs::write(file, bytes).unwrap();
    }
}

pub(crate) fn file_names(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
}

pub(crate) fn remove_files(dir: &Path, matches: impl Fn(&str) -> bool) {
    for name in file_names(dir).iter().filter(|name| matches(name)) {
        fs::remove_file(dir.join(name)).unwrap();
    }
}

fn entry(json: &Value) -> Entry {
    let data = match json["data"].as_str() {
        Some(text) => text.into(),
        None => BASE64_STANDARD.decode(json["data_base64"].as_str().unwrap()).unwrap(),
    };
    Entry { seqno: Seqno::new(json["seqno"].as_u64().unwrap()).unwrap(), data: data.into() }
}

/// Checks that the node serves exactly the entries in `expected.json` and has quarantined no file.
pub(crate) async fn assert_complete(dir: &Path, node: &Node) {
    assert_shards(dir, node, |_| true).await;
}

/// Like [`assert_complete`], for a fixture whose `expected.json` has only the `listed` shards.
pub(crate) async fn assert_shards(dir: &Path, node: &Node, listed: fn(&str) -> bool) {
    let shards = read_json(dir.join("expected.json"))["shards"].take();
    let expected: BTreeMap<String, Vec<Value>> = serde_json::from_value(shards).unwrap();
    let client = node.client(PATIENCE).await;
    let mut names = client.shards("", "", 10_000, Consistency::Strong).await.unwrap().names;
    names.retain(|name| listed(name.as_str()));
    assert!(names.iter().map(ShardName::as_str).eq(expected.keys()), "{names:?}");
    for (shard, expected) in names.iter().zip(expected.values()) {
        let found = client.scan(shard, Seqno::ZERO, 1000, Consistency::Strong).await.unwrap().entries;
        assert_eq!(found.len(), expected.len(), "{shard} on {}", node.name());
        for (found, expected) in found.iter().zip(expected) {
            assert_eq!(*found, entry(expected), "{shard} on {}", node.name());
        }
    }
    let files = file_names(&node.data_dir());
    assert!(!files.iter().any(|name| name.contains("damaged") || name.contains("diverged")), "{files:?}");
}

/// Opens one data directory, less the `removed` files. No peer runs, so the node cannot resynchronize.
async fn open_alone(name: &str, role: Role, removed: fn(&str) -> bool) {
    let dir = unpack_format_1();
    let (_reserved, closed) = closed_address();
    let mut node = node(dir.path(), name);
    let data = node.data_dir();
    remove_files(&data, removed);
    readdress(&node, |member| if member == name { node.address().into() } else { closed.clone() });
    let id = fs::read_to_string(data.join("node")).unwrap();
    let [members, pledge, commit] = ["members", "pledge", "commit"].map(|file| read_json(data.join(file)));
    node.start().await;

    let status = node.status().await;
    assert_eq!((status.role, status.node.to_string().as_str()), (role, id.trim()));
    if role == Role::Ro {
        assert_eq!(status.members, serde_json::from_value(members).unwrap());
        assert_eq!(json!([status.pledged, status.commit]), json!([pledge["epoch"], commit]));
        // An RO applies the tail of its log only when an RW confirms it, or when it is promoted.
        promote(&node.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    }
    assert_complete(dir.path(), &node).await;
}

#[tokio::test]
async fn each_data_directory_opens_alone() {
    open_alone("rw", Role::Ro, |_| false).await;
    open_alone("ro1", Role::Rw, |_| false).await;
    open_alone("ro2", Role::Ro, |_| false).await;
    open_alone("ro3", Role::Ro, |_| false).await;
}

/// The fixture holds its entries in both, so either could hide a failure to read the other.
#[tokio::test]
async fn wal_and_checkpoint_each_suffice() {
    open_alone("ro1", Role::Rw, |file| file.ends_with(".checkpoint")).await;
    open_alone("ro1", Role::Rw, |file| file < "00000000000000655360.wal").await;
}

#[tokio::test]
async fn the_cluster_resumes_and_accepts_writes() {
    let dir = unpack_format_1();
    let mut nodes = NODES.map(|name| node(dir.path(), name));
    for node in &nodes {
        readdress(node, |member| nodes.iter().find(|node| node.name() == member).unwrap().address().into());
    }
    for node in &mut nodes {
        node.set("commit", "flushed 1").set("archive", dir.path().join("archive").display());
        node.set("archive-every", "100ms").start().await;
    }
    for node in &nodes {
        assert_complete(dir.path(), node).await;
    }
    let rw = &nodes[1];
    succeed(&mut cli(dir.path(), rw.address(), "cas orders --expected 259 next --commit flushed~2"));
    rw.until("the write is archived", |status| status.positions.archived >= status.positions.visible).await;
    // The archive now has log objects from both versions.
    succeed(&mut command(dir.path(), "headwater archive verify archive"));
}

#[tokio::test]
async fn the_archive_restores_after_pruning_and_without_its_history() {
    let dir = unpack_format_1();
    let (dir, archive) = (dir.path(), dir.path().join("archive"));
    for epoch in file_names(&archive) {
        remove_files(&archive.join(epoch), |file| file == "history.json");
    }
    succeed(&mut command(dir, "headwater archive prune archive --keep 0s"));
    succeed(&mut command(dir, "headwater restore archive --to restored"));
    let mut node = node(dir, "restored");
    node.start().await;
    assert_complete(dir, &node).await;
}

#[tokio::test]
async fn the_archive_restores_with_and_without_its_checkpoint() {
    let dir = unpack_format_1();
    let (dir, archive) = (dir.path(), dir.path().join("archive"));
    for name in ["from-checkpoint", "from-log"] {
        succeed(&mut command(dir, &format!("headwater restore archive --to {name}")));
        let mut node = node(dir, name);
        node.start().await;
        assert_complete(dir, &node).await;
        for epoch in file_names(&archive) {
            remove_files(&archive.join(epoch), |file| file.ends_with(".checkpoint"));
        }
    }
}

/// Commit 6f236c8 wrote the fixture.
#[tokio::test]
async fn an_export_of_format_2_imports_and_exports_unchanged() {
    let cluster = Cluster::start(&[], &[]).await;
    let (dir, rw) = (cluster.dir.path(), cluster.rw.address());
    succeed(cli(dir, rw, "import").arg(fixture("export-2")));
    succeed(&mut cli(dir, rw, "export export"));
    succeed(Command::new("diff").arg("-r").args([fixture("export-2"), dir.join("export")]));
}

#[tokio::test]
async fn an_export_imports_and_exports_unchanged() {
    let cluster = Cluster::start(&[], &[]).await;
    let (dir, rw) = (cluster.dir.path(), cluster.rw.address());
    succeed(cli(dir, rw, "import").arg(fixture("export")));
    assert_eq!(
        succeed(&mut command(dir, &format!("headwater --nodes {rw} --deadline 60s head binary --raw"))),
        b"\0\xff\n"
    );
    succeed(&mut cli(dir, rw, "export export"));
    for shard in file_names(&fixture("export")) {
        succeed(
            Command::new("diff")
                .arg("-r")
                .args([fixture("export").join(&shard), dir.join("export").join(&shard)]),
        );
    }
}
