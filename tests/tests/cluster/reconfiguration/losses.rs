//! With `local`, no outdated node is elected (F22), and lost writes stay in the status (F23).

use etcd_client::{ConnectOptions, Permission};
use headwater_protocol::status::{ElectionFloor, NodeStatus, ProblemKind};
use headwater_tests::cluster::eventually;
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{NodeExt, until_new_rw};

use super::{FIRST, during, fail, next_rw, problem, start};
use crate::fixtures::failover::append;

#[tokio::test(flavor = "multi_thread")]
async fn f22_an_outdated_ro_that_starts_first_waits_for_a_current_one() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint())], 2).await;
    cluster.ros[1].shut_down().await;
    let lsn = append(&cluster.client().await, "later").await;
    cluster.rw.on_an_ros_disk(lsn).await;
    cluster.ros[0].shut_down().await;
    cluster.rw.shut_down().await;

    cluster.ros[1].start().await;
    cluster.ros[1].logged("ro1 is outdated").await;
    let blocked = async || {
        let problems = cluster.ros[1].status().await.problems();
        problems.into_iter().find(|problem| problem.kind == ProblemKind::FailoverImpossible)
    };
    assert!(blocked().await.unwrap().detail.contains("accept the loss with `headwater promote`"));
    cluster.ros[0].start().await;
    let rw = next_rw(&cluster.ros).await;
    let is_cleared = |ro: &NodeStatus| ro.health.election.error.is_none();
    cluster.ros[1].until("the election is no longer blocked", is_cleared).await;
    assert_eq!(rw.cli("append s after").expect_json(0).await["seqno"], 1);
    assert_eq!(problem(rw, "writes-lost").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn f23_a_loss_that_an_operator_accepts_is_reported_until_it_is_acknowledged() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint()), ("cluster", "c")], 2).await;
    let until_floor = async |lsn| {
        let is_recorded = async || {
            let response = etcd.connect().await.get("/headwater/c/floor", None).await.unwrap();
            let floor: ElectionFloor = serde_json::from_slice(response.kvs().first()?.value()).unwrap();
            (floor.position.lsn >= lsn).then_some(())
        };
        eventually("the RW records a floor", is_recorded).await;
    };
    until_floor(Default::default()).await;
    cluster.ros[1].shut_down().await;
    until_floor(append(&cluster.client().await, "lost").await).await;
    let lsn = append(&cluster.client().await, "persists that commit").await;
    cluster.rw.on_an_ros_disk(lsn).await;
    cluster.ros[0].kill();
    cluster.rw.kill();

    cluster.ros[1].start().await;
    cluster.ros[1].logged("ro1 is outdated").await;
    cluster.ros[1].cli("promote").expect_json(0).await;
    assert!(problem(&cluster.ros[1], "writes-lost").await.unwrap().contains("may have lost"));
    cluster.rw.start().await;
    cluster.ros[0].start().await;
    next_rw(cluster.nodes()).await;
    cluster.rw.cli("switchover --to ro0").expect_json(0).await;
    let losses = cluster.rw.cli("acknowledge-loss").expect_json(0).await["acknowledged"].take();
    assert_eq!((losses.as_array().unwrap().len(), &losses[0]["proven"]), (1, &true.into()));
    cluster.rw.cli("switchover --to ro1").expect_json(0).await;
    assert_eq!(problem(&cluster.rw, "writes-lost").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn f23_an_election_after_the_crash_of_a_local_rw_reports_a_possible_loss() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint())], 1).await;
    cluster.rw.kill();
    assert!(problem(next_rw(&cluster.ros).await, "writes-lost").await.unwrap().contains("may have lost"));
}

