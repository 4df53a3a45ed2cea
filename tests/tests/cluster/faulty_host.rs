//! Host faults: a flush that fails once (W5), a disk that hangs, and a wall clock that jumps.
//!
//! Killing a process leaves the page cache intact, so it cannot model a host crash. These tests check instead
//! that nothing is acknowledged or visible before the required flushes return. `tests/simulation` cuts power.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use headwater_client::Cas;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, ErrorKind, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, cli, shard};

/// The exit code of a node after a disk failure.
const EXIT_DISK_FAILED: Option<i32> = Some(74);
/// The deadline of a write that must time out with an unknown outcome.
const SHORT: Duration = Duration::from_millis(800);
const DAY: i64 = 24 * 60 * 60;

/// Restarts every node with its own fault injector.
async fn on_faulty_hosts(cluster: &mut Cluster) -> Vec<FaultyHost> {
    let mut hosts = Vec::new();
    for node in [&mut cluster.rw].into_iter().chain(&mut cluster.ros) {
        node.kill();
        hosts.push(FaultyHost::of(node, cluster.dir.path()));
        node.start().await;
    }
    cluster.all_attached().await;
    hosts
}

/// A second `fsync` could succeed although the first has lost data, so the node exits instead of retrying. No
/// node serves the writes that waited for the failed one.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_exits_after_a_failed_fsync_and_restarts_without_loss() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let hosts = on_faulty_hosts(&mut cluster).await;
    let shard = shard("s");
    let client = cluster.rw.client(PATIENCE).await;
    let (_, flushed) = client.append(&shard, "flushed".into()).await.unwrap();
    for ro in &cluster.ros {
        ro.until("it has applied it", |status| status.positions.applied >= Some(flushed)).await;
    }

    hosts[0].fail_one_flush();
    // A client would wait for the next RW.
    let (rw, head) = (cluster.rw.connect().await, Some(Default::default()));
    let unknown = rw.compare_and_set(&shard, head, "not flushed".into(), PATIENCE).await.unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::Indeterminate, "{unknown}");
    assert_eq!(cluster.rw.exited().await.code(), EXIT_DISK_FAILED);
    for ro in &cluster.ros {
        let seen = ro.connect().await.head(&shard, Consistency::Eventual, PATIENCE).await.unwrap();
        assert_eq!(seen.entry.unwrap().data, "flushed", "{}", ro.name());
    }
    cluster.rw.start().await;
    cluster.all_attached().await;
    cluster.assert_equal().await;

    // A write in the same batch as the epoch's first record would need no `fdatasync`.
    cluster.all_persisted().await;
    // A disk failure on an RO stops only that RO.
    hosts[1].fail_one_flush();
    let client = cluster.rw.client(PATIENCE).await;
    client.append(&shard, Bytes::from("flushed by the RW")).await.unwrap();
    assert_eq!(cluster.ros[0].exited().await.code(), EXIT_DISK_FAILED);
    client.append(&shard, "without the RO".into()).await.unwrap();
    cluster.ros[0].start().await;
    cluster.all_attached().await;
    cluster.assert_equal().await;
}

/// This shows that an acknowledged write is on the disks that its commit mode requires, and so would survive
/// a host crash.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_waits_for_a_hung_disk_is_neither_acknowledged_nor_visible() {
    let mut cluster = Cluster::start(&[("commit", "flushed 1")], &["shm"]).await;
    let hosts = on_faulty_hosts(&mut cluster).await;
    for (host, shard) in hosts.iter().zip(["rw", "ro"]) {
        let shard = ShardName::new(shard).unwrap();
        host.set_disk_hangs(true);
        let client = cluster.rw.client(SHORT).await;
        let unknown = client.compare_and_set(&shard, None, "x".into()).await.unwrap_err();
        assert_eq!(unknown.kind(), ErrorKind::Indeterminate, "{unknown}");
        for node in cluster.nodes() {
            let seen = node.connect().await.head(&shard, Consistency::Eventual, PATIENCE).await.unwrap();
            assert_eq!(seen.entry.map(|entry| entry.data), None, "{}", node.name());
        }
        host.set_disk_hangs(false);
        eventually("it is seen", async || {
            let seen = cluster.rw.connect().await.head(&shard, Consistency::Eventual, PATIENCE).await;
            seen.ok()?.entry
        })
        .await;
        cluster.all_attached().await;
    }
}

