//! W12: a disk that the node's own data has filled can be emptied.

use std::time::Duration;

use headwater_client::{Commit, RetentionPolicy};
use headwater_protocol::Consistency::Strong;
use headwater_protocol::Lsn;
use headwater_protocol::status::NodeStatus;
use headwater_tests::kit::flags::{HTTP, LONG_LEASES};
use headwater_tests::kit::threads::{Trace, named};
use headwater_tests::kit::{
    ClusterExt, NodeExt, committed, files_in, mount_small_disk, seqno, shard as name, start_lsn,
    until_cleared, until_shown,
};

use super::*;
use crate::fixtures::erase::copies;

const DISK_BYTES: u64 = 12 << 20;

fn disk(dir: &Path, name: &str) -> Option<(SmallDisk, String)> {
    let disk = mount_small_disk(&dir.join(name), DISK_BYTES as _)?;
    let data_dir = disk.path().join("data").display().to_string();
    Some((disk, data_dir))
}

/// Appends incompressible entries to five shards under `prefix`, up to `bytes` in total. Returns how much was accepted.
async fn append_until_refused(rw: &Node, prefix: &str, bytes: u64) -> u64 {
    let rw = rw.direct().await;
    let mut random = fastrand::Rng::with_seed(bytes);
    let mut written = 0;
    // The smaller entries use up the last of the space.
    for (size, attempts) in [(3000, u32::MAX), (0, 200)] {
        for _ in 0..attempts {
            if written >= bytes {
                break;
            }
            let commit = (0..5).fold(Commit::new(), |commit, shard| {
                commit.append(
                    &name(&format!("{prefix}{shard}")),
                    Vec::from_iter((0..size).map(|_| random.u8(..))),
                )
            });
            match rw.commit(&commit, PATIENCE).await {
                Ok(_) => written += 5 * size,
                Err(ClientError::Refused(Error::DiskFull)) => break,
                // The next segment is being created.
                Err(ClientError::Refused(Error::Overloaded(_))) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
    written
}

/// Appends until the refusals have outlasted the checkpoints that free the log.
async fn fill_up(rw: &Node) {
    while append_until_refused(rw, "rest/", DISK_BYTES).await > 0 {
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

/// Appends `bytes`, as the node frees the space for them.
async fn append_all(rw: &Node, prefix: &str, mut bytes: u64) {
    eventually("the appends fit", async || {
        bytes = bytes.saturating_sub(append_until_refused(rw, prefix, bytes).await);
        (bytes == 0).then_some(())
    })
    .await;
}

/// Keeps the disk full until the history files hold only live entries. Their format adds about a twentieth.
async fn until_compacted(rw: &Node) {
    eventually("the space of the removed entries is freed", async || {
        append_until_refused(rw, "new/", DISK_BYTES).await;
        let report = rw.status().await;
        (report.history.unwrap().disk_bytes < report.data_bytes / 100 * 106).then_some(())
    })
    .await;
}

/// The paths and contents of the segments that start before `end`, oldest first.
fn segments_before(data_dir: &str, end: Lsn) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths = files_in(Path::new(data_dir), "wal");
    paths.retain(|path| start_lsn(path) < end.get());
    assert!(!paths.is_empty());
    paths.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

/// No checkpoint is due by the default `checkpoint_bytes`, and each removal takes only a fifth of each history file.
#[tokio::test(flavor = "multi_thread")]
async fn w12_each_kind_of_removal_empties_disks_that_history_has_filled() {
    let dir = tempfile::tempdir().unwrap();
    let Some(((_rw_disk, rw_dir), (_ro_disk, ro_dir))) = disk(dir.path(), "rw").zip(disk(dir.path(), "ro"))
    else {
        return;
    };
    let mut cluster = Cluster::start(&[HTTP, ("data-dir", &rw_dir), ("evict-above", "128KiB")], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set("data-dir", ro_dir).set("evict-above", "128KiB").start().await;
    cluster.ros.push(ro);
    append_all(&cluster.rw, "old/", 8 << 20).await;
    cluster.rw.until("it takes appends", |status| !status.disk_full).await;
    until_shown(&cluster.rw, ProblemKind::DiskLow).await;

    for round in 0..3 {
        fill_up(&cluster.rw).await;
        if round == 1 {
            cluster.crash_rw().await;
            append_until_refused(&cluster.rw, "rest/", DISK_BYTES).await;
        }
        let client = cluster.unrecorded_client().await;
        let full = cluster.rw.status().await.data_bytes;
        match round {
            0 => _ = client.delete(&name("old/0")).await.unwrap(),
            1 => {
                let head = client.head(&name("old/1"), Strong).await.unwrap().entry.unwrap().seqno;
                client.truncate(&name("old/1"), head).await.unwrap();
            }
            _ => _ = client.set_retention(&RetentionPolicy::new("old/2").with_max_entries(1)).await.unwrap(),
        }
        cluster.rw.until("the entries are removed", |status| status.data_bytes < full - (1600 << 10)).await;
        // Not all of that is certain to fit again: the last appends may have gone into the headroom, which also grows
        // with the largest history file.
        append_all(&cluster.rw, "new/", 600 << 10).await;
        until_compacted(&cluster.rw).await;
    }
    let kept = async |node: &Node| {
        node.direct().await.scan(&name("old/4"), seqno(0), 100_000, Strong, PATIENCE).await.unwrap().entries
    };
    let entries = kept(&cluster.rw).await;
    assert!(entries.len() > 500 && entries == kept(&cluster.ros[0]).await);
    drop(cluster);
}

/// The disk has no room for two checkpoints until the deletion, which only a restart follows.
#[tokio::test(flavor = "multi_thread")]
async fn w12_one_deletion_empties_a_disk_that_the_log_has_filled() {
    let dir = tempfile::tempdir().unwrap();
    let Some((_disk, data_dir)) = disk(dir.path(), "rw") else { return };
    let mut cluster = Cluster::start(&[HTTP, ("data-dir", &data_dir)], &[]).await;
    append_all(&cluster.rw, "kept/", 1).await;
    assert!(append_until_refused(&cluster.rw, "old/", DISK_BYTES).await > DISK_BYTES / 3);
    // Each start needs a segment.
    for _ in 0..3 {
        cluster.crash_rw().await;
        until_shown(&cluster.rw, ProblemKind::DiskFull).await;
    }
    let rw = cluster.rw.direct().await;
    let shard = name("old/0");
    let excuse = rw.commit(&Commit::new().truncate(&shard, seqno(1)).append(&shard, "more"), PATIENCE).await;
    assert_eq!(excuse, Err(ClientError::Refused(Error::DiskFull)));
    let deletion = (0..5).fold(Commit::new(), |commit, shard| commit.delete(&name(&format!("old/{shard}"))));
    _ = rw.commit(&deletion, PATIENCE).await.unwrap();
    let old_log = segments_before(&data_dir, cluster.rw.status().await.positions.flushed.unwrap());
    cluster.crash_rw().await;
    let is_deleted = async || old_log.iter().all(|(path, _)| !path.exists()).then_some(());
    eventually("the log is deleted", is_deleted).await;
    until_cleared(&cluster.rw, ProblemKind::DiskFull).await;

    // Recovery also works from the older checkpoint, through the record that the RW has added. The log is left as by a
    // crash during its deletion.
    cluster.rw.kill();
    old_log[old_log.len() / 3..].iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    fs::write(&headwater_wal::checkpoint::list(data_dir.as_ref()).unwrap()[0].1, "corrupt").unwrap();
    cluster.rw.start().await;
    assert_eq!(cluster.rw.status().await.entries, 5);
    // The deletion needs a second checkpoint. The new entries fit only if that does not hold another copy of them.
    eventually("the rest of the log is deleted", is_deleted).await;
    append_all(&cluster.rw, "new/", DISK_BYTES / 3).await;
    drop(cluster);
}

/// Leaves 4 MiB. That is room for the live entries of [`write_backlog`], but not for the log of 300 commits.
fn add_ballast(disk: &SmallDisk) {
    fs::write(disk.path().join("ballast"), vec![0; 8 << 20]).unwrap();
}

/// Writes commits of 15 kB that leave one entry.
async fn write_backlog(cluster: &Cluster, commits: u64) {
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    for next in 0..commits {
        committed(&client, Commit::new().append(&shard, vec![7; 15_000]).truncate(&shard, seqno(next))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn w12_an_ro_receives_no_faster_than_it_frees_space() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, data_dir)) = disk(dir.path(), "ro") else { return };
    add_ballast(&disk);
    let cluster = Cluster::start(&[], &[]).await;
    write_backlog(&cluster, 400).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set("data-dir", data_dir).set("disk-headroom", "3MiB").start().await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    assert!(ro.log().contains("replication slows down"));
}

/// A checkpoint waits until the applied records are flushed, so they must all fit on the disk.
#[tokio::test(flavor = "multi_thread")]
async fn w12_an_ro_with_a_slow_disk_queues_no_more_log_than_it_has_space_for() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, data_dir)) = disk(dir.path(), "ro") else { return };
    let cluster = Cluster::start(&[LONG_LEASES[0]], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set("data-dir", data_dir).start().await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    add_ballast(&disk);
    let has_noticed =
        |status: &NodeStatus| status.health.disk.is_some_and(|disk| disk.available_bytes < 4 << 20);
    ro.until("it has measured the disk again", has_noticed).await;
    let writer = named(ro.pid(), &["wal-copy"]);
    let Some(stall) = Trace::attach(&writer, "inject=fdatasync:delay_enter=600s").await else { return };
    write_backlog(&cluster, 300).await;
    drop(stall);
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
}

/// When a link ends, the RO takes all that its ring buffer holds.
#[tokio::test(flavor = "multi_thread")]
async fn w12_the_headroom_of_an_ro_has_space_for_its_ring_buffer() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, data_dir)) = disk(dir.path(), "ro") else { return };
    add_ballast(&disk);
    // The disk has space for one ring buffer, so a busy machine must not end the link a second time.
    let mut cluster = Cluster::start(&[("ring-bytes", "2MiB"), ("lease", "3s")], &[]).await;
    write_backlog(&cluster, 400).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "shm");
    ro.set("data-dir", data_dir).start().await;
    ro.logged("replication slows down").await;
    cluster.rw.restart().await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn w12_an_ro_within_its_headroom_takes_all_that_a_failed_rw_has_sent() {
    let mut cluster = Cluster::start(&[("ring-bytes", "32MiB")], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "shm");
    ro.set("disk-headroom", "1000TiB").start().await;
    ro.attached().await;
    // At one segment per second, this would hold a failover up for minutes.
    append_all(&cluster.rw, "s/", 12 << 20).await;
    let sent = cluster.rw.status().await.positions.visible;
    // The last records may not have been shipped.
    append_all(&cluster.rw, "t/", 1 << 20).await;
    assert!(ro.log().contains("replication slows down"));
    cluster.rw.kill();
    ro.logged("link to the RW closed").await;
    assert!(ro.status().await.positions.received >= sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn w12_a_removal_commits_although_another_program_has_filled_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, data_dir)) = disk(dir.path(), "rw") else { return };
    let cluster = Cluster::start(&[("data-dir", &data_dir)], &[]).await;
    append_all(&cluster.rw, "s/", 200_000).await;
    fs::write(disk.path().join("ballast"), vec![0; DISK_BYTES as usize]).unwrap_err();
    append_until_refused(&cluster.rw, "s/", DISK_BYTES).await;
    for shard in 0..5 {
        cluster.unrecorded_client().await.delete(&name(&format!("s/{shard}"))).await.unwrap();
    }
    drop(cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn w12_a_full_disk_can_be_erased() {
    let dir = tempfile::tempdir().unwrap();
    let Some((_disk, data_dir)) = disk(dir.path(), "rw") else { return };
    let cluster = Cluster::start(&[("data-dir", &data_dir), ("evict-above", "128KiB")], &[]).await;
    let client = cluster.unrecorded_client().await;
    client.append(&name("secret"), crate::fixtures::history::data("secret", 0)).await.unwrap();
    append_all(&cluster.rw, "kept/", 8 << 20).await;
    fill_up(&cluster.rw).await;
    let entries = cluster.rw.status().await.entries;
    client.delete(&name("secret")).await.unwrap();
    assert_ne!(copies(data_dir.as_ref()).len(), 0);
    cluster.rw.cli("erase").expect_json(0).await;
    assert_eq!((copies(data_dir.as_ref()), cluster.rw.status().await.entries), (vec![], entries - 1));
    drop(cluster);
}
