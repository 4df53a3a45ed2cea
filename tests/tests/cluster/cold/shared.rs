//! Shared storage, rules A1 to A9 of `docs/internals/rules.md`.

mod branches;
mod bucket;
mod lost;
mod only_copy;

use headwater_client::Consistency::Eventual;
use headwater_protocol::Lsn;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{ClusterExt, NodeExt, mount_small_disk, seqno, shard as name};

use super::archive::{Backup, archived, name_of, size};
use super::*;
use crate::fixtures::history::{SHARDS, TINY, assert_entries, assert_serves, data, files, fill};

/// Has a node offload every file. A [`fill`] of 200 seqnos makes too few to be merged.
fn share<'a>(node: &'a mut Node, backup: &Backup) -> &'a mut Node {
    node.set("archive", &backup.place).set("archive-every", "20ms").set("checkpoint-bytes", "64KiB");
    node.set("evict-above", "300KiB").set("offload-above", "0").set(HTTP.0, HTTP.1)
}

async fn start(backup: &Backup, configure: impl FnOnce(&mut Node) -> &mut Node) -> Cluster {
    let mut cluster = Cluster::stopped(&[]);
    configure(share(&mut cluster.rw, backup)).start().await;
    cluster
}

/// Starts an RO whose files have other boundaries than the RW's.
async fn join(cluster: &Cluster, backup: &Backup, configure: impl FnOnce(&mut Node) -> &mut Node) -> Node {
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    configure(share(&mut ro, backup).set("evict-above", "370KiB")).start().await;
    ro.attached().await;
    ro
}

async fn until(node: &Node, what: &str, condition: impl Fn(&HistoryStatus) -> bool) -> HistoryStatus {
    node.until(what, |report| report.history.as_ref().is_some_and(&condition)).await.history.unwrap()
}

async fn until_error(node: &Node, text: &str) -> HistoryStatus {
    until(node, text, |status| status.offload_error.as_ref().is_some_and(|error| error.contains(text))).await
}

