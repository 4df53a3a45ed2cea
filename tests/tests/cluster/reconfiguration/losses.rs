//! With `local`, no outdated node is elected (F22), and lost writes stay in the status (F23).

use headwater_protocol::status::ElectionFloor;
use headwater_tests::cluster::eventually;
use headwater_tests::etcd::Etcd;

use super::{next_rw, problem, start, stop, succeed};
use crate::automatic_failover::append;

#[tokio::test(flavor = "multi_thread")]
async fn f22_an_outdated_ro_that_starts_first_waits_for_a_current_one() {
    let etcd = Etcd::start().await;
    let mut cluster = start(&[("etcd", etcd.endpoint())], 2).await;
    stop(&mut cluster.ros[1]).await;
    let lsn = append(&cluster.client().await, "later").await;
    cluster.rw.on_an_ros_disk(lsn).await;
    stop(&mut cluster.ros[0]).await;
    stop(&mut cluster.rw).await;

    cluster.ros[1].start().await;
    cluster.ros[1].logged("ro1 is outdated").await;
    cluster.ros[0].start().await;
    let rw = next_rw(&cluster.ros).await;
    assert_eq!(succeed(rw, "append s after").await["seqno"], 1);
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
    stop(&mut cluster.ros[1]).await;
    until_floor(append(&cluster.client().await, "lost").await).await;
    let lsn = append(&cluster.client().await, "persists that commit").await;
    cluster.rw.on_an_ros_disk(lsn).await;
    cluster.ros[0].kill();
    cluster.rw.kill();

    cluster.ros[1].start().await;
    cluster.ros[1].logged("ro1 is outdated").await;
    succeed(&cluster.ros[1], "promote").await;
    assert!(problem(&cluster.ros[1], "writes-lost").await.unwrap().contains("may have lost"));
    cluster.rw.start().await;
    cluster.ros[0].start().await;
    next_rw(cluster.nodes()).await;
    succeed(&cluster.rw, "switchover --to ro0").await;
    let losses = succeed(&cluster.rw, "acknowledge-loss").await["acknowledged"].take();
    assert_eq!((losses.as_array().unwrap().len(), &losses[0]["proven"]), (1, &true.into()));
    succeed(&cluster.rw, "switchover --to ro1").await;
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
    // This RO applies the close record, and cannot win the election.
    stop(&mut cluster.ros[1]).await;
    cluster.ros[1].set("voter", "off").start().await;
    cluster.ros[1].attached().await;
    stop(&mut cluster.ros[0]).await;
    stop(&mut cluster.rw).await;
    cluster.ros[0].start().await;
    assert_eq!(problem(next_rw(&cluster.ros).await, "writes-lost").await, None);
}