/// If the disk has been fast, a lone writer's session flushes inline. It must first send the responses to
/// earlier requests.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_does_not_wait_for_the_flush_of_a_later_write() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let hosts = on_faulty_hosts(&mut cluster).await;
    let (connection, shard) = (cluster.rw.connect().await, ShardName::new("s").unwrap());
    let mut head = None;
    let committed = |cas| match cas {
        Cas::Committed(seqno, _) => Some(seqno),
        other => panic!("{other:?}"),
    };
    for _ in 0..10 {
        for _ in 0..3 {
            let written = connection.compare_and_set(&shard, head, Bytes::new(), PATIENCE).await;
            head = committed(written.unwrap());
        }
        hosts[0].set_disk_hangs(true);
        let read = connection.head(&shard, Consistency::Strong, PATIENCE);
        let mut write = pin!(connection.compare_and_set(&shard, head, Bytes::new(), PATIENCE));
        // Both are sent at once.
        let seen = tokio::select! {
            biased;
            seen = read => seen.unwrap(),
            written = &mut write => panic!("{written:?} with a disk that hangs"),
        };
        assert_eq!(seen.entry.map(|entry| entry.seqno), head);
        hosts[0].set_disk_hangs(false);
        head = committed(write.await.unwrap());
    }
}

/// Each record's epoch and time.
fn times(node: &Node) -> Vec<(u64, u64)> {
    let records = cli("wal dump --json").arg(node.data_dir()).run_blocking().expect_code(0).json_lines();
    records
        .iter()
        .map(|record| (record["epoch"].as_u64().unwrap(), record["time_ms"].as_u64().unwrap()))
        .collect()
}

/// Only records and log lines use the wall clock. Record times follow its jumps, and otherwise never
/// decrease.
#[tokio::test(flavor = "multi_thread")]
async fn wall_clock_jumps_are_tolerated() {
    // The lease is long enough that only a clock jump could make a link time out.
    let mut cluster = Cluster::start(&[("lease", "1s")], &["shm", "tcp"]).await;
    let hosts = on_faulty_hosts(&mut cluster).await;
    // The RW's new epoch starts a day ahead of the first record.
    hosts[0].set_clock_off_by(DAY);
    cluster.crash_rw().await;
    hosts[0].set_clock_off_by(0);
    let links = || cluster.ros.iter().map(|ro| ro.log().matches("attached to the RW rw=").count()).sum();
    let (epoch, links_before): (_, usize) = (cluster.rw.status().await.epoch, links());
    let mut load = cluster.load(2);
    for _ in 0..2 {
        load.writer(&cluster.rw, 100).await;
    }
    for node in cluster.nodes() {
        load.reader(node).await;
    }
    // The third offset gives a date before 1970.
    for off_by in [-DAY, 400 * DAY, -100 * 365 * DAY, 0] {
        for host in &hosts {
            host.set_clock_off_by(off_by);
            load.writes(10).await;
        }
    }
    load.work(0, 51).await;
    load.stop().await.assert_linearizable();
    assert_eq!((cluster.rw.status().await.epoch, links()), (epoch, links_before), "nobody noticed");
    cluster.assert_equal().await;

    let times = times(&cluster.rw);
    let falls = times.windows(2).filter(|pair| pair[0].1 > pair[1].1).map(|pair| pair[0].1 - pair[1].1);
    assert!(falls.min().unwrap() > 1000 * DAY as u64 / 2);
    assert!(times.last().unwrap().1.abs_diff(times[0].1) < 1000 * DAY as u64 / 2, "the times have recovered");
    let of_epoch = |epoch: u64| times.iter().filter(move |(of, _)| *of == epoch).map(|(_, time)| *time);
    let jumped = of_epoch(epoch.get()).max().unwrap() - of_epoch(epoch.get()).min().unwrap();
    assert!(jumped > 300 * 1000 * DAY as u64, "the log has seen the jumps: {jumped} ms");

    // Setting the wall clock back does not extend a lease.
    cluster.rw.pause();
    for (ro, host) in cluster.ros.iter().zip(&hosts[1..]) {
        host.set_clock_off_by(-DAY);
        let is_over = |status: &NodeStatus| status.upstream.as_ref().is_some_and(|rw| rw.lease_ms == 0);
        ro.until("its lease runs out", is_over).await;
    }
}
