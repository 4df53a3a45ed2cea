//! An RW that steps down keeps its state, and a switchover reports the pause of writes.

use std::time::Duration;

use headwater_protocol::status::Role;
use headwater_tests::cluster::{Cluster, PATIENCE};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, NodeExt, shard};
use headwater_tests::promotion::hand_over;

use crate::fixtures::failover::append;

const RECOVERY: &str = "log recovered";

#[tokio::test(flavor = "multi_thread")]
async fn switchovers_under_load_reload_no_state() {
    let mut cluster = Cluster::start(&[("commit", "flushed:1")], &["tcp", "tcp"]).await;
    cluster.until_all_count().await;
    let load = cluster.failover_load(100).await;
    // Every commit of the next RW now needs the previous one.
    cluster.ros[1].kill();
    // Unlike the CLI, this does not wait ten seconds for the killed member while the load runs.
    let client = cluster.client().await;
    for target in [&cluster.ros[0], &cluster.rw, &cluster.ros[0]] {
        hand_over(&client, target.name()).await;
        append(&target.client(PATIENCE).await, "after a switchover").await;
    }
    load.stop().await;
    for node in [&cluster.rw, &cluster.ros[0]] {
        assert!(!node.log().contains(RECOVERY), "{}", node.log());
    }

    // The files that it has continued from memory hold the same state.
    cluster.rw.restart().await;
    cluster.rw.logged(RECOVERY).await;
    cluster.ros[1].start().await;
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reported_pause_lasts_until_the_new_rw_commits() {
    const STALL: Duration = Duration::from_secs(2);
    // The lease is long enough to pause the previous RW before its successor serves.
    let cluster = Cluster::start(&[("commit", "flushed:1"), ("lease", "3s")], &["tcp"]).await;
    cluster.until_all_count().await;
    let previous = &cluster.rw;
    let next = &cluster.ros[0];
    let stall = async {
        next.logged("promotion accepted").await;
        previous.pause();
        next.until("it is the RW", |status| status.role == Role::Rw).await;
        tokio::time::sleep(STALL).await;
        previous.resume();
    };
    let (promoted, ()) = tokio::join!(next.cli("switchover").expect_json(0), stall);
    let lease_wait = Duration::from_millis(3750);
    assert!(
        promoted["without_rw_ms"].as_u64().unwrap() >= (lease_wait + STALL).as_millis() as u64,
        "{promoted}"
    );
}

/// The RW answers no probe while its clients finish. Here that lasts for as long as its disk hangs.
#[tokio::test(flavor = "multi_thread")]
async fn f14_an_rw_tells_its_ros_that_it_is_ending_its_epoch() {
    let mut cluster = Cluster::stopped(&["tcp", "shm"]);
    let host = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    cluster.start_all().await;
    assert!(!cluster.ros[0].status().await.failover.rw_is_ending);
    host.set_disk_hangs(true);
    let writer = cluster.rw.connect().await;
    writer.compare_and_set(&shard("s"), None, "x".into(), Duration::from_millis(200)).await.unwrap_err();
    cluster.rw.until("the write is in the log", |rw| rw.positions.appended > rw.positions.flushed).await;
    cluster.rw.terminate();
    for ro in &cluster.ros {
        ro.until("it has the announcement", |ro| ro.failover.rw_is_ending).await;
    }
    host.set_disk_hangs(false);
    cluster.ros[0].until("the link has ended", |ro| !ro.failover.rw_is_ending).await;
}
