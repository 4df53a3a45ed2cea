//! Checks that the history of a mixed workload stays linearizable while replication is delayed.
//!
//! `tests/mutants` has bugs that these tests detect.

use headwater_protocol::{Consistency, Seqno, ShardName};
use headwater_tests::cluster::{Cluster, PATIENCE, eventually};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::proxy::Mode;

/// W3, W4, R1, R3, S3: each round delays an RO's timestamp responses, then all its traffic, and then only its
/// log. The backlog exceeds the ring buffer, so it arrives in pieces. Meanwhile the RO's clients keep
/// reading, and writers contend for the same shards.
#[tokio::test(flavor = "multi_thread")]
async fn the_history_is_linearizable_under_replication_delays() {
    let flags = [("lease", "30s"), ("page-entries", "4"), ("ring-bytes", "64KiB")];
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&flags).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    // The link's first connection carries the log, and its second the timestamps.
    let log = proxy.accepted() - 2;
    cluster.add_ro("shm").await;
    let mut load = cluster.load(2);
    for _ in 0..4 {
        load.writer(&cluster.rw, 4000).await;
    }
    for node in [&cluster.rw, &cluster.ros[0], &cluster.ros[0], &cluster.ros[0], &cluster.ros[1]] {
        load.reader(node).await;
    }
    load.reader_of(&cluster.ros[0], Consistency::Eventual).await;
    let (ro, shard) = (cluster.ros[0].connect().await, ShardName::new("load/0").unwrap());
    for _ in 0..12 {
        load.writes(20).await;
        proxy.set(Mode::HeldFromUpstream(log + 1));
        load.writes(10).await;
        proxy.set(Mode::Held);
        load.writes(20).await;
        // This read must not use the older fetch that is still in flight. It must wait for the log.
        let late = ro.head(&shard, Consistency::Strong, PATIENCE);
        let later = async {
            // The RO handles this after it has received the read, because both use one connection.
            ro.status(PATIENCE).await.unwrap();
            proxy.set(Mode::HeldFromUpstream(log));
            load.writes(40).await;
            proxy.set(Mode::Open);
        };
        tokio::join!(late, later).0.unwrap();
        let before = cluster.ros[0].status().await.strong_reads;
        let reads = async || (cluster.ros[0].status().await.strong_reads > before + 10).then_some(());
        eventually("its readers get on", reads).await;
    }
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.committed > 900 && counts.mismatched > 50 && counts.strong_reads > 100, "{counts:?}");
}

/// R1: a fetch, a write and the next read can all happen before the RO's clock advances.
#[tokio::test(flavor = "multi_thread")]
async fn a_strong_read_sees_a_write_from_the_same_clock_tick() {
    let (cluster, proxy) = Cluster::start_behind_proxy(&[("lease", "30s")]).await;
    let (dir, mut node) = (tempfile::tempdir().unwrap(), cluster.ro("coarse", proxy.address(), "tcp"));
    FaultyHost::of(&mut node, dir.path()).set_clock_tick_ms(100);
    node.start().await;
    node.attached().await;
    let log = proxy.accepted() - 2;
    let (rw, ro, shard) = (cluster.rw.connect().await, node.connect().await, ShardName::new("a").unwrap());
    let mut head = None;
    for seqno in 0..10 {
        proxy.set(Mode::HeldFromUpstream(log));
        let _ = rw.compare_and_set(&shard, head, "x".into(), PATIENCE).await.unwrap();
        head = Seqno::new(seqno).ok();
        let release = async {
            // The RO handles this after the read, because both use one connection.
            ro.status(PATIENCE).await.unwrap();
            proxy.set(Mode::Open);
        };
        let (read, ()) = tokio::join!(ro.head(&shard, Consistency::Strong, PATIENCE), release);
        assert_eq!(read.unwrap().entry.map(|entry| entry.seqno), head);
    }
}
