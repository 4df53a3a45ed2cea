//! A strong read on an RO sees every write that was acknowledged before the read was sent. A lagging RO waits
//! only for the changes that can affect the result.

use std::time::Duration;

use bytes::Bytes;
use headwater_client::ClientError;
use headwater_protocol::{Consistency, Seqno, Served, ShardName};
use headwater_tests::cluster::{Cluster, PATIENCE, assert_rejected_as_behind};
use headwater_tests::history::Connection;
use headwater_tests::kit::{append_after, shard};
use headwater_tests::proxy::{Mode, Proxy};

const WRITERS: usize = 4;
const WRITES: u64 = 60;

async fn append(rw: &Connection, shard: &ShardName, expected: Option<Seqno>) -> (Seqno, Bytes) {
    let next = expected.map_or(0, |expected| expected.get() + 1);
    let data = Bytes::from(format!("{shard}/{next}"));
    let (seqno, _) = append_after(rw, shard, expected, data.clone()).await;
    (seqno, data)
}

/// After each acknowledgement, each writer reads its shard from every RO, with a head and a scan. Other
/// shards are under load.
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
        writers.push(tokio::spawn(write_and_read(rw, ros, shard(&format!("own/{n}")))));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.committed as u64 > WRITERS as u64 * WRITES, "the others were busy too: {counts:?}");
}

