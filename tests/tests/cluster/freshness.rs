//! A strong read on an RO shows everything that was acknowledged before it was asked for; and where the RO is behind, it
//! waits for no more than it must.

use std::time::Duration;

use bytes::Bytes;
use headwater_client::{Cas, ClientError};
use headwater_protocol::{Consistency, Seqno, Served, ShardName};
use headwater_tests::cluster::{Cluster, PATIENCE, assert_rejected_as_behind};
use headwater_tests::history::Connection;
use headwater_tests::proxy::{Mode, Proxy};

use crate::support::shard;

const WRITERS: usize = 4;
const WRITES: u64 = 60;

async fn append(rw: &Connection, shard: &ShardName, expected: Option<Seqno>) -> (Seqno, Bytes) {
    let next = expected.map_or(0, |expected| expected.get() + 1);
    let data = Bytes::from(format!("{shard}/{next}"));
    match rw.compare_and_set(shard, expected, data.clone(), PATIENCE).await.unwrap() {
        Cas::Committed(seqno, _) => (seqno, data),
        other => panic!("nobody else writes {shard}: {other:?}"),
    }
}

/// Each writer asks every RO for its shard right after each acknowledgement, by head and by scan; other shards are busy.
async fn every_acknowledged_write_is_seen_at_once(flags: &[(&'static str, &str)]) {
    let cluster = Cluster::start(flags, &["shm", "tcp"]).await;
    let mut load = cluster.load(2);
    for _ in 0..2 {
        load.writer(&cluster.rw, 4000).await;
    }
    for ro in &cluster.ros {
        load.reader(ro).await;
    }
    let mut writers = Vec::new();
    for n in 0..WRITERS {
        let rw = cluster.rw.connect().await;
        let mut ros = Vec::new();
        for ro in &cluster.ros {
            ros.push(ro.connect().await);
        }
        writers.push(tokio::spawn(write_and_look(rw, ros, shard(&format!("own/{n}")))));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.committed as u64 > WRITERS as u64 * WRITES, "the others were busy too: {counts:?}");
}

async fn write_and_look(rw: Connection, ros: Vec<Connection>, shard: ShardName) {
    let mut head = None;
    for n in 0..WRITES {
        let (seqno, data) = append(&rw, &shard, head).await;
        head = Some(seqno);
        for ro in &ros {
            let strong = Consistency::Strong;
            let seen = ro.head(&shard, strong, PATIENCE).await.unwrap().entry.expect("it was written");
            assert_eq!((seen.seqno, &seen.data), (seqno, &data), "by head, on {}", ro.address());
            let from = Seqno::new(n.saturating_sub(2)).unwrap();
            let seen = ro.scan(&shard, from, 10, strong, PATIENCE).await.unwrap().entries;
            assert_eq!(seen.last().map(|entry| entry.seqno), head, "by scan, on {}", ro.address());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strong_read_sees_every_earlier_acknowledged_write() {
    every_acknowledged_write_is_seen_at_once(&[]).await;
}

/// R4: every shard and every page shares one slot.
#[tokio::test(flavor = "multi_thread")]
async fn strong_reads_are_fresh_with_a_single_timestamp_slot() {
    every_acknowledged_write_is_seen_at_once(&[("shard-slots", "1"), ("page-slots", "1")]).await;
}

/// A cluster whose RO does not hear the log any more, but can still fetch timestamps, and may for long.
struct Deaf {
    cluster: Cluster,
    proxy: Proxy,
    rw: Connection,
    ro: Connection,
}

impl Deaf {
    /// Shards `still` and `busy` have two pages of entries each; then the RO goes deaf.
    async fn new(flags: &[(&'static str, &str)]) -> Deaf {
        let flags: Vec<_> = [("lease", "30s"), ("page-entries", "4")].iter().chain(flags).copied().collect();
        let (mut cluster, proxy) = Cluster::start_behind_proxy(&flags).await;
        cluster.add_ro_of(proxy.address(), "tcp").await;
        // Of the link's two connections the log comes by the first, timestamps by the second.
        let log = proxy.accepted() - 2;
        let (rw, ro) = (cluster.rw.connect().await, cluster.ros[0].connect().await);
        let deaf = Deaf { cluster, proxy, rw, ro };
        for name in ["still", "busy"] {
            let mut head = None;
            for _ in 0..6 {
                head = Some(append(&deaf.rw, &shard(name), head).await.0);
            }
            deaf.head(name, AMPLE).await.unwrap();
        }
        deaf.proxy.set(Mode::HeldFromUpstream(log));
        deaf
    }

    async fn write(&self, name: &str, expected: u64) {
        append(&self.rw, &shard(name), Some(Seqno::new(expected).unwrap())).await;
    }

    async fn head(&self, name: &str, deadline: Duration) -> Result<(u64, Served), ClientError> {
        let head = self.ro.head(&shard(name), Consistency::Strong, deadline).await?;
        Ok((head.entry.expect("it was written").seqno.get(), head.reflects.served))
    }

    async fn scan(
        &self,
        name: &str,
        from: u64,
        limit: u32,
        deadline: Duration,
    ) -> Result<(usize, Served), ClientError> {
        let from = Seqno::new(from).unwrap();
        let scan = self.ro.scan(&shard(name), from, limit, Consistency::Strong, deadline).await?;
        Ok((scan.entries.len(), scan.reflects.served))
    }
}

/// For reads that wait in vain.
const SOON: Duration = Duration::from_secs(1);
/// For reads that need not wait: less than the lease that they need.
const AMPLE: Duration = Duration::from_secs(20);

/// R3: shards and pages that did not change are read without the log; those that did are waited for.
#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_ro_serves_unchanged_data_and_waits_for_changed_data() {
    let deaf = Deaf::new(&[]).await;
    deaf.write("busy", 5).await;

    assert_eq!(deaf.head("still", AMPLE).await.unwrap(), (5, Served::Shard));
    // Entry 6 is on the second page: the first did not change.
    assert_eq!(deaf.scan("busy", 0, 3, AMPLE).await.unwrap(), (3, Served::Page));
    assert_rejected_as_behind(deaf.head("busy", SOON)).await;
    assert_rejected_as_behind(deaf.scan("busy", 2, 10, SOON)).await;
    assert_rejected_as_behind(deaf.scan("busy", 0, 4, SOON)).await;
    let (busy, new, strong) = (shard("busy"), shard("new"), Consistency::Strong);
    assert_rejected_as_behind(deaf.ro.shards("", "", 10, strong, SOON)).await;
    // A shard that is new to the RO has no pages there.
    append(&deaf.rw, &new, None).await;
    assert_rejected_as_behind(deaf.ro.head(&new, strong, SOON)).await;

    // Weaker ones are served as asked for, and never taken for strong.
    let eventual = deaf.ro.head(&busy, Consistency::Eventual, AMPLE).await.unwrap();
    assert_eq!(eventual.entry.unwrap().seqno.get(), 5);
    let rw_lsn = deaf.rw.head(&busy, strong, AMPLE).await.unwrap().reflects.lsn;
    assert_rejected_as_behind(deaf.ro.head(&busy, Consistency::AtLeast(rw_lsn), SOON)).await;
    assert_rejected_as_behind(deaf.ro.head(&busy, Consistency::Bounded(Duration::from_millis(1)), SOON))
        .await;

    deaf.proxy.set(Mode::Open);
    assert_eq!(deaf.head("busy", PATIENCE).await.unwrap().0, 6);
}

/// A truncate changes the pages that it empties, and only those.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_for_a_truncate_that_changes_its_result() {
    let deaf = Deaf::new(&[]).await;
    let busy = shard("busy");
    let cut = Seqno::new(3).unwrap();
    deaf.rw.truncate(&busy, cut, PATIENCE).await.unwrap();
    assert_rejected_as_behind(deaf.scan("busy", 0, 3, SOON)).await;
    assert_eq!(deaf.scan("busy", 4, 10, AMPLE).await.unwrap(), (2, Served::Page));
    assert_eq!(deaf.head("busy", AMPLE).await.unwrap(), (5, Served::Page));
    deaf.proxy.set(Mode::Open);
    let scan = deaf.ro.scan(&busy, Seqno::ZERO, 10, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(scan.entries.len(), 3);
}

/// A truncate changes a tail without touching the head's page.
#[tokio::test(flavor = "multi_thread")]
async fn r3_a_tail_waits_for_every_change_of_its_shard_and_for_no_other() {
    let deaf = Deaf::new(&[]).await;
    let tail = async |name, deadline| {
        let tail = deaf.ro.tail(&shard(name), 10, Consistency::Strong, deadline).await?;
        Ok((tail.entries.len(), tail.reflects.served))
    };
    deaf.write("busy", 5).await;
    assert_rejected_as_behind(tail("busy", SOON)).await;
    assert_eq!(tail("still", AMPLE).await.unwrap(), (6, Served::Shard));
    deaf.rw.truncate(&shard("still"), Seqno::new(3).unwrap(), PATIENCE).await.unwrap();
    assert_rejected_as_behind(tail("still", SOON)).await;
    deaf.proxy.set(Mode::Open);
    assert_eq!(tail("busy", PATIENCE).await.unwrap().0, 7);
    assert_eq!(tail("still", PATIENCE).await.unwrap().0, 3);
}

/// R4: a collision costs waiting, nothing else.
#[tokio::test(flavor = "multi_thread")]
async fn with_one_slot_everything_waits_and_nothing_is_stale() {
    let deaf = Deaf::new(&[("shard-slots", "1"), ("page-slots", "1")]).await;
    deaf.write("busy", 5).await;
    assert_rejected_as_behind(deaf.head("still", SOON)).await;
    assert_rejected_as_behind(deaf.scan("busy", 0, 3, SOON)).await;
    deaf.proxy.set(Mode::Open);
    assert_eq!(deaf.head("still", PATIENCE).await.unwrap().0, 5);
}

/// E3, R6: an RO that hears nothing loses its right to read strongly, although it could still fetch timestamps.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_receives_nothing_rejects_strong_reads_after_its_lease_expires() {
    let deaf = Deaf::new(&[("lease", "2s")]).await;
    let expired = |status: &headwater_protocol::status::NodeStatus| {
        status.upstream.as_ref().is_some_and(|rw| rw.connected && rw.lease_ms == 0)
    };
    deaf.cluster.ros[0].until("its lease runs out while it is attached", expired).await;
    assert_rejected_as_behind(deaf.head("still", SOON)).await;
    deaf.proxy.set(Mode::Open);
    assert_eq!(deaf.head("still", PATIENCE).await.unwrap().0, 5);
}
