//! The commit mode belongs to the cluster (F21).

use std::process::Command;
use std::time::Duration;

use headwater_protocol::CommitMode;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, NodeExt, shard};

use super::{FIRST, during, fail, next_rw, start};
use crate::fixtures::failover::append;

#[tokio::test(flavor = "multi_thread")]
async fn f21_one_nodes_missing_or_weaker_setting_does_not_weaken_the_mode() {
    let mut cluster = Cluster::start(&[("commit", "flushed 1")], &["tcp", "tcp"]).await;
    cluster.ros[1].shut_down().await;
    cluster.ros[1].set("commit", "local").start().await;
    cluster.all_attached().await;
    cluster.until_all_count().await;
    for ro in 0..2 {
        cluster.rw.cli(&format!("switchover --to ro{ro}")).expect_json(0).await;
        assert_eq!(cluster.rw.cli("commit-mode").expect_json(0).await["commit"], "flushed 1");
        cluster.ros[ro].shut_down().await;
        cluster.ros[ro].start().await;
        assert_eq!(next_rw(cluster.nodes()).await.status().await.commit, Some(CommitMode::Flushed(1)));
    }
    cluster.ros[1].logged("overrides the setting").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_a_promotion_weakens_the_mode_only_if_no_member_is_silent() {
    for (is_silent, expected) in [(true, "flushed 1"), (false, "local")] {
        let mut cluster = start(&[("commit", "flushed 1")], 2).await;
        for ro in &mut cluster.ros {
            ro.shut_down().await;
            ro.set("commit", "local").start().await;
            ro.attached().await;
        }
        if is_silent {
            cluster.ros[1].shut_down().await;
        }
        cluster.rw.cli("switchover --to ro0").expect_json(0).await;
        assert_eq!(cluster.ros[0].cli("commit-mode").expect_json(0).await["commit"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_the_command_changes_the_mode_under_load_and_for_good() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint()), ("commit", "local")], 2).await;
    for node in cluster.nodes() {
        node.logged("a failover can lose writes").await;
    }
    fail(&cluster.rw, "commit-mode flushed:3", "needs 4 voters").await;
    fail(&cluster.rw, "commit-mode flushed", "expected local").await;
    let load = cluster.failover_load(100).await;
    for modes in ["local", "flushed 2", "flushed 1", "flushed 1"].windows(2) {
        load.writes(20).await;
        assert_eq!(
            cluster.rw.cli(&format!("commit-mode {}", modes[1])).expect_json(0).await["previous_commit"],
            modes[0]
        );
    }
    assert_eq!(cluster.settled(FIRST.next().next()).await, 0);
    assert!(!cluster.rw.log().contains("log recovered"));
    cluster.rw.kill();
    assert_eq!(next_rw(&cluster.ros).await.status().await.commit, Some(CommitMode::Flushed(1)));
    cluster.rw.start().await;
    load.writes(20).await;
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_only_local_can_be_set_while_a_member_is_absent() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint()), ("commit", "flushed 1")], 2).await;
    cluster.ros.iter_mut().for_each(|ro| ro.kill());
    cluster.rw.until("no RO is attached", |rw| rw.replicas.is_empty()).await;
    fail(&cluster.rw, "commit-mode flushed:2", cluster.ros[1].address()).await;
    // With an uncommitted write, the RW recovers its log, and must keep the leader key meanwhile.
    let writer = cluster.rw.connect().await;
    writer
        .compare_and_set(&shard("pending"), None, "x".into(), Duration::from_millis(500))
        .await
        .unwrap_err();
    cluster.rw.cli("commit-mode local").expect_json(0).await;
    append(&cluster.rw.client(PATIENCE).await, "alone").await;
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(|ro| ro.spawn());
    cluster.ros[0].logged("is outdated").await;
}

/// With `flushed 2`, any one of three nodes is a promotion quorum.
#[tokio::test(flavor = "multi_thread")]
async fn f21_the_quorum_shrinks_only_once_the_earlier_writes_meet_the_new_mode() {
    let mut cluster = start(&[("commit", "flushed 1")], 2).await;
    cluster.ros[1].shut_down().await;
    append(&cluster.client().await, "on two disks").await;
    cluster.rw.shut_down().await;
    cluster.rw.set("commit", "flushed 2").start().await;
    let host = FaultyHost::of(&mut cluster.ros[1], cluster.dir.path());
    cluster.rw.pause();
    cluster.ros[1].start().await;
    host.set_flush_delay_s(2);
    cluster.rw.resume();
    cluster.ros[1]
        .until("it has stored the list", |ro| ro.upstream.as_ref().is_some_and(|rw| rw.connected))
        .await;
    // The new epoch's segment takes further writes after the first delayed flush.
    host.set_disk_hangs(true);
    cluster
        .rw
        .until("the members wait", |rw| rw.replicas.iter().any(|ro| ro.uncounted.contains("catch up")))
        .await;
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(|ro| ro.kill());
    host.set_flush_delay_s(0);
    host.set_disk_hangs(false);
    cluster.ros[1].start().await;
    fail(&cluster.ros[1], "promote", "no promotion quorum").await;

    cluster.ros[0].start().await;
    cluster.rw.start().await;
    cluster.until_all_count().await;
    cluster.all_attached().await;
    assert_eq!(cluster.rw.cli("append s after").expect_json(0).await["seqno"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_a_crash_just_after_a_promotion_does_not_weaken_the_mode() {
    let mut cluster = start(&[("commit", "flushed 1")], 2).await;
    cluster.ros[0].shut_down().await;
    let host = FaultyHost::of(&mut cluster.ros[0], cluster.dir.path());
    cluster.ros[0].set("commit", "local").start().await;
    cluster.ros[0].attached().await;
    cluster.rw.kill();
    host.set_flush_delay_s(1);
    during(&cluster.ros[0], "promote --to ro0", cluster.ros[0].logged("log opened")).await;
    cluster.ros[0].kill();
    host.set_flush_delay_s(0);
    cluster.ros[0].start().await;
    assert_eq!(next_rw(&cluster.ros).await.status().await.commit, Some(CommitMode::Flushed(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_the_ros_wait_for_a_change_that_takes_longer_than_a_preemption() {
    let etcd = Etcd::start().await;
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", "2s"), ("lease", "8s"), ("commit", "flushed 1")];
    let cluster = start(&flags, 2).await;
    cluster.rw.cli("commit-mode flushed:2").expect_json(0).await;
    assert_eq!(cluster.rw.status().await.epoch, FIRST.next());
}

#[tokio::test(flavor = "multi_thread")]
async fn f17_a_copy_from_when_the_command_had_set_local_uses_its_setting() {
    let mut cluster = start(&[("commit", "flushed 1")], 1).await;
    cluster.rw.cli("commit-mode local").expect_json(0).await;
    cluster.rw.kill();
    cluster.ros[0].kill();
    for dir in cluster.nodes().map(Node::data_dir) {
        let original = dir.with_extension("original");
        std::fs::rename(&dir, &original).unwrap();
        assert!(Command::new("cp").arg("-a").args([&original, &dir]).status().unwrap().success());
    }
    cluster.ros[0].start().await;
    cluster.rw.start().await;
    assert_eq!(next_rw(cluster.nodes()).await.status().await.commit, Some(CommitMode::Flushed(1)));
}
