//! Log formats 3 and 4: how a cluster gets them, and that entries keep their LSN and time wherever they are stored.

use std::fs;
use std::os::unix::fs::FileExt;

use headwater_client::{ClientError, Commit, Consistency, EntryMeta, Lsn, Promotion, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::{NodeExt, cli, shard};
use headwater_tests::promotion::promote;
use serde_json::{Value, json};

const PIN: &str = "log-format-max";
const FIRST_SEGMENT: &str = "00000000000000000000.wal";

fn upgrade(node: &Node) -> (i32, Value) {
    let output = node.cli("upgrade-format --json").run_blocking();
    (output.code, output.json())
}

async fn metas(node: &Node) -> Vec<Option<EntryMeta>> {
    let connection = node.open(PATIENCE).await.unwrap();
    connection
        .scan_with_meta(&shard("s"), Seqno::ZERO, 10_000, Consistency::Strong, PATIENCE)
        .await
        .unwrap()
        .metas
}

/// Commits two entries.
async fn write(rw: &Node) -> Result<Lsn, ClientError> {
    let commit = Commit::new().append(&shard("s"), vec![0; 4000]).append(&shard("s"), "");
    Ok(rw.open(PATIENCE).await?.commit(&commit, PATIENCE).await?.lsn())
}

fn bars_older_releases(node: &Node) -> bool {
    fs::read_to_string(node.data_dir().join("node")).unwrap().ends_with("\nlog format 4\n")
}

#[tokio::test]
async fn a_new_cluster_starts_in_format_4_without_waiting_for_an_ro() {
    let cluster = Cluster::start(&[("commit", "flushed 1")], &[]).await;
    let report = cluster.rw.report().await;
    assert_eq!((report.log_format, report.positions.visible), (Some(4), report.positions.appended));
    assert!(bars_older_releases(&cluster.rw));
}

#[tokio::test]
async fn a_bootstrap_that_lost_its_format_record_is_completed() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let end = cluster.rw.status().await.positions.appended.unwrap().get();
    cluster.rw.kill();
    let segment = fs::File::options().write(true).open(cluster.rw.data_dir().join(FIRST_SEGMENT)).unwrap();
    segment.write_all_at(&[0; 64], 4096 + end - 64).unwrap();
    // The record's flush would have created this file.
    fs::remove_file(cluster.rw.data_dir().join("log.flushed")).unwrap();
    cluster.rw.start().await;
    let lsn = write(&cluster.rw).await.unwrap();
    assert_eq!(metas(&cluster.rw).await[0].map(|meta| meta.lsn), Some(lsn));
}

#[tokio::test]
async fn the_setting_pins_the_format_and_only_the_command_raises_it() {
    let mut cluster = Cluster::start(&[(PIN, "1")], &[]).await;
    let error = write(&cluster.rw).await.unwrap_err();
    assert!(error.is_upgrade_needed() && error.to_string().contains("log_format_max = 1"), "{error}");
    let (code, refusal) = upgrade(&cluster.rw);
    assert!(code == 1 && refusal.to_string().contains("log_format_max = 1"), "{code} {refusal}");

    for (max, formats) in [("3", [1, 3]), ("4", [3, 4])] {
        cluster.rw.set(PIN, max);
        cluster.crash_rw().await;
        assert!(!bars_older_releases(&cluster.rw));
        for previous in formats {
            assert_eq!(
                upgrade(&cluster.rw),
                (0, json!({ "previous_format": previous, "format": formats[1] }))
            );
        }
    }
    cluster.rw.set(PIN, "1");
    cluster.crash_rw().await;
    cluster.rw.logged("already exceeds log_format_max").await;
    write(&cluster.rw).await.unwrap();
    assert!(metas(&cluster.rw).await[0].is_some());
}

#[tokio::test]
async fn the_upgrade_waits_for_the_commit_quorum() {
    let mut cluster = Cluster::start(&[(PIN, "2"), ("commit", "flushed 1")], &["tcp"]).await;
    cluster.rw.unset(PIN);
    cluster.crash_rw().await;
    cluster.ros[0].kill();
    let client = cluster.rw.client(PATIENCE).await;
    let before = cluster.rw.status().await.positions.appended;
    let (upgrade, ()) = tokio::join!(client.upgrade_format(), async {
        cluster.rw.until("the record is flushed", |status| status.positions.flushed > before).await;
        assert_eq!(cluster.rw.report().await.log_format, Some(1));
        cluster.ros[0].start().await;
    });
    assert_eq!(upgrade.unwrap().format, 4);
    assert!(bars_older_releases(&cluster.ros[0]));
}

#[tokio::test]
async fn w11_metadata_survives_restarts_rebuilds_failovers_and_restores() {
    let archive = tempfile::tempdir().unwrap();
    let archive = archive.path().to_str().unwrap();
    let flags = [
        (PIN, "2"),
        ("checkpoint-bytes", "64KiB"),
        ("log-keep-bytes", "64MiB"),
        ("archive", archive),
        ("archive-every", "100ms"),
    ];
    let mut cluster = Cluster::start(&flags, &[]).await;
    let before = write(&cluster.rw).await.unwrap();
    cluster.rw.unset(PIN);
    cluster.crash_rw().await;
    assert_eq!(upgrade(&cluster.rw).0, 0);
    let mut lsns = Vec::new();
    let recycle = async || {
        lsns.push(write(&cluster.rw).await.unwrap());
        (!cluster.rw.data_dir().join(FIRST_SEGMENT).exists()).then_some(())
    };
    eventually("checkpoints have replaced the first segment", recycle).await;
    cluster.add_ro("tcp").await;
    cluster.ros[0].logged("rebuilt from a checkpoint").await;
    assert!(bars_older_releases(&cluster.ros[0]));

    let last = write(&cluster.rw).await.unwrap();
    lsns.push(last);
    let expected = metas(&cluster.rw).await;
    let written = lsns.iter().flat_map(|lsn| [Some((*lsn, 0)), Some((*lsn, 1))]);
    let positions = expected.iter().map(|meta| meta.map(|meta| (meta.lsn, meta.step)));
    assert_eq!(Vec::from_iter(positions), Vec::from_iter([None, None].into_iter().chain(written)));
    assert_eq!(metas(&cluster.ros[0]).await, expected);

    cluster.rw.on_an_ros_disk(last).await;
    cluster.ros[0].kill();
    cluster.rw.restart().await;
    assert_eq!(metas(&cluster.rw).await, expected);
    cluster.rw.until_archived(last).await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    assert_eq!(metas(&cluster.ros[0]).await, expected);

    for (lsn, entries, format) in [(before, 2, 2), (lsns[0], 4, 4), (last, expected.len(), 4)] {
        let mut node = Node::rw(cluster.dir.path(), &format!("restored-{lsn}"));
        let (lsn, to) = (lsn.to_string(), node.data_dir());
        cli(&["restore", archive, "--lsn", &lsn, "--to"]).arg(&to).expect_json(0).await;
        assert_eq!(bars_older_releases(&node), format == 4);
        node.start().await;
        assert_eq!(metas(&node).await, expected[..entries]);
        assert_eq!(node.report().await.log_format, Some(format));
    }
}
