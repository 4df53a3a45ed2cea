//! Shipping to many replicas from a few threads (S7). The long lease keeps heartbeats from doing it.

use std::time::Duration;

use headwater_client::CommitMode;
use headwater_embedded::{Choice, Replica};
use headwater_protocol::Consistency::{AtLeast, Eventual, Strong};
use headwater_protocol::status::ReadLeaseState;
use headwater_tests::cluster::Node;
use headwater_tests::kit::shard;

use super::*;
use crate::fixtures::embedded::{assert_local, over};

const STALL: &str = "inject=all:delay_exit=600s";
const ROUNDS_BEGIN: &str = "shipping to non-voters in rounds";
const RING: usize = RING_BYTES / 4;

async fn non_voter(cluster: &Cluster, name: &str, transport: &str, flags: &[(&'static str, &str)]) -> Node {
    let mut ro = cluster.ro(name, cluster.rw.address(), transport);
    ro.set("voter", "off").set_flags(flags).start().await;
    ro.attached().await;
    ro
}

pub(super) async fn head(ro: &Node, name: &str, level: Consistency) -> Option<u64> {
    let head = ro.direct().await.head(&shard(name), level, PATIENCE).await.unwrap();
    head.entry.map(|entry| entry.seqno.get())
}

#[tokio::test(flavor = "multi_thread")]
async fn s7_a_tcp_replica_adds_no_thread_to_the_rw() {
    let cluster = Cluster::start(&[("lease", "60s")], &["tcp"]).await;
    let writer = cluster.rw.unrecorded_client().await;
    // Threads with these names come and go.
    let threads = async || {
        let pid = cluster.rw.pid();
        eventually("the handshakes end", async || named(pid, &["attach"]).is_empty().then_some(())).await;
        let names = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        let names = names.filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
        names.filter(|name| ["ship", "rdma"].iter().any(|prefix| name.starts_with(prefix))).count()
    };
    let before = threads().await;
    let _ro = non_voter(&cluster, "reader", "tcp", &[]).await;
    let mut replicas = Vec::new();
    for _ in 0..4 {
        replicas.push(Replica::open(cluster.rw.options(), over(Choice::Tcp)).await.unwrap());
    }
    assert_local(&replicas[3], &writer).await;
    assert_eq!(threads().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn s7_only_weak_reads_of_non_voters_wait_for_a_round() {
    let flags = [("lease", "60s"), ("read-lease-duration", "10s"), ("commit", "flushed 1")];
    let cluster = Cluster::start(&flags, &["tcp"]).await;
    let writer = cluster.rw.unrecorded_client().await;
    let holder = non_voter(&cluster, "holder", "tcp", &[("read-lease", "on")]).await;
    holder.until_read_lease(ReadLeaseState::Held).await;
    let mut readers = Vec::new();
    for (name, transport) in [("a", "tcp"), ("b", "shm"), ("c", "tcp")] {
        assert!(!cluster.rw.log().contains(ROUNDS_BEGIN), "the holder does not count toward the two");
        readers.push(non_voter(&cluster, name, transport, &[]).await);
    }
    cluster.rw.logged(ROUNDS_BEGIN).await;
    let has_it = async |ro: &Node, seqno| {
        eventually("the record arrives", async || {
            (head(ro, "s", Eventual).await == Some(seqno)).then_some(())
        })
        .await;
    };
    let (seqno, _) = writer.append(&shard("s"), "by a round".into()).await.unwrap();
    for reader in &readers {
        has_it(reader, seqno.get()).await;
    }

    let Some(_stalled) = Trace::attach(&named(cluster.rw.pid(), &["ship-rounds"]), STALL).await else {
        return;
    };
    let mut unsent = 0;
    for (turn, reader) in readers.iter().cycle().take(30).enumerate() {
        let (seqno, lsn) = writer.append(&shard("s"), "new".into()).await.unwrap();
        has_it(&cluster.ros[0], seqno.get()).await;
        has_it(&holder, seqno.get()).await;
        unsent += usize::from(head(reader, "s", Eventual).await < Some(seqno.get()));
        // A heartbeat would take longer than this.
        let level = [Strong, AtLeast(lsn)][turn % 2];
        let head = reader.direct().await.head(&shard("s"), level, Duration::from_secs(10)).await.unwrap();
        assert_eq!(head.entry.unwrap().seqno, seqno);
    }
    // The others came with a heartbeat, or with the round during which the thread stalled.
    assert!(unsent >= 15, "{unsent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn s7_a_stalled_replica_delays_no_other() {
    let mut cluster = start("tcp", RING_BYTES, &[("commit", "flushed 1")]).await;
    cluster.add_ro("tcp").await;
    cluster.all_persisted().await;
    let stalled = non_voter(&cluster, "stalled", "tcp", &[]).await;
    let reader = non_voter(&cluster, "reader", "tcp", &[]).await;
    cluster.ros[1].pause();
    stalled.pause();
    // Half a ring buffer fills their sockets while they still share threads with the others.
    write_two_ring_buffers(&cluster, RING_BYTES / 4).await;
    let last = head(&cluster.rw, "s", Strong).await;
    assert_eq!(head(&reader, "s", Strong).await, last);

    cluster.ros[1].resume();
    stalled.resume();
    assert_eq!(head(&cluster.ros[1], "s", Strong).await, last);
    assert_eq!(head(&stalled, "s", Strong).await, last);
    assert_eq!(cluster.rw.log().matches("RO attached").count(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn s7_a_replica_that_waits_for_the_disk_delays_no_other() {
    let cluster = start("tcp", RING, &[]).await;
    write_two_ring_buffers(&cluster, RING).await;
    assert_the_ro_has_the_log(&cluster).await;
    let reader = non_voter(&cluster, "reader", "tcp", &[]).await;
    let last = head(&cluster.rw, "s", Strong).await;
    assert_eq!(head(&reader, "s", Strong).await, last);

    let shippers = named(cluster.rw.pid(), &["ship-awaited", "ship-others", "ship-catch-up"]);
    let Some(stalled) = Trace::attach(&shippers, "inject=sendfile:delay_enter=600s").await else { return };
    let mut late = cluster.ro("late", cluster.rw.address(), "tcp");
    late.start().await;
    eventually("a segment is read", async || stalled.output().contains("sendfile(").then_some(())).await;
    let writer = cluster.rw.unrecorded_client().await.with_commit("flushed 1".parse::<CommitMode>().unwrap());
    writer.append(&shard("other"), "new".into()).await.unwrap();
    assert_eq!(head(&reader, "other", Strong).await, Some(0));

    drop(stalled);
    assert_eq!(head(&late, "s", Strong).await, last);
}
