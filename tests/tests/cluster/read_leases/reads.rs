//! Reads and commits while a lease is held.

use std::time::Duration;

use headwater_harness::delay::DelayProxy;
use headwater_protocol::Consistency::{Eventual, Strong};
use headwater_protocol::{CommitMode, Seqno};
use headwater_tests::cluster::{Cluster, PATIENCE, lease_reads};
use headwater_tests::kit::flags::LONG_LEASES;
use headwater_tests::kit::{append_numbered, assert_head, shard};
use headwater_tests::proxy::Mode;

use super::{assert_fetches, cluster_with_holder};
use crate::fixtures::read_leases::{add_holder, assert_reads_without_fetch, grants, until_lease_read};

/// A slow link: much longer than a flush or a client's request.
const ROUND_TRIP: Duration = Duration::from_millis(30);

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_serves_heads_scans_and_listings_without_a_fetch() {
    let cluster = cluster_with_holder().await;
    let holder = &cluster.ros[0];
    for seqno in 0..5 {
        let lsn = append_numbered(&cluster.rw, "s", seqno).await;
        assert_reads_without_fetch(holder, "s", lsn).await;
    }
    assert!((1..=10_000).contains(&holder.status().await.read_lease.unwrap().remaining_ms));
    let grants = grants(&cluster.rw).await;
    let [entry] = &grants.holders[..] else { panic!("{grants:?}") };
    assert_eq!((&*entry.name, &*entry.address), (holder.name(), holder.address()));
    assert!((1..=12_500).contains(&entry.remaining_ms), "{entry:?}");
}

/// L8: on this slow link, a read usually arrives when the holder has the record but not yet its commit LSN.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_sees_every_acknowledged_write_and_truncate() {
    let flags = [&LONG_LEASES[..], &[("page-entries", "2")]].concat();
    let mut cluster = Cluster::start(&flags, &[]).await;
    let proxy = DelayProxy::start(cluster.rw.address(), ROUND_TRIP).unwrap();
    let holder = cluster.ro("holder", proxy.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    let (rw, holder) = (&cluster.rw, &cluster.ros[0]);
    let (writer, reader) = (rw.connect().await, holder.connect().await);
    for name in ["a", "b", "c"] {
        let shard = shard(name);
        let scan = async |limit| -> Vec<u64> {
            let scan = reader.scan(&shard, Seqno::ZERO, limit, Strong, PATIENCE).await.unwrap();
            scan.entries.iter().map(|entry| entry.seqno.get()).collect()
        };
        append_numbered(rw, name, 0).await;
        assert!(reader.shards("", "", 10, Strong, PATIENCE).await.unwrap().names.contains(&shard));
        for seqno in 1..=2 {
            append_numbered(rw, name, seqno).await;
            assert_head(holder, name, seqno).await;
        }
        for seqno in 3..=4 {
            append_numbered(rw, name, seqno).await;
            assert_eq!(scan(10).await.last(), Some(&seqno));
        }
        for cut in [1, 4] {
            writer.truncate(&shard, Seqno::new(cut).unwrap(), PATIENCE).await.unwrap();
            assert_eq!(scan(1).await, [cut]);
        }
    }
    let grants = grants(rw).await;
    assert_eq!((grants.holders.len(), grants.suspensions, grants.expirations), (1, 0, 0));
}

