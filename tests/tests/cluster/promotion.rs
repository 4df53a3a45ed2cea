//! Another node becomes the RW, by a switchover or by a promotion after the RW is lost.

use headwater_client::{Promotion, PromotionError};
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{CommitMode, Consistency, Epoch, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::{ClusterExt, NodeExt, shard};
use headwater_tests::promotion::{assert_not_promoted, hand_over, promote};
use headwater_tests::proxy::Mode;

/// The node finds the latest RW in its log, not in its configuration. A promotion must check whether that RW
/// is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_remembers_the_latest_rw() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    let client = cluster.client().await;
    cluster.settled(hand_over(&client, "ro0").await.epoch).await;
    let (_, lsn) = client.append(&shard("s"), "one".into()).await.unwrap();
    cluster.ros[0].on_an_ros_disk(lsn).await;
    cluster.rw.kill();
    cluster.ros[0].kill();
    cluster.rw.start().await;
    let upstream = cluster.rw.status().await.upstream.unwrap();
    assert_eq!(upstream.address, cluster.ros[0].address());
}

/// Repeated switchovers under load lose no write and cause no stale strong read.
#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_is_lossless_and_the_previous_rw_becomes_an_ro() {
    let cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let load = cluster.failover_load(300).await;
    let mut epoch = Epoch::new(1);
    for to in ["ro0", "ro1", "rw"] {
        load.writes(50).await;
        let promoted = hand_over(&cluster.client().await, to).await;
        assert!(promoted.name == to && promoted.epoch > epoch, "{promoted:?} after epoch {epoch}");
        assert!(promoted.result().whole, "{promoted:?}");
        epoch = promoted.epoch;
        load.writes(50).await;
        let rw = cluster.settled(epoch).await;
        assert_eq!(cluster.nodes().nth(rw).unwrap().status().await.name, to);
    }
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

/// The client reaches both nodes, but the only RO cannot reach the RW. The RO lacks an acknowledged write, so
/// the RW must keep its role.
#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_does_not_stop_an_rw_without_attached_ros() {
    let (mut cluster, network) = Cluster::start_behind_proxy(&[]).await;
    cluster.add_ro_of(network.address(), "tcp").await;
    network.set(Mode::Cut);
    let is_alone = |status: &NodeStatus| status.upstream.as_ref().is_some_and(|rw| !rw.connected);
    cluster.ros[0].until("it is alone", is_alone).await;
    let client = cluster.client().await;
    let shard = shard("s");
    client.append(&shard, "one".into()).await.unwrap();
    let nobody_follows = |refused: &PromotionError| matches!(refused, PromotionError::NobodyFollows { .. });
    assert_not_promoted(&client, &Promotion::default(), nobody_follows).await;
    client.append(&shard, "two".into()).await.unwrap();

    network.set(Mode::Open);
    let promoted = promote(&client, &Promotion::default()).await;
    assert!(promoted.result().whole, "{promoted:?}");
    let head = cluster.ros[0].client(PATIENCE).await.head(&shard, Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "two");
}

/// An abandoned promotion has left the only RO with a promise, so it cannot follow the RW and lacks a write.
/// Promotions are refused. Restarting the RW and promoting it recovers the cluster without loss.
#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_does_not_stop_an_rw_whose_ros_promised_a_later_epoch() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    let client = cluster.client().await;
    let shard = shard("s");
    client.append(&shard, "one".into()).await.unwrap();
    let pledge = Pledge { epoch: Epoch::new(100), ..Pledge::default() };
    cluster.ros[0].connect().await.order(&Order::Pledge(pledge), PATIENCE).await.unwrap();
    client.append(&shard, "two".into()).await.unwrap();

    let may_not = |refused: &PromotionError| matches!(refused, PromotionError::NobodyMayFollow { .. });
    for to in [None, Some("ro0".to_owned())] {
        assert_not_promoted(&client, &Promotion { to, ..Promotion::default() }, may_not).await;
    }
    cluster.rw.terminate();
    cluster.rw.exited().await;
    cluster.rw.start().await;
    cluster.rw.until("it is an RO", |status| status.role == Role::Ro).await;
    let promoted = promote(&client, &Promotion { to: Some("rw".into()), ..Promotion::default() }).await;
    assert!(promoted.name == "rw" && promoted.epoch > pledge.epoch, "{promoted:?}");
    cluster.settled(promoted.epoch).await;
    let head = cluster.ros[0].client(PATIENCE).await.head(&shard, Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "two");
}