#[tokio::test(flavor = "multi_thread")]
async fn f23_a_dropped_close_record_is_no_loss() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint())], 2).await;
    append(&cluster.client().await, "kept").await;
    cluster.all_persisted().await;
    // This RO applies the close record, and cannot win the election.
    cluster.ros[1].shut_down().await;
    cluster.ros[1].set("voter", "off").start().await;
    cluster.ros[1].attached().await;
    cluster.ros[0].shut_down().await;
    cluster.rw.shut_down().await;
    cluster.ros[0].start().await;
    assert_eq!(problem(next_rw(&cluster.ros).await, "writes-lost").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn f23_a_dropped_epoch_is_a_proven_loss_only_if_it_follows_or_has_a_write() {
    for loses_write in [false, true] {
        let mut cluster = start(&[], 2).await;
        append(&cluster.client().await, "kept").await;
        cluster.all_persisted().await;
        cluster.ros[0].shut_down().await;
        if loses_write {
            append(&cluster.client().await, "lost").await;
        }
        cluster.rw.shut_down().await;
        cluster.rw.start().await;
        let started = cluster.rw.status().await.positions.visible;
        cluster.ros[1].until("it applies the epoch's start", |ro| ro.positions.applied == started).await;
        cluster.ros[1].pause();
        cluster.rw.kill();

        cluster.ros[0].start().await;
        cluster.ros[0].cli("promote --force").expect_json(0).await;
        cluster.ros[1].resume();
        cluster.ros[1].logged("log quarantined").await;
        let losses = cluster.ros[0].status().await.write_losses;
        assert_eq!(losses.iter().any(|loss| loss.proven), loses_write, "{losses:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f22_the_mode_stays_if_etcd_cannot_record_the_change_to_local() {
    let etcd = Etcd::start().await;
    etcd.enable_auth("ann", "sesame").await.unwrap();
    let options = ConnectOptions::new().with_user("root", "sesame");
    let mut root = etcd_client::Client::connect([etcd.endpoint()], Some(options)).await.unwrap();
    let (prefix, floor) = ("/headwater/", "/headwater/c/floor");
    for permission in [
        Permission::read(prefix).with_prefix(),
        Permission::write("/headwater/.").with_range_end(floor),
        Permission::write("/headwater/c/g").with_range_end("/headwater0"),
    ] {
        root.role_grant_permission("ann", permission).await.unwrap();
    }
    let url = format!("http://ann:sesame@{}", etcd.endpoint());
    let mut cluster = start(&[("etcd", &url), ("cluster", "c"), ("commit", "flushed 1")], 2).await;

    for ro in &mut cluster.ros {
        ro.shut_down().await;
        ro.set("commit", "local").start().await;
        ro.attached().await;
    }
    cluster.rw.shut_down().await;
    let rw = next_rw(&cluster.ros).await;
    assert!(cluster.ros.iter().any(|ro| ro.log().contains("cannot record the change")));
    let epoch = rw.status().await.epoch;
    fail(rw, "commit-mode local", "interrupted the change").await;
    let (name, _) = until_new_rw(&Vec::from_iter(&cluster.ros), epoch).await;
    let rw = cluster.ros.iter().find(|ro| ro.name() == name).unwrap();
    assert_eq!(rw.cli("commit-mode").expect_json(0).await["commit"], "flushed 1");
    rw.cli("append s after").expect_json(0).await;
    assert_eq!(problem(rw, "writes-lost").await, None);

    root.role_grant_permission("ann", Permission::write(floor)).await.unwrap();
    rw.cli("commit-mode local").expect_json(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f22_one_command_promotes_a_node_that_has_missed_several_terms() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint())], 2).await;
    cluster.ros[1].shut_down().await;
    let (nodes, mut epoch) = ([&cluster.rw, &cluster.ros[0]], FIRST);
    for to in ["ro0", "rw", "ro0", "rw"] {
        // The command itself would go on trying to redirect the absent member.
        (_, epoch) = during(&cluster.rw, &format!("switchover --to {to}"), until_new_rw(&nodes, epoch)).await;
    }
    cluster.ros[0].shut_down().await;
    cluster.rw.shut_down().await;

    cluster.ros[1].start().await;
    cluster.ros[1].logged("ro1 is outdated").await;
    cluster.ros[1].cli("promote").expect_json(0).await;
    assert!(problem(&cluster.ros[1], "writes-lost").await.is_some());
}