async fn write_and_read(rw: Connection, ros: Vec<Connection>, shard: ShardName) {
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

/// A cluster whose RO receives no more log, but can still fetch timestamps and has a long epoch lease.
struct Lagging {
    cluster: Cluster,
    proxy: Proxy,
    rw: Connection,
    ro: Connection,
}

impl Lagging {
    /// Writes two pages of entries to each of the shards `still` and `busy`, and then blocks the RO's log.
    async fn new(flags: &[(&'static str, &str)]) -> Lagging {
        let flags: Vec<_> = [("lease", "30s"), ("page-entries", "4")].iter().chain(flags).copied().collect();
        let (mut cluster, proxy) = Cluster::start_behind_proxy(&flags).await;
        cluster.add_ro_of(proxy.address(), "tcp").await;
        // The link's first connection carries the log, and its second the timestamps.
        let log = proxy.accepted() - 2;
        let (rw, ro) = (cluster.rw.connect().await, cluster.ros[0].connect().await);
        let lagging = Lagging { cluster, proxy, rw, ro };
        for name in ["still", "busy"] {
            let mut head = None;
            for _ in 0..6 {
                head = Some(append(&lagging.rw, &shard(name), head).await.0);
            }
            lagging.head(name, AMPLE).await.unwrap();
        }
        lagging.proxy.set(Mode::HeldFromUpstream(log));
        lagging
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

/// The deadline of a read that must time out.
const SOON: Duration = Duration::from_secs(1);
/// The deadline of a read that must succeed. It is shorter than the epoch lease.
const AMPLE: Duration = Duration::from_secs(20);

/// R3: reads of unchanged shards and pages do not wait for the log. Reads of changed ones do.
#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_ro_serves_unchanged_data_and_waits_for_changed_data() {
    let lagging = Lagging::new(&[]).await;
    lagging.write("busy", 5).await;

    assert_eq!(lagging.head("still", AMPLE).await.unwrap(), (5, Served::Shard));
    // Entry 6 is on the second page: the first did not change.
    assert_eq!(lagging.scan("busy", 0, 3, AMPLE).await.unwrap(), (3, Served::Page));
    assert_rejected_as_behind(lagging.head("busy", SOON)).await;
    assert_rejected_as_behind(lagging.scan("busy", 2, 10, SOON)).await;
    assert_rejected_as_behind(lagging.scan("busy", 0, 4, SOON)).await;
    let (busy, new, strong) = (shard("busy"), shard("new"), Consistency::Strong);
    assert_rejected_as_behind(lagging.ro.shards("", "", 10, strong, SOON)).await;
    // The RO must also wait for a shard that it does not know yet.
    append(&lagging.rw, &new, None).await;
    assert_rejected_as_behind(lagging.ro.head(&new, strong, SOON)).await;

    // Each weaker consistency level keeps its own guarantee.
    let eventual = lagging.ro.head(&busy, Consistency::Eventual, AMPLE).await.unwrap();
    assert_eq!(eventual.entry.unwrap().seqno.get(), 5);
    let rw_lsn = lagging.rw.head(&busy, strong, AMPLE).await.unwrap().reflects.lsn;
    assert_rejected_as_behind(lagging.ro.head(&busy, Consistency::AtLeast(rw_lsn), SOON)).await;
    assert_rejected_as_behind(lagging.ro.head(&busy, Consistency::Bounded(Duration::from_millis(1)), SOON))
        .await;

    lagging.proxy.set(Mode::Open);
    assert_eq!(lagging.head("busy", PATIENCE).await.unwrap().0, 6);
}

/// A truncate changes the pages that it empties, and only those.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_for_a_truncate_that_changes_its_result() {
    let lagging = Lagging::new(&[]).await;
    let busy = shard("busy");
    let cut = Seqno::new(3).unwrap();
    lagging.rw.truncate(&busy, cut, PATIENCE).await.unwrap();
    assert_rejected_as_behind(lagging.scan("busy", 0, 3, SOON)).await;
    assert_eq!(lagging.scan("busy", 4, 10, AMPLE).await.unwrap(), (2, Served::Page));
    assert_eq!(lagging.head("busy", AMPLE).await.unwrap(), (5, Served::Page));
    lagging.proxy.set(Mode::Open);
    let scan = lagging.ro.scan(&busy, Seqno::ZERO, 10, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(scan.entries.len(), 3);
}

/// A truncate changes a tail without touching the head's page.
#[tokio::test(flavor = "multi_thread")]
async fn r3_a_tail_waits_for_every_change_of_its_shard_and_for_no_other() {
    let lagging = Lagging::new(&[]).await;
    let tail = async |name, deadline| {
        let tail = lagging.ro.tail(&shard(name), 10, Consistency::Strong, deadline).await?;
        Ok((tail.entries.len(), tail.reflects.served))
    };
    lagging.write("busy", 5).await;
    assert_rejected_as_behind(tail("busy", SOON)).await;
    assert_eq!(tail("still", AMPLE).await.unwrap(), (6, Served::Shard));
    lagging.rw.truncate(&shard("still"), Seqno::new(3).unwrap(), PATIENCE).await.unwrap();
    assert_rejected_as_behind(tail("still", SOON)).await;
    lagging.proxy.set(Mode::Open);
    assert_eq!(tail("busy", PATIENCE).await.unwrap().0, 7);
    assert_eq!(tail("still", PATIENCE).await.unwrap().0, 3);
}

/// R4: a slot collision only makes reads wait.
#[tokio::test(flavor = "multi_thread")]
async fn with_one_slot_everything_waits_and_nothing_is_stale() {
    let lagging = Lagging::new(&[("shard-slots", "1"), ("page-slots", "1")]).await;
    lagging.write("busy", 5).await;
    assert_rejected_as_behind(lagging.head("still", SOON)).await;
    assert_rejected_as_behind(lagging.scan("busy", 0, 3, SOON)).await;
    lagging.proxy.set(Mode::Open);
    assert_eq!(lagging.head("still", PATIENCE).await.unwrap().0, 5);
}

/// E3, R6: the epoch lease expires although the RO can still fetch timestamps.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_receives_nothing_rejects_strong_reads_after_its_lease_expires() {
    let lagging = Lagging::new(&[("lease", "2s")]).await;
    let expired = |status: &headwater_protocol::status::NodeStatus| {
        status.upstream.as_ref().is_some_and(|rw| rw.connected && rw.lease_ms == 0)
    };
    lagging.cluster.ros[0].until("its lease runs out while it is attached", expired).await;
    assert_rejected_as_behind(lagging.head("still", SOON)).await;
    lagging.proxy.set(Mode::Open);
    assert_eq!(lagging.head("still", PATIENCE).await.unwrap().0, 5);
}
