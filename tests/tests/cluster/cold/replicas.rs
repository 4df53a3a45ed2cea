//! H5 and H8: an RO receives the history files that its checkpoint needs.

use std::time::Duration;

use headwater_client::Promotion;
use headwater_harness::files::copy_all;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::{
    ClusterExt, NodeExt, committed, mount_small_disk, seqno, shard as name, start_lsn,
};
use headwater_tests::promotion::{hand_over, promote};
use headwater_tests::proxy::Mode;
use headwater_wal::checkpoint;
use headwater_wal::layers::LayerStore;

use super::*;
use crate::fixtures::history::{SHARDS, TINY, assert_serves, corrupt_first_file, files, fill};

pub(super) const SHORT_LOG: [(&str, &str); 3] =
    [TINY[0], ("checkpoint-bytes", "64KiB"), ("log-keep-bytes", "128KiB")];

/// Appends from `seqno` on, until `node` has deleted all the log that the RW has now. Returns the next seqno.
pub(super) async fn outrun_log(cluster: &Cluster, node: &Node, mut seqno: u64) -> u64 {
    let end = cluster.rw.status().await.positions.flushed.unwrap();

    eventually("the log is deleted", async || {
        fill(cluster, seqno..seqno + 10).await;
        seqno += 10;
        tokio::time::sleep(Duration::from_millis(100)).await;
        (start_lsn(node.files("wal").first()?) > end.get()).then_some(seqno)
    })
    .await
}

/// Leaves the first entries only in history files. Returns the next seqno.
pub(super) async fn age(cluster: &Cluster) -> u64 {
    fill(cluster, 0..300).await;
    outrun_log(cluster, &cluster.rw, 300).await
}

/// An RO whose files have other boundaries than the RW's. It is not started.
pub(super) fn new_ro(cluster: &Cluster, name: &str) -> Node {
    let mut ro = cluster.ro(name, cluster.rw.address(), "tcp");
    ro.set("memory-quota", "400KiB").set("checkpoint-bytes", "64KiB");
    ro
}

/// Checks that the RO serves all entries, and has not needed a repair for that.
async fn assert_complete(ro: &Node, seqnos: Range<u64>) {
    ro.attached().await;
    assert_serves(ro, seqnos).await;
    assert!(
        ["history file missing", "corrupt history", "quarantined"]
            .iter()
            .all(|text| !ro.log().contains(text))
    );
    assert!(!staging(ro).exists());
}

fn staging(node: &Node) -> PathBuf {
    node.data_dir().join("history.staged")
}

