//! Standby links and the switch to a better transport (S6), with shm as the better one. `rdma` has the faults of verbs.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use headwater_attach::{Attached, Choice, Peer, StandbyLink, Trial, attach_to_rw};
use headwater_client::Cas;
use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_protocol::regions::region;
use headwater_protocol::replication::standby::RDMA_FALLBACK;
use headwater_protocol::replication::{ReplicationPosition, Transport};
use headwater_protocol::status::NodeStatus;
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::flags::LONG_LEASES;
use headwater_tests::kit::threads::Trace;
use headwater_tests::kit::{NodeExt, shard};
use tokio::net::UnixListener;
use tokio::task::JoinSet;

use crate::fixtures::embedded::peer;

/// Adds an RO that attaches over tcp, because the RW's socket is out of its place until [`restore_socket`].
async fn add_ro_over_tcp(cluster: &mut Cluster) {
    fs::rename(cluster.rw.data_dir().join("rw.sock"), cluster.dir.path().join("hidden.sock")).unwrap();
    cluster.add_ro("auto").await;
    cluster.ros[0].until("it is on tcp", is_on("tcp")).await;
}

fn restore_socket(cluster: &Cluster) {
    fs::rename(cluster.dir.path().join("hidden.sock"), cluster.rw.data_dir().join("rw.sock")).unwrap();
}

fn is_on(transport: &str) -> impl Fn(&NodeStatus) -> bool {
    move |status| status.upstream.as_ref().is_some_and(|rw| rw.transport == transport && rw.lease_ms > 0)
}

fn attaches(ro: &Node) -> usize {
    ro.log().matches("attached to the RW rw=").count()
}

fn standby(peer: &Peer) -> StandbyLink {
    Trial { peer, tos: None, has_ring: true, is_cancelled: &|| false }.prove(Transport::Shm).unwrap()
}

fn attach(peer: &Peer, standby: Option<StandbyLink>) -> Attached {
    attach_to_rw(peer, ReplicationPosition::default(), None, Choice::Auto, None, standby).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn s6_a_switch_refuses_no_write_and_serves_no_stale_read() {
    let flags = [("commit", "flushed:1"), ("commit-when-short", "refuse"), ("lease", "5s")];
    let mut cluster = Cluster::start(&flags, &[]).await;
    add_ro_over_tcp(&mut cluster).await;
    let mut load = cluster.load(2);
    load.writer(&cluster.rw, 100).await;
    load.reader(&cluster.ros[0]).await;
    load.work(10, 10).await;

    // Unlike the load, this writer does not retry.
    let connection = cluster.rw.connect().await;
    let is_done = Arc::new(AtomicBool::new(false));
    let write = async {
        let mut head = None;
        while !is_done.load(Ordering::Relaxed) {
            let written = connection.compare_and_set(&shard("strict"), head, Bytes::new(), PATIENCE).await;
            let Ok(Cas::Committed(seqno, _)) = written else { panic!("{written:?}") };
            head = Some(seqno);
        }
    };
    let switch = async {
        restore_socket(&cluster);
        cluster.ros[0].until("it is on shm", is_on("shm")).await;
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(write, switch);

    load.work(10, 10).await;
    load.stop().await.assert_linearizable();
    assert_eq!(attaches(&cluster.ros[0]), 2);
    cluster.rw.logged("RO replaced its link").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn s6_an_rw_that_stalls_after_its_response_to_a_switch_refuses_no_write() {
    let flags = [("commit", "flushed:1"), ("commit-when-short", "refuse"), ("lease", "5s")];
    let mut cluster = Cluster::start(&flags, &[]).await;
    add_ro_over_tcp(&mut cluster).await;
    let connection = cluster.rw.connect().await;
    let stall = "inject=sendto:delay_exit=200ms";
    let Some(trace) = Trace::attach_to_process(cluster.rw.pid(), stall).await else { return };

    // Commits wait during the switch, so each write starts without waiting for the previous one.
    let mut writes = JoinSet::new();
    let write = async {
        loop {
            let connection = connection.clone();
            let name = shard(&format!("strict/{}", writes.len()));
            writes
                .spawn(async move { connection.compare_and_set(&name, None, Bytes::new(), PATIENCE).await });
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    restore_socket(&cluster);
    tokio::select! {
        () = write => {}
        _ = cluster.ros[0].until("it is on shm", is_on("shm")) => {}
    }
    drop(trace);

    for written in writes.join_all().await {
        assert!(matches!(written, Ok(Cas::Committed(..))), "{written:?}");
    }
    assert!(!cluster.rw.log().contains("RO disconnected"));
}

#[tokio::test(flavor = "multi_thread")]
async fn s6_failed_trials_leave_the_link_alone() {
    let mut cluster = Cluster::start(&[("lease", "5s")], &[]).await;
    add_ro_over_tcp(&mut cluster).await;
    let impostor = UnixListener::bind(cluster.rw.data_dir().join("rw.sock")).unwrap();
    for _ in 0..2 {
        drop(tokio::time::timeout(PATIENCE, impostor.accept()).await.expect("the RO tries again"));
    }
    assert_eq!(attaches(&cluster.ros[0]), 1);
    assert!(!cluster.ros[0].log().contains("link to the RW closed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn s6_only_its_own_replica_attaches_with_a_standby_link_and_only_in_its_epoch() {
    let mut cluster = Cluster::start(&LONG_LEASES, &[]).await;
    let mut peer = peer(&cluster.rw).await;
    let own = standby(&peer);
    assert_eq!(cluster.rw.status().await.embedded.unwrap().replicas, []);
    assert_eq!(attach(&peer, Some(own)).link.transport(), headwater_rdma::Transport::Shm);

    let of_another = standby(&peer);
    peer.hello.node = uuid::Uuid::new_v4();
    assert_eq!(attach(&peer, Some(of_another)).link.transport(), headwater_rdma::Transport::Tcp);
    cluster.rw.logged("the standby link that the replica names").await;

    // An unused link does not keep the RW from stopping.
    let outdated = standby(&peer);
    cluster.rw.shut_down().await;
    cluster.rw.start().await;
    let why = attach(&peer, Some(outdated)).why;
    assert!(why.contains("the RW has changed since the link was proven"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_shows_why_an_embedded_replica_does_not_use_rdma() {
    let cluster = Cluster::start(&LONG_LEASES, &[]).await;
    let attached = attach(&peer(&cluster.rw).await, None);
    attached.link.write(region::PROGRESS, RDMA_FALLBACK, &[RdmaFallback::Mtu as u64]).unwrap();
    let cause = async || cluster.rw.status().await.embedded?.replicas.pop()?.rdma_fallback;
    assert_eq!(eventually("the RW has the cause", cause).await, "mtu");
}
