//! Data directories that are full, in use, read-only, corrupt or of another cluster.

mod btrfs;
mod direct_io;
mod headroom;
mod reserve;

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use headwater_client::{Cas, ClientError, Promotion};
use headwater_protocol::status::ProblemKind;
use headwater_protocol::{Consistency, Error, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, program, report_skipped};
use headwater_tests::history::Connection;
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{NodeExt, shard, until_cleared, until_shown};
use headwater_tests::small_disk::SmallDisk;
use headwater_tests::snapshot::snapshot;

use crate::fixtures::disk::small_disk;

async fn append(rw: &Connection, expected: Option<Seqno>) -> Result<Cas, ClientError> {
    rw.compare_and_set(&shard("s"), expected, Bytes::from(vec![5; 10_000]), PATIENCE).await
}

/// Writes until the disk is full, and returns the head.
async fn fill(rw: &Connection, mut head: Option<Seqno>) -> Seqno {
    loop {
        match append(rw, head).await {
            Ok(Cas::Committed(seqno, _)) => head = Some(seqno),
            Err(ClientError::Refused(Error::DiskFull)) => return head.expect("there was room for one"),
            // The next segment is still being created.
            Err(ClientError::Refused(Error::Overloaded(_))) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// W5: the RW rejects a write before it enters the log, and names the cause. Reads continue, and writes
/// resume automatically once there is space.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_with_a_full_disk_rejects_writes_serves_reads_and_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, ballast)) = small_disk(dir.path()) else { return };
    let data_dir = disk.path().join("data").display().to_string();
    let mut cluster = Cluster::start(&[("data-dir", &data_dir)], &["shm", "tcp"]).await;
    let rw = cluster.rw.connect().await;
    let head = fill(&rw, None).await;
    cluster.rw.until("it says that its disk is full", |status| status.disk_full).await;
    cluster.rw.logged("disk full; rejecting writes").await;
    for node in cluster.nodes() {
        let seen = node.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
        assert_eq!(seen.entry.unwrap().seqno, head, "on {}", node.address());
    }
    // A restart on the full disk recovers exactly the accepted writes.
    cluster.rw.restart().await;
    cluster.all_attached().await;
    let rw = cluster.rw.connect().await;
    let seen = rw.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(seen.entry.unwrap().seqno, head);
    let head = fill(&rw, Some(head)).await;

    fs::remove_file(&ballast).unwrap();
    let heals = || async {
        match append(&rw, Some(head)).await {
            Ok(Cas::Committed(seqno, _)) => Some(seqno),
            Err(ClientError::Refused(Error::DiskFull | Error::Overloaded(_))) => None,
            other => panic!("{other:?}"),
        }
    };
    let next = eventually("there is room again, and it is taken", heals).await;
    assert_eq!(Some(next), head.next());
    cluster.rw.until("it has room again", |status| !status.disk_full).await;
    let ours = snapshot(&rw, Consistency::Strong, PATIENCE).await.unwrap();
    for ro in &cluster.ros {
        let theirs = ro.state().await;
        assert!(ours == theirs, "{} differs", ro.address());
    }
    drop(cluster);
}

/// A switchover is the way off a full disk, so the log always has room for its close record.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_with_a_full_disk_switches_over_without_loss() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, _)) = small_disk(dir.path()) else { return };
    let data_dir = disk.path().join("data").display().to_string();
    let cluster = Cluster::start(&[("data-dir", &data_dir)], &["tcp"]).await;
    let rw = cluster.rw.connect().await;
    let mut head = fill(&rw, None).await;
    // Ever smaller entries use up the rest of the log's space.
    for bytes in (0..10_000).step_by(8).rev() {
        match rw.compare_and_set(&shard("s"), Some(head), vec![5; bytes].into(), PATIENCE).await {
            Ok(Cas::Committed(seqno, _)) => head = seqno,
            Err(ClientError::Refused(Error::DiskFull)) => {}
            other => panic!("{other:?}"),
        }
    }

    let switchover = Promotion { to: Some("ro0".into()), in_order: true, ..Promotion::default() };
    assert!(cluster.client().await.promote(&switchover).await.unwrap().whole);
    let written = append(&cluster.ros[0].connect().await, Some(head)).await;
    assert!(matches!(written, Ok(Cas::Committed(..))), "{written:?}");
    cluster.rw.logged("close record written").await;
    drop(cluster);
}

/// W4: the position that an RO reports is on its disk, even if the disk was full when its link closed.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_a_full_disk_resumes_without_a_hole_in_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let Some((disk, ballast)) = small_disk(dir.path()) else { return };
    let mut cluster = Cluster::start(&[], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "shm");
    ro.set(HTTP.0, HTTP.1).set("data-dir", disk.path().join("data").display()).start().await;
    ro.attached().await;
    cluster.ros.push(ro);
    let rw = cluster.rw.connect().await;
    let mut head = None;
    let mut write = async || match append(&rw, head).await.unwrap() {
        Cas::Committed(seqno, _) => head = Some(seqno),
        other => panic!("{other:?}"),
    };
    let fill = async || {
        // The RO slows down within its headroom. A backlog could exceed the space that the ballast frees.
        if cluster.ros[0].status().await.positions.received >= cluster.rw.status().await.positions.visible {
            write().await;
        }
        cluster.ros[0].log().contains("disk full; replication waits for space").then_some(())
    };
    eventually("the RO's disk is full", fill).await;
    until_shown(&cluster.ros[0], ProblemKind::DiskFull).await;
    // When the link closes, the RO has these writes only in memory.
    for _ in 0..20 {
        write().await;
    }
    cluster.rw.restart().await;
    cluster.ros[0].logged("link to the RW closed").await;
    fs::remove_file(&ballast).unwrap();
    cluster.all_attached().await;
    until_cleared(&cluster.ros[0], ProblemKind::DiskFull).await;
    let rw = cluster.rw.connect().await;
    assert!(matches!(append(&rw, head).await, Ok(Cas::Committed(..))));

    cluster.ros[0].restart().await;
    cluster.all_attached().await;
    assert!(!cluster.ros[0].log().contains("log quarantined"), "its log has a hole");
    let ours = snapshot(&rw, Consistency::Strong, PATIENCE).await.unwrap();
    let theirs = cluster.ros[0].state().await;
    assert!(ours == theirs);
    drop(cluster);
}