#[tokio::test(flavor = "multi_thread")]
async fn h8_a_new_ro_gets_the_history_and_passes_it_on_as_the_rw() {
    let mut cluster = Cluster::start(&SHORT_LOG, &[]).await;
    let end = age(&cluster).await;
    let mut ro = new_ro(&cluster, "new");
    ro.start().await;
    assert_complete(&ro, 0..end).await;
    ro.logged("fetching history files").await;

    // An RO that serves files still redirects this one.
    let mut diskless = cluster.ro("diskless", ro.address(), "tcp");
    diskless.set("data-dir", "none").start().await;
    assert_complete(&diskless, 0..end).await;
    diskless.kill();

    hand_over(&ro.client(PATIENCE).await, "new").await;
    ro.restart().await;
    assert_serves(&ro, 0..end).await;
    cluster.rw.kill();
    diskless.start().await;
    assert_complete(&diskless, 0..end).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h5_a_lagging_ro_keeps_its_own_files_even_if_it_crashes_in_the_adoption() {
    let mut cluster = Cluster::start(&SHORT_LOG, &[]).await;
    let mut ros = ["lagging", "crashed"].map(|name| new_ro(&cluster, name));
    for ro in &mut ros {
        ro.start().await;
        ro.attached().await;
    }
    fill(&cluster, 0..200).await;
    for ro in &mut ros {
        ro.until("it has a file", |report| report.history.as_ref().unwrap().files > 0).await;
        ro.kill();
    }
    fill(&cluster, 200..400).await;
    for shard in SHARDS {
        cluster.unrecorded_client().await.truncate(&name(shard), seqno(7)).await.unwrap();
    }
    let end = outrun_log(&cluster, &cluster.rw, 400).await;

    // The files as they are right after the rename that commits an adoption.
    cluster.rw.kill();
    let (_, newest) = checkpoint::list(&cluster.rw.data_dir()).unwrap().remove(0);
    fs::copy(&newest, ros[1].data_dir().join(newest.file_name().unwrap()).with_extension("adopting"))
        .unwrap();
    copy_all(&cluster.rw.data_dir().join(layers::DIRECTORY), &staging(&ros[1])).unwrap();
    cluster.rw.start().await;

    let logged = ros.each_ref().map(|ro| ro.log().len());
    for ro in &mut ros {
        for _ in 0..2 {
            ro.start().await;
            assert_complete(ro, 7..end).await;
            ro.kill();
        }
    }
    let [lagging, crashed] = [0, 1].map(|ro| ros[ro].log().split_off(logged[ro]));
    assert!(lagging.contains("history files from=") && !lagging.contains("history files from=0 "));
    assert!(!crashed.contains("fetching history files"));
}

#[tokio::test(flavor = "multi_thread")]
async fn h8_a_copy_may_take_longer_than_the_rw_keeps_its_log() {
    let (cluster, proxy) = Cluster::start_behind_proxy(&SHORT_LOG).await;
    let end = age(&cluster).await;
    // More than a checkpoint, and less than the history.
    proxy.set(Mode::HeldAfter(400 << 10));
    let mut ro = new_ro(&cluster, "new");
    ro.set("rw", proxy.address()).start().await;
    ro.logged("fetching history files").await;
    ro.pause();
    proxy.set(Mode::Open);
    let end = outrun_log(&cluster, &cluster.rw, end).await;
    ro.resume();
    assert_complete(&ro, 0..end).await;
    assert_eq!(ro.log().matches("rebuilt from a checkpoint").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn h8_a_copy_resumes_after_both_nodes_are_killed() {
    let mut cluster = Cluster::start(&SHORT_LOG, &[]).await;
    let mut end = age(&cluster).await;
    // The test needs two files, and compaction merges eight into one.
    while !(2..=5).contains(&cluster.rw.history_status().await.files) {
        assert!(end < 3000, "compaction does not merge the files");
        end = outrun_log(&cluster, &cluster.rw, end).await;
    }
    cluster.rw.kill();
    let last = match &*LayerStore::open(&cluster.rw.data_dir(), Default::default()).unwrap().layers() {
        [_, .., last] => last.path.clone(),
        _ => panic!("the RW has fewer than two history files"),
    };
    // The copy stops at this file, whose error is no sign of corruption.
    let valid = fs::read(&last).unwrap();
    fs::remove_file(&last).and_then(|()| fs::create_dir(&last)).unwrap();
    cluster.rw.start().await;
    let mut ro = new_ro(&cluster, "new");
    ro.start().await;
    ro.logged("no node or archive has provided the history").await;
    assert_eq!((ro.status().await.entries, files(&ro).len()), (0, 0));
    ro.kill();
    cluster.rw.kill();

    // Now only the RO has the first file.
    fs::remove_dir(&last).and_then(|()| fs::write(&last, valid)).unwrap();
    corrupt_first_file(&cluster.rw);
    fs::write(staging(&ro).join(last.file_name().unwrap()).with_extension("creating"), "torn").unwrap();
    cluster.rw.start().await;
    ro.start().await;
    assert_complete(&ro, 0..end).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h8_another_member_provides_what_is_corrupt_on_the_rw() {
    let mut cluster = Cluster::start_of_equals(&SHORT_LOG, &["tcp"]).await;
    fill(&cluster, 0..200).await;
    assert_serves(&cluster.ros[0], 0..200).await;
    cluster.rw.kill();
    corrupt_first_file(&cluster.rw);
    // A file in place of its directory keeps the RW from repairing itself first.
    fs::write(cluster.rw.data_dir().join("history.repair"), "").unwrap();
    cluster.rw.start().await;
    cluster.all_attached().await;
    fill(&cluster, 200..300).await;
    let end = outrun_log(&cluster, &cluster.rw, 300).await;
    let mut ro = new_ro(&cluster, "new");
    ro.start().await;
    assert_complete(&ro, 0..end).await;
    assert_eq!(cluster.rw.history_status().await.corrupt_files, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn h8_a_copy_waits_for_disk_space() {
    let cluster = Cluster::start(&SHORT_LOG, &[]).await;
    let Some(disk) = mount_small_disk(&cluster.dir.path().join("disk"), 32 << 20) else { return };
    let (end, ballast) = (age(&cluster).await, disk.path().join("ballast"));
    fs::write(&ballast, vec![0; 31 << 20]).unwrap();
    let mut ro = new_ro(&cluster, "new");
    ro.set("data-dir", disk.path().join("new").display()).start().await;
    ro.logged("fetching history files").await;
    ro.until("its disk is full", |status| status.disk_full).await;
    fs::remove_file(ballast).unwrap();
    assert_complete(&ro, 0..end).await;
    ro.until("its disk has space", |status| !status.disk_full).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h3_a_lossy_failover_quarantines_the_files_of_the_lost_log() {
    let mut cluster = Cluster::start_of_equals(&SHORT_LOG, &["tcp"]).await;
    fill(&cluster, 0..2).await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    cluster.ros[0].kill();
    let writer = cluster.unrecorded_client().await;
    for _ in 0..60 {
        committed(&writer, Commit::new().append(&name("a"), Bytes::from(vec![0; 10_000]))).await;
    }
    cluster.rw.kill();
    copy_all(&cluster.rw.data_dir().join(layers::DIRECTORY), &staging(&cluster.rw)).unwrap();
    cluster.ros[0].start().await;
    promote(&cluster.ros[0].client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    std::mem::swap(&mut cluster.rw, &mut cluster.ros[0]);
    fill(&cluster, 2..200).await;
    let end = outrun_log(&cluster, &cluster.rw, 200).await;

    let old = &mut cluster.ros[0];
    old.start().await;
    old.logged("rebuilt from a checkpoint").await;
    old.attached().await;
    assert_serves(old, 0..end).await;
    for dir in ["history", "history.staged"] {
        assert!(!layers::list(&old.data_dir().join("diverged-1").join(dir)).unwrap().is_empty(), "{dir}");
    }
}