/// E4: the records of the most up-to-date RO survive. The previous RW rejoins as an RO, even if its log is
/// longer.
#[tokio::test(flavor = "multi_thread")]
async fn the_most_up_to_date_ro_replaces_a_killed_rw() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let progress = cluster.failover_load(300).await;
    progress.writes(100).await;
    cluster.history().waive("what the RW alone had is lost with it: its commits wait for no RO");
    // This RO falls behind, and cannot catch up before the RW dies.
    cluster.ros[1].pause();
    progress.writes(100).await;
    cluster.rw.kill();
    cluster.ros[1].resume();
    let promoted = promote(&cluster.client().await, &Promotion::default()).await;
    assert!(!promoted.result().whole, "{promoted:?}");
    progress.writes(50).await;
    cluster.rw.start().await;
    cluster.settled(promoted.epoch).await;
    progress.writes(50).await;
    progress.stop().await;
    cluster.assert_equal().await;
}

/// This includes records that were still unread in the RO's ring buffer.
#[tokio::test(flavor = "multi_thread")]
async fn shipped_records_survive_the_loss_of_the_rw() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    let (client, shard) = (cluster.rw.client(PATIENCE).await, ShardName::new("s").unwrap());
    client.append(&shard, "first".into()).await.unwrap();
    let ro = &cluster.ros[0];
    ro.attached().await;
    ro.pause();
    let (_, last) = client.append(&shard, "last".into()).await.unwrap();
    cluster.rw.until("it is shipped", |rw| rw.replicas.iter().all(|ro| ro.shipped >= last)).await;
    cluster.rw.kill();
    ro.resume();
    promote(&cluster.client().await, &Promotion::default()).await;
    let head = ro.client(PATIENCE).await.head(&shard, Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "last");
}

/// An unresponsive RW may still be alive, so superseding it needs `force`.
#[tokio::test(flavor = "multi_thread")]
async fn a_superseded_rw_steps_down_when_it_resumes() {
    let cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let head = cluster.rw.client(PATIENCE).await;
    let shard = headwater_protocol::ShardName::new("s").unwrap();
    let (_, lsn) = head.append(&shard, "one".into()).await.unwrap();
    for ro in &cluster.ros {
        ro.until("it has the write", |status| status.positions.applied >= Some(lsn)).await;
    }
    let client = cluster.client().await;
    cluster.rw.pause();
    let may_be_alive = |refused: &PromotionError| matches!(refused, PromotionError::MayBeAlive { .. });
    assert_not_promoted(&client, &Promotion::default(), may_be_alive).await;
    let promoted = promote(&client, &Promotion { force: true, ..Promotion::default() }).await;
    client.append(&shard, "two".into()).await.unwrap();
    cluster.rw.resume();
    let rw = cluster.settled(promoted.epoch).await;
    assert_ne!(rw, 0);
    cluster.assert_equal().await;
}

/// E5: without an RW, an RO starts from its own disk, reports its position, and can be promoted.
#[tokio::test(flavor = "multi_thread")]
async fn one_node_can_resume_service_after_all_have_failed() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let shard = headwater_protocol::ShardName::new("s").unwrap();
    // An RO that is killed can lose records that it has received but not flushed.
    let client = cluster.rw.client(PATIENCE).await.with_commit(CommitMode::Flushed(2));
    let written = client.append(&shard, "one".into()).await.unwrap();
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(Node::kill);
    let ro = &mut cluster.ros[1];
    ro.start().await;
    let status = ro.status().await;
    assert!(status.positions.received >= Some(written.1), "{status:?}");
    let client = ro.client(PATIENCE).await;
    let promoted = promote(&client, &Promotion::default()).await;
    client.append(&shard, "two".into()).await.unwrap();
    cluster.ros[0].start().await;
    cluster.rw.start().await;
    let rw = cluster.settled(promoted.epoch).await;
    assert_eq!(rw, 2);
    cluster.assert_equal().await;
}

/// E2: an RW that does not know of its successor starts a new epoch at each restart. All of them precede the
/// successor's.
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_rw_follows_its_successor_however_often_it_has_restarted() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "received 1")], &["shm", "tcp"]).await;
    let shard = headwater_protocol::ShardName::new("s").unwrap();
    cluster.client().await.append(&shard, "one".into()).await.unwrap();
    cluster.rw.kill();
    let client = cluster.client().await;
    let promoted = promote(&client, &Promotion::default()).await;
    client.append(&shard, "two".into()).await.unwrap();
    cluster.ros.iter_mut().for_each(Node::kill);
    for _ in 0..3 {
        cluster.rw.restart().await;
    }
    let alone = cluster.rw.status().await.epoch;
    assert!(alone > Epoch::new(3) && alone < promoted.epoch, "{alone}");
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    assert_ne!(cluster.settled(promoted.epoch.next()).await, 0);
    let head = client.head(&shard, Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().data, "two", "it was acknowledged");
    cluster.assert_equal().await;
}
