//! `headwater erase`, rules X1 to X5 of `docs/internals/rules.md`.

use std::fs;
use std::path::PathBuf;

use headwater_client::Consistency::Strong;
use headwater_client::{FeedError, FeedStart, Promotion};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::{ClusterExt, NodeExt, shard as name};
use headwater_tests::promotion::promote;
use headwater_wal::layers::LayerName;

use crate::fixtures::erase::{copies, write_and_remove};
use crate::fixtures::feed::next;
use crate::fixtures::history::{assert_serves, fill};

const EVICTS: (&str, &str) = ("evict-above", "300KiB");

#[tokio::test(flavor = "multi_thread")]
async fn x1_every_node_erases_and_the_command_names_the_remaining_copies() {
    let mut cluster = Cluster::start_of_equals(&[EVICTS, ("segment-bytes", "16MiB")], &["tcp", "tcp"]).await;
    cluster.rw.cli("erase --wait").expect_json(5).await;
    let before = write_and_remove(&cluster).await;
    cluster.all_persisted().await;
    cluster.ros[1].kill();
    let quarantine = cluster.ros[0].data_dir().join("diverged-1");
    fs::create_dir(&quarantine).unwrap();
    assert!(!copies(&cluster.rw.data_dir().join("history")).is_empty());

    let report = cluster.rw.cli("erase").expect_json(1).await;
    assert_eq!(report["erased"], serde_json::json!([cluster.rw.address()]));
    for (node, why) in cluster.ros.iter().zip(["diverged-1", "absent"]) {
        let copy = report["copies"].as_array().unwrap().iter().find(|copy| copy["node"] == node.address());
        assert!(copy.unwrap()["why"].as_str().unwrap().contains(why), "{report}");
    }
    let feed =
        next(&mut cluster.unrecorded_client().await.feed("x/", FeedStart::AfterLsn(before), Strong)).await;
    assert!(matches!(feed, Err(FeedError::Gap(_))), "{feed:?}");

    fs::remove_dir(quarantine).unwrap();
    cluster.rw.restart().await;
    cluster.ros[1].start().await;
    cluster.all_attached().await;
    assert_eq!(cluster.rw.cli("erase --wait").expect_json(0).await["lsn"], report["lsn"]);
    assert_eq!(cluster.rw.history_status().await.written_bytes, 0);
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
    let client = cluster.unrecorded_client().await;
    client.erase().await.unwrap();
    fill(&cluster, 200..250).await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    cluster.rw.pause();
    ro.until("it has erased", |report| report.erasure.as_ref().is_some_and(|it| !it.log_pending)).await;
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
    cluster.unrecorded_client().await.erase().await.unwrap();
    cluster
        .rw
        .until("it has erased", |report| {
            report.erasure.as_ref().is_some_and(|it| !it.log_pending && it.history_files == 0)
        })
        .await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    let next = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    cluster.rw.start().await;
    cluster.settled(next.epoch).await;
    cluster.rw.cli("erase --wait").expect_json(5).await;
    let report = cluster.rw.cli("erase").expect_json(1).await;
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
    cluster.rw.until("a file is archived", |_| copies(archive.path()).iter().any(is_layer)).await;
    if switches_over {
        cluster.unrecorded_client().await.promote(&Promotion::default()).await.unwrap();
    }
    assert_eq!(cluster.rw.cli("erase").expect_json(0).await["archive"], true);
    if !switches_over {
        // As if it came from a replay, a file with erased entries gets a horizon past the last checkpoint.
        let file = copies(archive.path()).into_iter().find(is_layer).unwrap();
        let mut layer = LayerName::parse(file.file_name().unwrap().to_str().unwrap()).unwrap();
        layer.horizon = cluster.unrecorded_client().await.append(&name("later"), "x".into()).await.unwrap().1;
        cluster.rw.kill();
        fs::hard_link(&file, file.with_file_name(layer.to_string())).unwrap();
        cluster.rw.start().await;
        cluster.all_attached().await;
        cluster.rw.cli("erase --wait").expect_json(0).await;
    }
    cluster.rw.cli(&["archive", "prune", place, "--keep", "0s"]).expect_json(0).await;
    cluster.rw.cli(&["archive", "verify", place]).expect_json(0).await;
    let mut restored = Node::rw(cluster.dir.path(), "restored");
    cluster.rw.cli(&["restore", place, "--to", restored.data_dir().to_str().unwrap()]).expect_json(0).await;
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
