//! `headwater erase`, rules X1 to X4 of `docs/internals/rules.md`.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use headwater_client::Consistency::Strong;
use headwater_client::{Commit, FeedError, FeedStart, Lsn, Promotion};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, program};
use headwater_tests::promotion::promote;
use headwater_wal::layers::LayerName;
use serde_json::Value;

use crate::cold::{assert_serves, data, fill, history};
use crate::commits::support::{client, committed, name, seqno};
use crate::feed::next;

const EVICTS: (&str, &str) = ("evict-above", "300KiB");
const ROUNDS: u64 = 10;
/// Files are searched at multiples of this offset, for as many consecutive parts of each entry.
const STRIDE: usize = 64;

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// In order.
pub(crate) fn segments(node: &Node) -> Vec<PathBuf> {
    let mut files = files(&node.data_dir());
    files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
    files.sort();
    files
}

/// The files with a part of an entry that [`write_and_remove`] has removed.
pub(crate) fn copies(dir: &Path) -> Vec<PathBuf> {
    let secrets = Vec::from_iter((0..2 * ROUNDS).map(|number| data("secret", number)));
    let parts =
        HashSet::<&[u8]>::from_iter(secrets.iter().flat_map(|secret| secret[10..].windows(16).take(STRIDE)));
    let has_part = |bytes: Vec<u8>| bytes.windows(16).step_by(STRIDE).any(|at| parts.contains(at));
    files(dir).into_iter().filter(|file| fs::read(file).is_ok_and(has_part)).collect()
}

/// Mixes a few entries into a [`fill`] of 200, and removes them. Returns an LSN before that.
pub(crate) async fn write_and_remove(cluster: &Cluster) -> Lsn {
    let (client, [deleted, truncated]) = (client(cluster).await, ["x/deleted", "x/truncated"].map(name));
    fill(cluster, 0..100).await;
    let before = cluster.rw.status().await.positions.visible.unwrap();
    for round in 0..ROUNDS {
        fill(cluster, 100 + 10 * round..110 + 10 * round).await;
        let commit = Commit::new().append(&deleted, data("secret", round));
        committed(&client, commit.append(&truncated, data("secret", ROUNDS + round))).await;
    }
    cluster.rw.until_report("it evicts", |report| report.history.as_ref().unwrap().entries > 460).await;
    committed(
        &client,
        Commit::new().delete(&deleted).append(&truncated, "x").truncate(&truncated, seqno(ROUNDS)),
    )
    .await;
    before
}

