//! Embedded replicas over verbs.

use std::time::Duration;
use std::{fs, process};

use futures_util::FutureExt;
use headwater_attach::{AttachError, attach_to_rw};
use headwater_client::Promotion;
use headwater_embedded::{Choice, Consistency, Replica, ReplicaOptions, blocking};
use headwater_harness::application::{PROGRAM, until_local};
use headwater_protocol::Served;
use headwater_protocol::replication::ReplicationPosition;
use headwater_tests::cluster::{Cluster, PATIENCE, eventually, rdma_addresses};
use headwater_tests::kit::{NodeExt, shard, threads};
use headwater_tests::promotion::promote;

use crate::fixtures::embedded::{assert_local, assert_local_from_threads, over, start};
use crate::fixtures::polling::assert_polls;

fn verbs() -> ReplicaOptions {
    let mut verbs = over(Choice::Verbs);
    verbs.rdma = rdma_addresses().map_or(verbs.rdma, |(_, address)| address);
    verbs
}

/// Asserts that `read` posts once, and neither sleeps nor leaves anything to another thread. A few reads may, because
/// the host can stall an emulated device.
fn assert_direct(read: impl Fn() -> bool) {
    let count = |file, name| threads::field("thread-self", file, name).parse::<u64>().unwrap();
    // Soft-RoCE posts with a `write` call, and hardware with none.
    let counts = || (count("io", "syscw"), count("status", "voluntary_ctxt_switches"));
    let is_direct = |_: &u32| {
        let (before, is_served, after) = (counts(), read(), counts());
        is_served && after.0 - before.0 <= 1 && after.1 == before.1
    };
    let direct = (0..100).filter(is_direct).count();
    assert!(direct >= 90, "{direct} of 100");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn an_unchanged_shard_takes_one_round_trip_on_the_reading_thread() {
    let (cluster, writer) = start(&[]).await;
    writer.append(&shard("s"), "old".into()).await.unwrap();
    // An emulated device can take longer than the default of 100 µs.
    let mut patient = verbs();
    patient.busy_poll = Duration::from_millis(10);
    let replica = Replica::open(cluster.rw.options(), patient.clone()).await.unwrap();
    let blocking =
        tokio::task::block_in_place(|| blocking::Replica::open(cluster.rw.options(), patient).unwrap());
    let shippers = threads::named(cluster.rw.pid(), &["ship-embedded"]);
    let Some(_stalled) = threads::Trace::attach(&shippers, "inject=all:delay_exit=600s").await else {
        return;
    };
    let (_, lsn) = writer.append(&shard("other"), "unapplied".into()).await.unwrap();
    let name = shard("s");
    tokio::task::block_in_place(|| {
        assert_direct(|| {
            replica
                .head(&name, Consistency::Strong)
                .now_or_never()
                .is_some_and(|head| head.unwrap().entry.is_some())
        });
        assert_direct(|| blocking.head(&name, Consistency::Strong).unwrap().entry.is_some());
    });
    for status in [replica.status(), blocking.status()] {
        assert!(status.applied < lsn && status.remote_reads == 0, "{status:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn with_busy_poll_it_makes_no_system_calls_until_it_is_idle() {
    let ((cluster, _), mut polling) = (start(&[("busy-poll", "1s")]).await, verbs());
    polling.busy_poll = Duration::from_secs(1);
    let replica = Replica::open(cluster.rw.options(), polling).await.unwrap();
    let names = ["ship-embedded", "ship-rounds", "headwater-follo", "rdma-verbs"];
    let threads = [cluster.rw.pid(), process::id()].map(|pid| threads::named(pid, &names)).concat();
    assert_eq!(threads.len(), 5);
    let head = async |level| replica.head(&shard("s"), level).await.unwrap().entry;
    assert_polls(&threads, &cluster.rw, head).await;
    assert_eq!(replica.status().remote_reads, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn the_rw_charges_a_link_for_its_seven_files() {
    // A third link does not fit, with its first handshake. With six files each, it would.
    let cluster = Cluster::start(&[("lease", "30s"), ("connections-max", "23")], &[]).await;
    let mut peer = crate::fixtures::embedded::peer(&cluster.rw).await;
    peer.rdma = verbs().rdma;
    let mut attach = || {
        peer.hello.node = uuid::Uuid::new_v4();
        attach_to_rw(&peer, ReplicationPosition::default(), None, Choice::Verbs, None, None)
    };
    let files = async || {
        let is_settled = async || threads::named(cluster.rw.pid(), &["attach"]).is_empty().then_some(());
        eventually("the handshakes end", is_settled).await;
        fs::read_dir(format!("/proc/{}/fd", cluster.rw.pid())).unwrap().count()
    };
    let (_first, before) = (attach().unwrap(), files().await);
    let _second = attach().unwrap();
    eventually("the second link has at most seven files", async || {
        (files().await <= before + 7).then_some(())
    })
    .await;
    // A refusal would keep `auto` from trying tcp.
    let error = attach().err().unwrap();
    assert!(
        matches!(&error, AttachError::NotToBeHad { why, .. } if why.contains("connections_max")),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn async_and_blocking_reads_are_local() {
    let ((cluster, writer), verbs) = (start(&[]).await, verbs());
    let replica = Replica::open(cluster.rw.options(), verbs.clone()).await.unwrap();
    assert_local(&replica, &writer).await;
    assert!(threads::named(process::id(), &["rdma-events"]).is_empty(), "the events are the application's");
    // The fetch is one-sided.
    cluster.rw.pause();
    replica.head(&shard("s"), Consistency::Strong).await.unwrap();
    cluster.rw.resume();
    assert_eq!((&*replica.status().transport, replica.status().remote_reads), ("verbs", 0));
    tokio::task::block_in_place(|| assert_local_from_threads(cluster.rw.options(), verbs));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn direct_reads_are_linearizable_across_a_failover() {
    let mut cluster =
        Cluster::start_of_equals(&[("commit", "flushed 1"), ("lease", "2s")], &["verbs"; 2]).await;
    let (mut load, mut application) = (cluster.load(3), cluster.rw.companion(PROGRAM, "app-verbs"));
    load.pace(Duration::from_millis(20));
    load.writer_of(&Vec::from_iter(cluster.nodes()), 300).await;
    application.set("nodes", Vec::from_iter(cluster.nodes().map(|node| node.address())).join(","));
    application.set("transport", "verbs").set("read-lease", false).set("direct-reads", verbs().rdma).spawn();
    application.serves().await.unwrap();
    load.application_readers(&application, 1);
    load.writes(20).await;
    until_local(&application, &load).await.unwrap();

    // The device of a frozen RW still serves READs, of timestamps that the promotion makes stale (R6).
    cluster.rw.pause();
    promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    load.writes(20).await;
    until_local(&application, &load).await.unwrap();
    cluster.rw.kill();
    assert!(load.stop().await.assert_linearizable().strong_reads >= 60);
    // Without writes, a shared fetch would be served at the global level.
    let reader = application.connect().await;
    let level =
        async || reader.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap().reflects.served;
    eventually("a direct read", async || (level().await == Served::Shard).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn a_view_of_an_unchanged_prefix_needs_no_node() {
    // An emulated device can take longer than the default of 100 µs.
    let mut patient = verbs();
    patient.busy_poll = Duration::from_millis(200);
    crate::fixtures::views::assert_needs_no_node(patient).await;
}