/// Waits until the node has only stubs, and no problem with them.
async fn offloaded(node: &Node) -> HistoryStatus {
    until(node, "it has offloaded every file", |status| {
        (status.files, status.corrupt_files, &status.offload_error) == (0, 0, &None)
            && status.offloaded_bytes > 0
            && files(node).iter().all(|file| !file.exists())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a3_a_truncate_frees_the_archive_and_each_node_follows_once_it_has_applied_it() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw.set("log-keep-bytes", "1GiB")).await;
    let mut ro = join(&cluster, &backup, |ro| ro.unset("offload-above")).await;
    fill(&cluster, 0..200).await;
    cluster.rw.on_an_ros_disk(archived(&cluster.rw).await).await;
    until(&ro, "it has files", |status| status.entries > 400).await;
    offloaded(&cluster.rw).await;
    ro.kill();
    let before = backup.files();
    let client = cluster.unrecorded_client().await;
    for shard in SHARDS {
        client.truncate(&name(shard), seqno(110)).await.unwrap();
    }
    let first_is_replaced = |node: &Node| name_of(&files(node)[0]) != name_of(&before[0]);
    until(&cluster.rw, "it has compacted", |_| first_is_replaced(&cluster.rw)).await;
    offloaded(&cluster.rw).await;
    cluster.rw.pause();

    // H3: the compacted files lack entries that this RO still serves.
    ro.set("offload-above", "0").start().await;
    until(&ro, "it offloads", |status| status.offloaded_files > 0).await;
    let scan = ro.direct().await.scan(&name("a"), seqno(0), 150, Eventual, PATIENCE).await.unwrap();
    assert_entries("a", &scan.entries, 0..150);
    cluster.rw.resume();
    until(&ro, "it has moved its stubs", |_| first_is_replaced(&ro)).await;
    let exact: usize = (110..200).flat_map(|seqno| SHARDS.map(|shard| data(shard, seqno).len())).sum();
    ro.until("it has recounted", |status| status.data_bytes == exact as u64).await;

    let total = size(&before);
    backup.next_checkpoint(&cluster.rw).await;
    backup.make_prunable(&cluster.rw, Lsn::ZERO).await;
    backup.prune(0).await;
    assert!(!before[0].exists() && size(&before) < total - 200_000);
    backup.verify(0).await;
    cluster.crash_rw().await;
    assert_serves(&cluster.rw, 110..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a3_small_files_are_merged_in_the_archive_and_a_stopped_ro_survives_their_prune() {
    let backup = Backup::new();
    let cluster = start(&backup, |rw| rw.set("log-keep-bytes", "1GiB").set(TINY[0].0, TINY[0].1)).await;
    let mut ro = join(&cluster, &backup, |ro| ro.set("evict-above", "200KiB")).await;
    fill(&cluster, 0..80).await;
    until(&ro, "it offloads", |status| status.offloaded_files > 0).await;
    ro.kill();
    let first = backup.files().remove(0);
    fill(&cluster, 80..500).await;
    until(&cluster.rw, "it has merged", |_| name_of(&files(&cluster.rw)[0]).to > name_of(&first).to).await;
    offloaded(&cluster.rw).await;
    backup.next_checkpoint(&cluster.rw).await;
    backup.make_prunable(&cluster.rw, Lsn::ZERO).await;
    backup.prune(0).await;
    assert!(!first.exists());
    ro.start().await;
    let is_archived = |file: &PathBuf| backup.files().iter().any(|copy| copy.file_name() == file.file_name());
    until(&ro, "it has moved its stubs", |_| files(&ro).iter().all(is_archived)).await;
    assert_serves(&ro, 0..500).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a5_the_history_outgrows_the_disk_and_is_not_brought_back_onto_it() {
    let (backup, dir) = (Backup::new(), tempfile::tempdir().unwrap());
    let Some(disk) = mount_small_disk(&dir.path().join("disk"), 20 << 20) else { return };
    let mut cluster = start(&backup, |rw| {
        rw.set("data-dir", disk.path().join("rw").display()).set("log-keep-bytes", "1MiB");
        rw.set("evict-above", "1MiB")
            .set("offload-above", "2MiB")
            .set("entry-bytes-max", "128KiB")
            .set("ring-bytes", "1MiB")
    })
    .await;
    let client = cluster.unrecorded_client().await;
    let shard = name("large");
    let large = |seqno| {
        let mut bytes = vec![0; 100_000];
        fastrand::Rng::with_seed(seqno).fill(&mut bytes);
        Bytes::from(bytes)
    };
    for seqno in 0..240 {
        let (_, lsn) = client.append(&shard, large(seqno)).await.unwrap();
        eventually("checkpoints keep the log short", async || {
            let (from, bytes) = match headwater_wal::checkpoint::list(&cluster.rw.data_dir()).unwrap().first()
            {
                Some((from, file)) => (*from, file.metadata().ok()?.len()),
                None => (Lsn::ZERO, 0),
            };
            // No checkpoint is due until the log has grown by the size of the previous one.
            (lsn.since(from) < bytes.max(2 << 20)).then_some(())
        })
        .await;
        let keeps_up =
            |status: &HistoryStatus| lsn.since(status.end) < 2 << 20 && status.disk_bytes < 4 << 20;
        until(&cluster.rw, "eviction and offloading keep up", keeps_up).await;
    }
    let is_within =
        |status: &HistoryStatus| status.offloaded_bytes > 18 << 20 && status.disk_bytes < 2200 << 10;
    until(&cluster.rw, "it is within its limit", is_within).await;
    cluster.rw.kill();
    cluster.rw.set("offload-above", "off").start().await;
    assert!(until_error(&cluster.rw, "do not fit").await.offloaded_bytes > 18 << 20);
    for from in (0..240).step_by(40) {
        let scan = cluster.rw.direct().await.scan(&shard, seqno(from), 40, Strong, PATIENCE).await.unwrap();
        assert!(scan.entries.iter().map(|entry| entry.data.clone()).eq((from..from + 40).map(large)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a4_a_new_ro_also_uses_the_files_after_its_checkpoint() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw).await;
    fill(&cluster, 0..100).await;
    offloaded(&cluster.rw).await;
    backup.next_checkpoint(&cluster.rw).await;
    cluster.rw.set("checkpoint-bytes", "1GiB").set("log-keep-bytes", "1GiB");
    cluster.crash_rw().await;
    fill(&cluster, 100..200).await;
    let end = offloaded(&cluster.rw).await.end;
    let mut ro = join(&cluster, &backup, |ro| ro.unset("evict-above")).await;
    assert_serves(&ro, 0..200).await;
    let status = ro.history_status().await;
    assert!(status.end >= end && status.written_bytes == 0, "{status:?}");
    ro.restart().await;
    ro.attached().await;
    assert_serves(&ro, 0..200).await;
}