pub(crate) async fn headwater(node: &Node, args: &[&str], code: i32) -> Value {
    let mut command = Command::new("timeout");
    command.arg((2 * PATIENCE).as_secs().to_string()).arg(program("headwater"));
    command.args(["--json", "--deadline", "60s", "--nodes", node.address()]).args(args);
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    assert_eq!(output.status.code(), Some(code), "{args:?}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn x1_every_node_erases_and_the_command_names_the_remaining_copies() {
    let mut cluster = Cluster::start_of_equals(&[EVICTS, ("segment-bytes", "16MiB")], &["tcp", "tcp"]).await;
    headwater(&cluster.rw, &["erase", "--wait"], 5).await;
    let before = write_and_remove(&cluster).await;
    cluster.all_persisted().await;
    cluster.ros[1].kill();
    let quarantine = cluster.ros[0].data_dir().join("diverged-1");
    fs::create_dir(&quarantine).unwrap();
    assert!(!copies(&cluster.rw.data_dir().join("history")).is_empty());

    let report = headwater(&cluster.rw, &["erase"], 1).await;
    assert_eq!(report["erased"], serde_json::json!([cluster.rw.address()]));
    for (node, why) in cluster.ros.iter().zip(["diverged-1", "absent"]) {
        let copy = report["copies"].as_array().unwrap().iter().find(|copy| copy["node"] == node.address());
        assert!(copy.unwrap()["why"].as_str().unwrap().contains(why), "{report}");
    }
    let feed = next(&mut client(&cluster).await.feed("x/", FeedStart::AfterLsn(before), Strong)).await;
    assert!(matches!(feed, Err(FeedError::Gap(_))), "{feed:?}");

    fs::remove_dir(quarantine).unwrap();
    cluster.rw.kill();
    cluster.rw.start().await;
    cluster.ros[1].start().await;
    cluster.all_attached().await;
    assert_eq!(headwater(&cluster.rw, &["erase", "--wait"], 0).await["lsn"], report["lsn"]);
    assert_eq!(history(&cluster.rw).await.written_bytes, 0);
    for node in cluster.nodes() {
        assert_eq!(copies(&node.data_dir()), [] as [PathBuf; 0]);
        assert_serves(node, 0..200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn x3_an_ro_erases_although_the_log_has_stopped_growing() {
    let cluster = Cluster::start(&[EVICTS], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.start().await;
    write_and_remove(&cluster).await;
    let client = client(&cluster).await;
    client.erase().await.unwrap();
    fill(&cluster, 200..250).await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    cluster.rw.pause();
    ro.until_report("it has erased", |report| report.erasure.as_ref().is_some_and(|it| !it.log_pending))
        .await;
    assert_eq!(copies(&ro.data_dir()), [] as [PathBuf; 0]);
    ro.kill();
    cluster.rw.resume();
    ro.start().await;
    ro.attached().await;
    assert_serves(&ro, 0..250).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn x1_an_erasure_that_a_failover_has_lost_does_not_count() {
    let mut cluster = Cluster::start_of_equals(&[EVICTS], &["tcp"]).await;
    write_and_remove(&cluster).await;
    cluster.all_persisted().await;
    cluster.ros[0].kill();
    client(&cluster).await.erase().await.unwrap();
    cluster
        .rw
        .until_report("it has erased", |report| {
            report.erasure.as_ref().is_some_and(|it| !it.log_pending && it.history_files == 0)
        })
        .await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    let next = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    cluster.rw.start().await;
    cluster.settled(next.epoch).await;
    headwater(&cluster.rw, &["erase", "--wait"], 5).await;
    let report = headwater(&cluster.rw, &["erase"], 1).await;
    assert!(report["copies"][0]["why"].as_str().unwrap().contains("diverged-"), "{report}");
    for node in cluster.nodes() {
        assert_eq!(copies(&node.data_dir()), [] as [PathBuf; 0]);
        assert_serves(node, 0..200).await;
    }
}

/// The RO has no history files of its own when it takes over.
async fn erase_from_archive(offload_above: &str, switches_over: bool) {
    let archive = tempfile::tempdir().unwrap();
    let place = archive.path().to_str().unwrap();
    let mut cluster = Cluster::start_of_equals(
        &[EVICTS, ("archive", place), ("archive-every", "50ms"), ("offload-above", offload_above)],
        &["tcp"],
    )
    .await;
    if switches_over {
        cluster.ros[0].kill();
        cluster.ros[0].unset(EVICTS.0).start().await;
    }
    write_and_remove(&cluster).await;
    let is_layer = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "parquet");
    cluster.rw.until_report("a file is archived", |_| copies(archive.path()).iter().any(is_layer)).await;
    if switches_over {
        client(&cluster).await.promote(&Promotion::default()).await.unwrap();
    }
    assert_eq!(headwater(&cluster.rw, &["erase"], 0).await["archive"], true);
    if !switches_over {
        // As if it came from a replay, a file with erased entries gets a horizon past the last checkpoint.
        let file = copies(archive.path()).into_iter().find(is_layer).unwrap();
        let mut layer = LayerName::parse(file.file_name().unwrap().to_str().unwrap()).unwrap();
        layer.horizon = client(&cluster).await.append(&name("later"), "x".into()).await.unwrap().1;
        cluster.rw.kill();
        fs::hard_link(&file, file.with_file_name(layer.to_string())).unwrap();
        cluster.rw.start().await;
        cluster.all_attached().await;
        headwater(&cluster.rw, &["erase", "--wait"], 0).await;
    }
    headwater(&cluster.rw, &["archive", "prune", place, "--keep", "0s"], 0).await;
    headwater(&cluster.rw, &["archive", "verify", place], 0).await;
    let mut restored = Node::rw(cluster.dir.path(), "restored");
    headwater(&cluster.rw, &["restore", place, "--to", restored.data_dir().to_str().unwrap()], 0).await;
    restored.start().await;
    assert_eq!(copies(archive.path()), [] as [PathBuf; 0]);
    for node in cluster.nodes().chain([&restored]) {
        assert_eq!(copies(&node.data_dir()), [] as [PathBuf; 0]);
        assert_serves(node, 0..200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn x4_a_prune_deletes_the_files_of_an_earlier_rw() {
    erase_from_archive("off", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn x4_offloaded_files_are_erased() {
    erase_from_archive("0", false).await;
}