/// Starts a node that must fail, and returns its log.
async fn fails_to_start(node: &mut Node) -> String {
    node.spawn();
    let status = node.exited().await;
    assert!(!status.success(), "{status}");
    node.log()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_cannot_share_a_data_directory() {
    let cluster = Cluster::start(&[], &[]).await;
    let data_dir = cluster.rw.data_dir();
    let mut second = Node::rw(cluster.dir.path(), "second");
    second.set("data-dir", data_dir.display());
    let said = fails_to_start(&mut second).await;
    assert!(said.contains(&format!("{} is in use by another process", data_dir.display())), "{said}");
    assert!(append(&cluster.rw.connect().await, None).await.is_ok(), "the first is not disturbed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_written_is_named() {
    let dir = tempfile::tempdir().unwrap();
    // A file where a directory should be stops even a superuser.
    let path = dir.path().join("file");
    fs::write(&path, "not a directory").unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("data-dir", path.join("data").display());
    let said = fails_to_start(&mut node).await;
    assert!(said.contains(path.to_str().unwrap()) && said.contains("not writable"), "{said}");

    let forbidden = dir.path().join("forbidden");
    fs::create_dir(&forbidden).unwrap();
    fs::set_permissions(&forbidden, Permissions::from_mode(0o500)).unwrap();
    if rustix::process::geteuid().is_root() {
        node.run(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/disk/unprivileged"))
            .set_variable("PROGRAM", program("rw-node"));
    }
    node.set("data-dir", forbidden.join("data").display());
    let said = fails_to_start(&mut node).await;
    assert!(said.contains(forbidden.to_str().unwrap()), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_another_cluster_is_not_touched() {
    let mut cluster = Cluster::start(&[("cluster", "north")], &[]).await;
    append(&cluster.rw.connect().await, None).await.unwrap();
    cluster.rw.shut_down().await;
    let rw = &mut cluster.rw;
    let said = fails_to_start(rw.set("cluster", "south")).await;
    assert!(said.contains("belongs to the cluster 'north', not 'south'"), "{said}");
    // The segment size is fixed when the log is created, so a different setting does no harm.
    rw.set("cluster", "north").set("segment-bytes", "128KiB").start().await;
    let head = rw.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
    assert!(head.entry.is_some());
}

/// The segment files, in the log's order.
fn segments(data_dir: &Path) -> Vec<PathBuf> {
    let mut segments: Vec<_> = fs::read_dir(data_dir)
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|path| path.is_file() && path.metadata().unwrap().len() > 4096)
        .collect();
    segments.sort();
    segments
}

/// Corruption of flushed data prevents the start, because truncating the log there would lose acknowledged
/// writes.
#[tokio::test(flavor = "multi_thread")]
async fn corruption_in_the_middle_of_the_log_is_reported_and_prevents_startup() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.connect().await;
    let mut head = None;
    for _ in 0..30 {
        match append(&rw, head).await.unwrap() {
            Cas::Committed(seqno, _) => head = Some(seqno),
            other => panic!("{other:?}"),
        }
    }
    cluster.rw.kill();
    let segments = segments(&cluster.rw.data_dir());
    assert!(segments.len() > 3, "{segments:?}");
    let damaged = &segments[1];
    let file = File::options().read(true).write(true).open(damaged).unwrap();
    let (mut byte, middle) = ([0], file.metadata().unwrap().len() / 2);
    file.read_exact_at(&mut byte, middle).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], middle).unwrap();

    let said = fails_to_start(&mut cluster.rw).await;
    assert!(said.contains("the log is corrupt at LSN"), "{said}");
    assert!(said.contains(damaged.to_str().unwrap()) && said.contains("(byte "), "{said}");
    // The failed start has not truncated the log: with the byte restored, all entries are there.
    file.write_all_at(&byte, middle).unwrap();
    cluster.rw.start().await;
    let seen = cluster.rw.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(seen.entry.map(|entry| entry.seqno), head);
}
