//! F19: a running node finds its corrupt log and checkpoints, and replaces them without a write or a restart.

use std::fs;
use std::time::{Duration, Instant};

use headwater_protocol::Epoch;
use headwater_tests::cluster::{Cluster, Node, eventually};
use headwater_tests::kit::NodeExt;
use headwater_tests::promotion::hand_over;

use super::damage::{Damage, assert_recovers, is_quarantined, write};

const OFTEN: (&str, &str) = ("scrub-every", "20ms");
const SMALL_SEGMENTS: (&str, &str) = ("segment-bytes", "64KiB");
const CHECKPOINTS: (&str, &str) = ("checkpoint-bytes", "64KiB");
const BYTES: usize = 10_000;
const ENTRIES: u64 = 20;

/// Waits for a pass that ends after this call, and returns the number of corruptions so far.
async fn scrubbed(node: &Node) -> u64 {
    let called = Instant::now();
    eventually("a pass is complete", async || {
        let waited = called.elapsed();
        let health = node.status().await.health;
        health
            .scrub_corruptions
            .filter(|_| health.scrubbed_ms_ago.is_some_and(|ms| waited > Duration::from_millis(ms + 1)))
    })
    .await
}

/// Damages an idle node, waits for the repair, and restarts the node without a shutdown.
async fn heal(node: &mut Node, damage: impl FnOnce(&Node)) {
    assert_eq!(scrubbed(node).await, 0);
    node.pause();
    damage(node);
    node.resume();
    eventually("the corruption is found", async || (scrubbed(node).await > 0).then_some(())).await;
    let found = scrubbed(node).await;
    assert_eq!(scrubbed(node).await, found, "a repaired file is reported again");
    node.restart().await;
    assert!(!is_quarantined(node));
}

async fn heal_lone_rw(flags: &[(&'static str, &str)], damage: impl FnOnce(&Node)) {
    let mut cluster = Cluster::start(&[&[OFTEN, SMALL_SEGMENTS], flags].concat(), &[]).await;
    write(&cluster.rw, 0..ENTRIES, BYTES).await;
    if flags.contains(&CHECKPOINTS) {
        eventually("it has a checkpoint", async || cluster.rw.files("checkpoint").pop()).await;
    }
    heal(&mut cluster.rw, damage).await;
    assert_recovers(&cluster, Epoch::NONE, ENTRIES, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f19_a_lone_rw_survives_a_corrupt_log() {
    tokio::join!(
        heal_lone_rw(&[], |rw| Damage::FlipBit.at_entry(rw, 3)),
        heal_lone_rw(&[], |rw| Damage::RemoveSegment.at_entry(rw, 0)),
        heal_lone_rw(&[], |rw| Damage::ZeroBlock.at_entry(rw, ENTRIES - 1)),
        heal_lone_rw(&[], |rw| Damage::TruncateSegment.at_entry(rw, ENTRIES - 1)),
        heal_lone_rw(&[], |rw| rw
            .files("wal")
            .into_iter()
            .take(4)
            .for_each(|file| Damage::FlipBit.at(file, 20))),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn f19_a_corrupt_checkpoint_is_replaced() {
    heal_lone_rw(&[CHECKPOINTS], |rw| {
        rw.files("checkpoint").into_iter().for_each(|file| Damage::FlipBit.at(file, 5000));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f19_a_running_node_restores_both_copies_of_its_state() {
    heal_lone_rw(&[], |rw| {
        ["state-a", "state-b"].into_iter().for_each(|name| Damage::FlipBit.at(rw.data_dir().join(name), 40));
    })
    .await;
}

/// With a valid header, the wiped segment would look like an unused one, and the log would end before it.
#[tokio::test(flavor = "multi_thread")]
async fn f19_a_wiped_segment_gets_no_header_before_a_checkpoint_replaces_it() {
    // The first pass reads the log only after the damage.
    let mut cluster = Cluster::start(&[(OFTEN.0, "3s"), SMALL_SEGMENTS], &[]).await;
    write(&cluster.rw, 0..ENTRIES, BYTES).await;
    let segment = cluster.rw.files("wal").remove(1);
    let wiped = vec![0; segment.metadata().unwrap().len() as usize];
    cluster.rw.pause();
    fs::write(&segment, &wiped).unwrap();
    cluster.rw.resume();
    eventually("the corruption is found", async || (scrubbed(&cluster.rw).await > 0).then_some(())).await;
    let log = cluster.rw.log();
    let (written, rewritten) = (log.find("checkpoint written").unwrap(), log.find("header rewritten"));
    assert!(rewritten.is_none_or(|rewritten| written < rewritten), "{log}");
    cluster.rw.restart().await;
    assert_recovers(&cluster, Epoch::NONE, ENTRIES, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f19_an_ro_keeps_its_log_and_its_id() {
    let mut cluster = Cluster::start_of_equals(&[OFTEN, SMALL_SEGMENTS], &["tcp"]).await;
    write(&cluster.rw, 0..ENTRIES, BYTES).await;
    heal(&mut cluster.ros[0], |ro| {
        Damage::FlipBit.at_entry(ro, 3);
        fs::write(&ro.files("wal")[1], "").unwrap();
    })
    .await;
    assert_recovers(&cluster, Epoch::NONE, ENTRIES, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f19_only_files_that_the_node_has_not_deleted_itself_are_missing() {
    let flags = [OFTEN, SMALL_SEGMENTS, CHECKPOINTS, ("log-keep-bytes", "64KiB"), ("evict-above", "64KiB")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    write(&cluster.rw, 0..ENTRIES, BYTES).await;
    cluster.ros[0].kill();
    let oldest = cluster.ros[0].files("wal").pop().unwrap();
    let mut end = ENTRIES;
    let oldest = cluster.rw.data_dir().join(oldest.file_name().unwrap());
    eventually("the log that the RO needs is deleted", async || {
        write(&cluster.rw, end..end + 2, BYTES).await;
        end += 2;
        (!oldest.exists()).then_some(())
    })
    .await;
    cluster.ros[0].start().await;
    cluster.ros[0].logged("rebuilt from a checkpoint").await;
    cluster.all_attached().await;
    write(&cluster.rw, end..end + 2, BYTES).await;
    cluster.settled(hand_over(&cluster.client().await, "ro0").await.epoch).await;
    write(&cluster.ros[0], end + 2..end + ENTRIES, BYTES).await;
    for node in cluster.nodes() {
        assert_eq!(scrubbed(node).await, 0, "{}", node.log());
    }
    // Only the scrubber may cause the next checkpoint. One that is due anyway would leave it nothing to find.
    cluster.ros[0].kill();
    cluster.ros[0].set(CHECKPOINTS.0, "1GiB").start().await;
    let remove = |rw: &Node| rw.files("checkpoint").iter().for_each(|file| fs::remove_file(file).unwrap());
    heal(&mut cluster.ros[0], remove).await;
    assert_recovers(&cluster, Epoch::NONE, end + ENTRIES, BYTES).await;
}
