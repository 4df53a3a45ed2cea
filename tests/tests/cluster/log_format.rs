//! How a cluster gets the current log format, and that entries keep their LSN and time wherever they are stored.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use headwater_client::{
    Bytes, ClientError, Commit, Consistency, EntryMeta, FeedError, FeedStart, Lsn, Options, Promotion, Seqno,
    ShardName,
};
use headwater_protocol::Error;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect, eventually, program};
use headwater_tests::kit::{ClusterExt, NodeExt, cli, shard};
use headwater_tests::old_log::write_old_log;
use headwater_tests::promotion::promote;

const FIRST_SEGMENT: &str = "00000000000000000000.wal";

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

fn old_entries() -> [(ShardName, Bytes); 2] {
    [(shard("s"), "old".into()), (shard("s"), "".into())]
}

fn bars_older_releases(node: &Node) -> bool {
    fs::read_to_string(node.data_dir().join("node")).unwrap().ends_with("\nlog format 4\n")
}

#[tokio::test]
async fn a_new_cluster_starts_in_format_4_without_waiting_for_an_ro() {
    let cluster = Cluster::start(&[("commit", "flushed 1")], &[]).await;
    let report = cluster.rw.status().await;
    assert_eq!((report.log_format, report.positions.visible), (4, report.positions.appended));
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
async fn w11_the_first_write_to_an_old_log_follows_the_format_record() {
    for format in [1, 3] {
        let cluster = Cluster::start_from_old_log(&[], &["tcp"], format, old_entries()).await;
        let lsn = write(&cluster.rw).await.unwrap();
        for node in cluster.nodes() {
            let metas = metas(node).await;
            assert_eq!([metas[0].is_some(), metas[1].is_some()], [format == 3; 2]);
            assert_eq!(metas[2].map(|meta| meta.lsn), Some(lsn));
            assert_eq!(node.status().await.log_format, 4);
        }
    }
}

#[tokio::test]
async fn the_removed_setting_and_command_name_the_changelog() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("node.toml");
    fs::write(&config, "log_format_max = 3").unwrap();
    let node = |name: &str, value: &str| {
        let mut command = std::process::Command::new(program("rw-node"));
        command.current_dir(dir.path()).arg("--check-config");
        if name.starts_with("--") {
            command.args([name, value])
        } else {
            command.env(name, value)
        };
        command
    };
    let mut upgrade = std::process::Command::new(program("headwater"));
    upgrade.arg("upgrade-format");
    let config = node("--config", config.to_str().unwrap());
    for mut command in [node("--log-format-max", "3"), node("HEADWATER_LOG_FORMAT_MAX", "3"), config, upgrade]
    {
        let output = command.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("CHANGELOG.md"), "{command:?}: {error}");
    }
}

#[tokio::test]
async fn the_format_record_waits_for_the_commit_quorum_and_feeds_wait_for_it() {
    let mut cluster = Cluster::stopped(&["tcp"]);
    write_old_log(&cluster.rw.data_dir(), 1, old_entries());
    cluster.rw.set("commit", "flushed 1").start().await;
    let status =
        cluster.rw.until("the record is flushed", |rw| rw.positions.flushed == rw.positions.appended).await;
    assert_eq!(status.log_format, 1);
    let hasty = connect(Options { deadline: Duration::from_millis(500), ..cluster.rw.options() }).await;
    let error = hasty.feed("", FeedStart::Beginning, Consistency::Eventual).next().await.unwrap_err();
    assert!(matches!(error, FeedError::Client(ClientError::Refused(Error::ReplicaBehind { .. }))), "{error}");

    // The record is an uncommitted tail. The next epoch keeps it.
    cluster.rw.kill();
    cluster.start_all().await;
    let lsn = write(&cluster.rw).await.unwrap();
    for node in cluster.nodes() {
        assert_eq!(
            Vec::from_iter(metas(node).await.iter().map(|meta| meta.map(|meta| meta.lsn))),
            [None, None, Some(lsn), Some(lsn)]
        );
        assert_eq!(node.status().await.log_format, 4);
    }
}

#[tokio::test]
async fn w11_metadata_survives_restarts_rebuilds_failovers_and_restores() {
    let archive = tempfile::tempdir().unwrap();
    let archive = archive.path().to_str().unwrap();
    let flags = [
        ("checkpoint-bytes", "64KiB"),
        ("log-keep-bytes", "64MiB"),
        ("archive", archive),
        ("archive-every", "100ms"),
    ];
    let mut cluster = Cluster::stopped(&[]);
    write_old_log(&cluster.rw.data_dir(), 1, old_entries());
    let before = headwater_wal::check_log(&cluster.rw.data_dir(), |_, _, _, _| {}).unwrap().end;
    cluster.rw.set_flags(&flags).start().await;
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

    for (lsn, entries) in [(before, 2), (lsns[0], 4), (last, expected.len())] {
        let mut node = Node::rw(cluster.dir.path(), &format!("restored-{lsn}"));
        let (lsn, to) = (lsn.to_string(), node.data_dir());
        cli(&["restore", archive, "--lsn", &lsn, "--to"]).arg(&to).expect_json(0).await;
        node.start().await;
        assert_eq!(metas(&node).await, expected[..entries]);
        assert_eq!(node.status().await.log_format, 4);
    }
}
