//! The failover reserve: an RO takes part in a promotion although another program has filled its disk.

use std::io::Write;

use headwater_protocol::status::NodeStatus;
use headwater_protocol::status::ProblemKind::{DiskLow, ReserveMissing};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{ClusterExt, append_after, shard, until_cleared, until_shown};
use headwater_tests::promotion::{hand_over, promote};

use super::*;
use crate::fixtures::disk::small_disk;

/// Takes every free block.
fn fill_up(ballast: &Path) {
    let mut file = File::options().append(true).open(ballast).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
}

async fn commit(node: &Node, expected: Option<Seqno>) -> Seqno {
    append_after(&node.connect().await, &shard("s"), expected, vec![5; 10_000]).await.0
}

/// A cluster with `flushed 1` whose second RO is on `disk`.
async fn cluster_with(disk: &SmallDisk) -> Cluster {
    let mut cluster = Cluster::start_of_equals(&[HTTP, ("commit", "flushed 1")], &["tcp"]).await;
    let mut ro = cluster.ro("full", cluster.rw.address(), "tcp");
    ro.set(HTTP.0, HTTP.1).set("commit", "flushed 1").set("data-dir", disk.path().join("data").display());
    ro.start().await;
    cluster.ros.push(ro);
    cluster.until_all_count().await;
    let has_log =
        |status: &NodeStatus| status.replicas.iter().all(|ro| Some(ro.persisted) >= status.positions.flushed);
    cluster.rw.until("both ROs have flushed the log", has_log).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_ro_promises_and_confirms_the_new_rws_writes() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, ballast)) = small_disk(dir.path()) else { return };
    let mut cluster = cluster_with(&disk).await;
    fill_up(&ballast);
    until_shown(&cluster.ros[1], DiskLow).await;
    let head = commit(&cluster.rw, None).await;
    for ro in &cluster.ros {
        ro.until("it has the write", |status| status.entries == 1).await;
    }
    cluster.rw.kill();
    promote(&cluster.client().await, &Promotion { to: Some("ro0".into()), ..Promotion::default() }).await;
    cluster.ros[1].attached().await;
    // No other RO can confirm this write.
    commit(&cluster.ros[0], Some(head)).await;

    until_shown(&cluster.ros[1], ReserveMissing).await;
    fs::remove_file(&ballast).unwrap();
    until_cleared(&cluster.ros[1], ReserveMissing).await;
    until_cleared(&cluster.ros[1], DiskLow).await;
    drop(cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_ro_with_the_longest_log_is_promoted_ships_it_and_commits() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, ballast)) = small_disk(dir.path()) else { return };
    let mut cluster = cluster_with(&disk).await;
    fill_up(&ballast);
    cluster.ros[0].kill();
    let head = commit(&cluster.rw, None).await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    promote(&cluster.client().await, &Promotion::default()).await;
    cluster.ros[0].until("it has the write", |status| status.entries == 1).await;
    cluster.ros[1].until("it is the RW on a full disk", |status| status.disk_full).await;
    let counts = |status: &NodeStatus| status.replicas.iter().any(|ro| ro.uncounted.is_empty());
    cluster.ros[1].until("its RO counts", counts).await;
    let head = commit(&cluster.ros[1], Some(head)).await;

    fill_up(&ballast);
    hand_over(&cluster.client().await, "ro0").await;
    fs::remove_file(&ballast).unwrap();
    cluster.ros[1].attached().await;
    commit(&cluster.ros[0], Some(head)).await;
    drop(cluster);
}
