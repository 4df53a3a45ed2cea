//! Nodes whose logs diverge. They find the exact point of divergence, and recover without an operator (E1,
//! E2).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use headwater_client::{Cas, Promotion};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Consistency, Lsn};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, NodeExt, files_in, shard, start_lsn};
use headwater_tests::promotion::promote;
use headwater_tests::proxy::Mode;

/// The size of a segment file's header.
const HEADER_BYTES: u64 = 4096;

fn newest_segment(data_dir: &Path) -> PathBuf {
    let segments = files_in(data_dir, "wal").into_iter();
    let used = segments
        .filter(|path| fs::read(path).unwrap()[HEADER_BYTES as usize..].iter().any(|byte| *byte != 0));
    used.max().unwrap()
}

/// Erases the log from `lsn` on, like a crash with `fsync` off or with a disk that ignores flushes.
fn erase_log_from(node: &Node, lsn: Lsn) {
    let segment = newest_segment(&node.data_dir());
    let first: u64 = start_lsn(&segment);
    let at = HEADER_BYTES + (lsn.get() - first);
    let bytes = fs::metadata(&segment).unwrap().len() - at;
    let file = File::options().write(true).open(&segment).unwrap();
    file.write_all_at(&vec![0; bytes as usize], at).unwrap();
    // This file would show that the records had been flushed.
    fs::remove_file(node.data_dir().join("log.flushed")).unwrap();
}

fn quarantine(node: &Node, what: &str) -> bool {
    node.data_dir().join(format!("{what}-1")).is_dir()
}

/// The RO has applied a record that the restarted RW has lost, a hazard known from PostgreSQL's streaming
/// replication. The RO must detect that exact record, and must not just resume streaming.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_ahead_of_a_restarted_rw_is_quarantined_and_rebuilt() {
    // With fsync on, the ROs keep their logs instead: `failover.rs`.
    let mut cluster = Cluster::start(&[("fsync", "off")], &["shm", "tcp"]).await;
    let client = cluster.rw.client(PATIENCE).await;
    let (_, kept) = client.append(&shard("kept"), "one".into()).await.unwrap();
    let (_, lost) = client.append(&shard("lost"), "two".into()).await.unwrap();
    for ro in &cluster.ros {
        ro.until("it has applied both", |status| status.positions.applied >= Some(lost)).await;
    }
    cluster.rw.kill();
    erase_log_from(&cluster.rw, kept);
    cluster.history().waive("the RW's disk forgot an acknowledged write");
    cluster.rw.start().await;
    cluster.rw.client(PATIENCE).await.append(&shard("other"), "three".into()).await.unwrap();
    for ro in &cluster.ros {
        ro.logged(&format!("the RO's last record ends at LSN {lost}")).await;
        ro.attached().await;
        assert!(quarantine(ro, "diverged"), "what it had is kept for people");
    }
    cluster.assert_equal().await;
    let gone =
        cluster.ros[0].connect().await.head(&shard("lost"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(gone.entry, None);
}

/// S3: the RO never applied the records that the RW lost, so it drops them and needs no rebuild.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_drops_unflushed_records_that_the_next_rw_lacks() {
    let mut cluster = Cluster::start(&[("commit", "received 2")], &["shm", "tcp"]).await;
    let client = cluster.rw.client(PATIENCE).await;
    let (_, kept) = client.append(&shard("kept"), "one".into()).await.unwrap();
    // Only one of two required ROs receives the write, so it stays invisible.
    cluster.ros[1].pause();
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { client.append(&shard("waits"), "two".into()).await }
    });
    cluster.ros[0].until("it has received it", |status| status.positions.received > Some(kept)).await;
    let applied = cluster.ros[0].status().await.positions.applied;
    assert!(applied <= Some(kept), "{applied:?}");
    // It also stays unapplied after the RO restarts from its own disk.
    let received = cluster.ros[0].status().await.positions.received;
    cluster.rw.on_an_ros_disk(received.unwrap()).await;
    cluster.ros[0].restart().await;
    let status = cluster.ros[0].status().await;
    assert!(status.positions.applied <= Some(kept) && status.positions.received == received, "{status:?}");
    cluster.rw.kill();
    waiting.abort();
    erase_log_from(&cluster.rw, kept);
    cluster.ros[1].resume();
    cluster.rw.start().await;
    cluster.all_attached().await;
    assert!(!quarantine(&cluster.ros[0], "diverged"));
    cluster.rw.client(PATIENCE).await.append(&shard("other"), "three".into()).await.unwrap();
    cluster.assert_equal().await;
    let gone =
        cluster.ros[0].connect().await.head(&shard("waits"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(gone.entry, None, "it was acknowledged to nobody, and nobody has it");
}

/// E2, E4: an RO has an acknowledged write that it does not know to be committed, followed by a record that
/// the RW loses. It must keep the former, because the restarted RW may fail before it can ship that
/// write again.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_records_that_the_rw_lost_keeps_earlier_acknowledged_writes() {
    // The lease is long enough for the first RO's link to stay open while it is blocked.
    let flags = [("commit", "received 2"), ("lease", "4s")];
    let (mut cluster, network) = Cluster::start_behind_proxy(&flags).await;
    cluster.rw.terminate();
    cluster.rw.exited().await;
    let disk = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    cluster.rw.start().await;
    let mut first = Node::ro(cluster.dir.path(), "ro0", network.address(), "tcp");
    first.start().await;
    cluster.ros.push(first);
    cluster.add_ro("shm").await;
    let [ro, other] = &cluster.ros[..] else { panic!("two ROs") };
    ro.until("it knows of the other", |status| status.members.nodes.len() == 3).await;

    // The paused RO delays the first write's commit, and the hung disk the second's. So the first can be
    // acknowledged without `ro` receiving its commit LSN.
    other.pause();
    let begun = ro.status().await.positions.received;
    let connection = cluster.rw.connect().await;
    let write = |name, bytes| {
        let (connection, data) = (connection.clone(), vec![1; bytes].into());
        tokio::spawn(async move { connection.compare_and_set(&shard(name), None, data, PATIENCE).await })
    };
    // Larger than the 8,000 bytes that the proxy forwards after the restart.
    let acknowledged = write("acknowledged", 16_000);
    ro.until("it has received the first", |status| status.positions.received > begun).await;
    let first = ro.status().await.positions.received;
    cluster.rw.until("it is flushed", |status| status.positions.flushed >= first).await;
    disk.set_disk_hangs(true);
    let lost = write("lost", 1);
    ro.until("it has received the second", |status| status.positions.received > first).await;
    network.set(Mode::HeldOf(ro.pid()));
    other.resume();
    let Cas::Committed(_, lsn) = acknowledged.await.unwrap().unwrap() else { panic!("nobody else writes") };
    assert_eq!(Some(lsn), first);
    assert!(ro.status().await.positions.applied < first);

    cluster.rw.kill();
    lost.abort();
    cluster.ros[1].kill();
    disk.set_disk_hangs(false);
    network.set(Mode::HeldAfter(8_000));
    cluster.rw.start().await;
    let epoch = cluster.rw.status().await.epoch;
    let ro = &cluster.ros[0];
    let follows = |status: &NodeStatus| {
        status.epoch == epoch && status.upstream.as_ref().is_some_and(|rw| rw.connected)
    };
    ro.until("it follows the RW again", follows).await;
    cluster.rw.kill();
    let promoted = promote(&ro.client(PATIENCE).await, &Promotion::default()).await;
    let has_it = promoted.result().from >= lsn;
    assert!(has_it, "{promoted:?} lacks what was acknowledged at {lsn}");
}

