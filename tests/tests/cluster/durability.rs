//! Repeated crashes under load lose no write that was acknowledged or read.

use headwater_protocol::{Consistency, Epoch};
use headwater_tests::cluster::{Cluster, PATIENCE};
use headwater_tests::kit::{ClusterExt, NodeExt};
use headwater_tests::snapshot::{Snapshot, snapshot};

const ROUNDS: u64 = 10;

/// Asserts that each entry of `theirs` is identical in `ours`, or was truncated there since.
fn assert_part_of(theirs: &Snapshot, ours: &Snapshot) {
    for (shard, entries) in theirs {
        let after = ours.get(shard).unwrap_or_else(|| panic!("{shard} was seen, and is lost"));
        let (lo, head) = (after[0].seqno, after[after.len() - 1].seqno);
        for entry in entries {
            assert!(entry.seqno <= head, "{shard} {} was seen, and is lost", entry.seqno);
            if entry.seqno >= lo {
                assert!(after.contains(entry), "{shard} {} was seen with other bytes", entry.seqno);
            }
        }
    }
}

/// W3, W4, W7, S3, R5, E2, E3: under load and with strong reads on all nodes throughout.
#[tokio::test(flavor = "multi_thread")]
async fn repeated_rw_crashes_lose_no_acknowledged_or_observed_write() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let mut load = cluster.load(3);
    for _ in 0..4 {
        load.writer(&cluster.rw, 300).await;
    }
    for node in cluster.nodes() {
        load.reader(node).await;
    }
    for round in 1..=ROUNDS {
        load.work(40, 20).await;
        assert_eq!(cluster.rw.status().await.epoch, Epoch::new(round));
        cluster.rw.kill();
        // Whatever an RO serves while the RW is down must survive the RW's restart.
        let mut seen = Vec::new();
        for ro in &cluster.ros {
            seen.push(snapshot(&ro.connect().await, Consistency::Eventual, PATIENCE).await.unwrap());
        }
        cluster.rw.start().await;
        let ours = cluster.rw.state().await;
        for theirs in &seen {
            assert_part_of(theirs, &ours);
        }
        cluster.all_attached().await;
    }
    load.work(40, 20).await;
    let history = load.stop().await;
    let counts = history.assert_linearizable();
    assert!(counts.committed > 400 && counts.strong_reads > 200, "{counts:?}");
    cluster.assert_equal().await;
}

/// S3, E2: records that the RO received but the RW never flushed are gone from both nodes afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn the_rw_and_an_ro_converge_after_crashing_together() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let mut load = cluster.load(2);
    for _ in 0..3 {
        load.writer(&cluster.rw, 1000).await;
    }
    for _ in 0..3 {
        load.work(30, 0).await;
        cluster.rw.kill();
        cluster.ros[0].kill();
        cluster.rw.start().await;
        cluster.ros[0].start().await;
        cluster.all_attached().await;
    }
    let history = load.stop().await;
    history.assert_linearizable();
    cluster.assert_equal().await;
}

/// A restart starts a new epoch even if the cluster was idle and there is nothing to recover.
#[tokio::test(flavor = "multi_thread")]
async fn restarts_raise_the_epoch_and_never_reuse_an_lsn() {
    let mut cluster = Cluster::start(&[("lease", "20ms")], &["shm"]).await;
    let mut before = cluster.rw.status().await;
    for _ in 0..5 {
        cluster.crash_rw().await;
        let after = cluster.rw.status().await;
        assert_eq!(after.epoch, before.epoch.next());
        assert!(after.positions.flushed > before.positions.appended, "{after:?} after {before:?}");
        let caught_up = after.positions.flushed;
        cluster.ros[0].until("it has all of it", |status| status.positions.applied >= caught_up).await;
        before = after;
    }
    let idle = cluster.rw.connect().await;
    assert!(snapshot(&idle, Consistency::Strong, PATIENCE).await.unwrap().is_empty());
}
