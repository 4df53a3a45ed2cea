//! A running RW whose log or checkpoints are corrupt (F18).

use std::fs;

use headwater_client::Promotion;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{CommitMode, Epoch};
use headwater_tests::cluster::{Cluster, PATIENCE, eventually};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{NodeExt, shard};
use headwater_tests::promotion::promote;

use super::damage::{Damage, assert_recovers, crash, is_quarantined, three, write};

/// Sixty such entries exceed the ring buffer, so an RO that misses them is fed from the segments.
const BYTES: usize = 6000;
const SMALL: [(&str, &str); 4] = [
    ("commit", "flushed 1"),
    ("segment-bytes", "64KiB"),
    ("ring-bytes", "128KiB"),
    ("entry-bytes-max", "16KiB"),
];

/// Three nodes with sixty entries. The last is down, and has only five.
async fn with_a_lagging_node(flags: &[(&'static str, &str)]) -> Cluster {
    let mut cluster = Cluster::start_of_equals(&[&SMALL, flags].concat(), &["shm", "tcp"]).await;
    write(&cluster.rw, 0..5, BYTES).await;
    cluster.ros[1].kill();
    cluster.rw.until("the RO has left", |rw| rw.replicas.len() == 1).await;
    write(&cluster.rw, 5..60, BYTES).await;
    cluster
}

async fn an_ro_catches_up_despite(damage: Damage, seqnos: &[u64]) {
    let mut cluster = with_a_lagging_node(&[]).await;
    seqnos.iter().for_each(|seqno| damage.at_entry(&cluster.rw, *seqno));
    cluster.ros[1].start().await;
    cluster.rw.logged("corrupt log; a new checkpoint replaces it").await;
    assert_recovers(&cluster, Epoch::NONE, 60, BYTES).await;
    assert!(!cluster.nodes().any(is_quarantined));
    assert_eq!(cluster.rw.status().await.epoch, Epoch::new(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn f18_an_ro_catches_up_past_a_flipped_bit() {
    an_ro_catches_up_despite(Damage::FlipBit, &[20]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f18_an_ro_catches_up_past_a_missing_segment() {
    an_ro_catches_up_despite(Damage::RemoveSegment, &[20]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f18_zeroed_blocks_at_an_ros_position_are_no_divergence() {
    an_ro_catches_up_despite(Damage::ZeroBlock, &[3, 4, 5]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f18_the_rw_replaces_corrupt_and_missing_checkpoints() {
    for damage in [Damage::FlipBit, Damage::RemoveSegment] {
        let mut cluster =
            with_a_lagging_node(&[("checkpoint-bytes", "64KiB"), ("log-keep-bytes", "64KiB")]).await;
        let (rw, mut count) = (&cluster.rw, 60);
        let first_segment = rw.data_dir().join(format!("{:020}.wal", 0));
        let is_deleted = async || {
            write(rw, count..count + 2, BYTES).await;
            count += 2;
            (!first_segment.exists()).then_some(())
        };
        eventually("the RW has deleted the log that the RO needs", is_deleted).await;
        rw.pause();
        rw.files("checkpoint").into_iter().for_each(|path| {
            let middle = fs::metadata(&path).unwrap().len() / 2;
            damage.at(path, middle);
        });
        rw.resume();
        cluster.ros[1].start().await;
        assert_recovers(&cluster, Epoch::NONE, count, BYTES).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f18_a_promoted_ro_with_a_zeroed_last_block_keeps_its_followers() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed 1")], &["shm", "tcp"]).await;
    write(&cluster.rw, 0..60, 200).await;
    let [rw, damaged, ro] = three(&mut cluster);
    Damage::ZeroBlock.at_entry(damaged, 59);
    crash([rw, ro]);
    ro.start().await;
    let to = Promotion { to: Some(damaged.name().into()), ..Promotion::default() };
    promote(&cluster.client().await, &to).await;
    cluster.rw.start().await;
    assert_recovers(&cluster, Epoch::new(1), 60, 200).await;
    assert!(!cluster.nodes().any(is_quarantined));
}

/// No commit is possible before the only other running node has attached, and that node needs the corrupt record.
#[tokio::test(flavor = "multi_thread")]
async fn f18_a_new_rw_with_only_committed_records_replaces_its_corrupt_log_before_any_commit() {
    let etcd = Etcd::start().await;
    let mut cluster = with_a_lagging_node(&[("etcd", etcd.endpoint()), ("etcd-ttl", "5s")]).await;
    let [rw, damaged, lagging] = three(&mut cluster);
    Damage::FlipBit.at_entry(damaged, 20);
    rw.kill();
    lagging.start().await;
    damaged.logged("corrupt log; a new checkpoint replaces it").await;
    write(damaged, 60..61, BYTES).await;
    rw.start().await;
    assert_recovers(&cluster, Epoch::new(1), 61, BYTES).await;
    assert!(!cluster.nodes().any(is_quarantined));
}

/// The same, but a checkpoint would have a record that may not be committed.
#[tokio::test(flavor = "multi_thread")]
async fn f18_a_new_rw_that_cannot_feed_its_ros_steps_down() {
    let etcd = Etcd::start().await;
    let mut cluster = with_a_lagging_node(&[("etcd", etcd.endpoint()), ("etcd-ttl", "5s")]).await;
    let [rw, damaged, lagging] = three(&mut cluster);
    Damage::FlipBit.at_entry(damaged, 20);
    let client = rw.client(PATIENCE).await.with_commit(CommitMode::Flushed(2));
    let other = shard("other");
    let is_pending = |ro: &NodeStatus| ro.positions.received > ro.positions.applied;
    tokio::select! {
        written = client.append(&other, "uncommitted".into()) => panic!("{written:?}"),
        _ = damaged.until("the RO has an uncommitted record", is_pending) => {}
    }
    rw.kill();
    lagging.start().await;
    damaged.logged("corrupt log keeps the ROs from attaching; stepping down").await;
    damaged.logged("log quarantined").await;
    rw.start().await;
    assert_recovers(&cluster, Epoch::new(1), 60, BYTES).await;
    assert_eq!(cluster.nodes().map(is_quarantined).collect::<Vec<_>>(), [false, true, false]);
}