/// E4: all nodes crash, and the RW's disk is lost. The RO must keep the records past its last known commit
/// LSN, because they may have been acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn the_unflushed_end_of_an_ros_log_survives_the_crash_of_all() {
    let mut cluster = Cluster::start(&[("commit", "flushed 1")], &["shm"]).await;
    let client = cluster.rw.client(PATIENCE).await;
    let (_, acknowledged) = client.append(&shard("s"), "one".into()).await.unwrap();
    cluster.rw.kill();
    cluster.ros[0].kill();
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    cluster.ros[0].start().await;
    let status = cluster.ros[0].status().await;
    assert!(status.positions.received >= Some(acknowledged), "{status:?}");
    let client = cluster.ros[0].client(PATIENCE).await;
    promote(&client, &Promotion::default()).await;
    assert_eq!(cluster.ros[0].status().await.role, Role::Rw);
    // It keeps `flushed 1` (F21), and has no RO.
    assert_eq!(cluster.ros[0].cli("commit-mode local").json().await.0, 0);
    let head =
        cluster.ros[0].connect().await.head(&shard("s"), Consistency::Eventual, PATIENCE).await.unwrap();
    assert_eq!(&head.entry.unwrap().data[..], b"one");
}

/// An RO whose segment is corrupt, truncated or missing quarantines its log, and resynchronizes from the RW.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_corrupt_files_resynchronizes() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    let client = cluster.rw.client(PATIENCE).await;
    for n in 0..200 {
        client.append(&shard(&format!("s{}", n % 7)), vec![1; 1000].into()).await.unwrap();
    }
    let (_, last) = client.append(&shard("s"), "last".into()).await.unwrap();
    cluster.ros[0].until("it has everything", |status| status.positions.applied >= Some(last)).await;
    for damage in ["flipped", "short", "missing", "header"] {
        let ro = &mut cluster.ros[0];
        ro.terminate();
        ro.exited().await;
        let first = ro.data_dir().join(format!("{:020}.wal", 0));
        let file = File::options().write(true).open(&first).unwrap();
        match damage {
            "flipped" => file.write_all_at(&[0xa5; 16], HEADER_BYTES + 5000).unwrap(),
            "short" => file.set_len(HEADER_BYTES + 5000).unwrap(),
            "missing" => fs::remove_file(&first).unwrap(),
            _ => file.write_all_at(&[0xa5; 16], 100).unwrap(),
        }
        ro.start().await;
        ro.attached().await;
        ro.until("it has everything again", |status| status.positions.applied >= Some(last)).await;
        cluster.assert_equal().await;
    }
    assert!(cluster.ros[0].data_dir().join("damaged-4").is_dir());
}

/// The warning appears in both the log and the status.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_warns_if_fsync_is_off() {
    let cluster = Cluster::start(&[("fsync", "off")], &[]).await;
    assert!(cluster.rw.log().contains("UNSAFE: fsync is off"));
    assert!(cluster.rw.status().await.fsync_off);
    cluster.rw.client(PATIENCE).await.append(&shard("s"), "one".into()).await.unwrap();
}