/// L1: delaying only the acknowledgement would let a client see the write elsewhere and then miss it on the holder.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_invisible_everywhere_until_the_holder_receives_it() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&LONG_LEASES).await;
    let holder = cluster.ro("holder", proxy.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    cluster.add_ro("tcp").await;
    cluster.add_ro("shm").await;
    let committed = append_numbered(&cluster.rw, "s", 0).await;
    assert_reads_without_fetch(&cluster.ros[0], "s", committed).await;

    proxy.set(Mode::HeldOf(cluster.ros[0].pid()));
    let read_meanwhile = async {
        cluster.rw.until("it flushes the write", |status| status.positions.flushed > Some(committed)).await;
        for ro in &cluster.ros[1..] {
            ro.until("it receives the write", |status| status.positions.received > Some(committed)).await;
        }
        for node in cluster.nodes() {
            assert_head(node, "s", 0).await;
            let head = node.connect().await.head(&shard("s"), Eventual, PATIENCE).await.unwrap();
            assert_eq!(head.entry.unwrap().seqno, Seqno::ZERO, "on {}", node.name());
        }
        proxy.set(Mode::Open);
    };
    tokio::join!(append_numbered(&cluster.rw, "s", 1), read_meanwhile);
    for node in cluster.nodes() {
        assert_head(node, "s", 1).await;
    }
    assert_eq!(grants(&cluster.rw).await.expirations, 0);
}

/// L10: the record is pending on the holder until a second RO joins. Data that it does not touch needs no fetch.
#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_waits_for_missing_ros_does_not_block_reads() {
    let flags = [&LONG_LEASES[..], &[("page-entries", "2")]].concat();
    let mut cluster = Cluster::start(&flags, &[]).await;
    let holder = cluster.ro("holder", cluster.rw.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    for seqno in 0..=4 {
        append_numbered(&cluster.rw, "s", seqno).await;
    }
    let committed = append_numbered(&cluster.rw, "idle", 0).await;
    let writer = cluster.rw.client(PATIENCE).await.with_commit(CommitMode::Received(2));
    let write = tokio::spawn(async move { writer.append(&shard("s"), "pending".into()).await });
    let holder = &cluster.ros[0];
    holder.until("it receives the write", |status| status.positions.received > Some(committed)).await;

    assert_reads_without_fetch(holder, "idle", committed).await;
    let before = lease_reads(&holder.status().await);
    holder.connect().await.scan(&shard("s"), Seqno::ZERO, 1, Strong, PATIENCE).await.unwrap();
    assert_eq!(lease_reads(&holder.status().await), before + 1, "the first page has no pending record");
    assert_fetches(holder, "s", 4).await;
    assert!(!write.is_finished());

    cluster.add_ro("tcp").await;
    write.await.unwrap().unwrap();
    assert_head(&cluster.ros[0], "s", 5).await;
}

/// L3: behind a slow link, the RO trails the commit LSN until commits wait for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_gained_under_steady_writes() {
    let mut cluster = Cluster::start(&LONG_LEASES, &[]).await;
    let proxy = DelayProxy::start(cluster.rw.address(), ROUND_TRIP).unwrap();
    let mut load = cluster.load(3);
    load.pace(Duration::from_millis(1));
    for _ in 0..3 {
        load.writer(&cluster.rw, 60).await;
    }
    load.writes(20).await;
    let holder = cluster.ro("holder", proxy.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    load.reader(&cluster.ros[0]).await;
    load.work(20, 20).await;
    until_lease_read(&cluster.ros[0]).await;
    load.stop().await.assert_linearizable();
}

/// L12: without wake-ups, each commit would stall until the next renewal, which comes every 2.5 s.
#[tokio::test(flavor = "multi_thread")]
async fn commits_do_not_wait_for_renewals() {
    let mut cluster = Cluster::start(&LONG_LEASES, &[]).await;
    // The holder's report must arrive after the flush, which would otherwise commit the record.
    let link = DelayProxy::start(cluster.rw.address(), ROUND_TRIP).unwrap();
    let holder = cluster.ro("holder", link.address(), "tcp");
    add_holder(&mut cluster, holder).await;
    let writes = async {
        for seqno in 0..100 {
            append_numbered(&cluster.rw, "s", seqno).await;
        }
    };
    tokio::time::timeout(PATIENCE, writes).await.expect("commits stall");
    let grants = grants(&cluster.rw).await;
    assert_eq!((grants.holders.len(), grants.suspensions), (1, 0));
}
