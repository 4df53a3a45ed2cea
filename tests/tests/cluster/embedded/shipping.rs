//! When the RW ships to embedded replicas (M2). The longest lease keeps heartbeats from doing it.

use std::sync::atomic::Ordering;

use headwater_attach::attach_to_rw;
use headwater_client::CommitMode;
use headwater_protocol::regions::log;
use headwater_protocol::replication::ReplicationPosition;
use headwater_tests::kit::threads::Trace;
use headwater_tests::kit::{NodeExt, shard, threads};

use super::*;
use crate::fixtures::embedded::{assert_local, over, peer, start};

#[tokio::test(flavor = "multi_thread")]
async fn m2_a_record_is_shipped_before_it_commits() {
    for replicas in [1, 4] {
        let cluster = Cluster::start(&[("lease", "60s")], &["tcp"]).await;
        let mut peer = peer(&cluster.rw).await;
        let writer = cluster.rw.unrecorded_client().await;
        let writer = writer.with_commit("received 1".parse::<CommitMode>().unwrap());
        let (_, committed) = writer.append(&shard("s"), "first".into()).await.unwrap();
        let links = Vec::from_iter((0..replicas).map(|_| {
            peer.hello.node = uuid::Uuid::new_v4();
            attach_to_rw(&peer, ReplicationPosition::default(), None, Choice::Shm, None, None).unwrap()
        }));
        let words = |word: usize| {
            Vec::from_iter(links.iter().map(|link| link.log_region.words()[word].load(Ordering::Acquire)))
        };
        eventually("the first heartbeats", async || (!words(log::CLOCK).contains(&0)).then_some(())).await;
        cluster.ros[0].pause();
        let heartbeats = words(log::CLOCK);
        let write = tokio::spawn(async move { writer.append(&shard("s"), vec![7; 4096].into()).await });
        let end = committed.get() + 4096;
        eventually("the record", async || words(log::TAIL).iter().all(|tail| *tail > end).then_some(()))
            .await;
        assert_eq!(words(log::CLOCK), heartbeats);
        assert!(words(log::FLUSHED).iter().all(|lsn| *lsn < end));
        cluster.ros[0].resume();
        write.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m2_no_read_waits_for_a_round_of_wake_ups() {
    let (cluster, writer) = start(&[("lease", "60s")]).await;
    // A read goes to a node after half of this, which is less than a heartbeat.
    let hasty = Options { deadline: Duration::from_secs(20), ..cluster.rw.options() };
    let mut replicas = Vec::new();
    for transport in [Choice::Shm, Choice::Tcp, Choice::Shm] {
        replicas.push(Replica::open(hasty.clone(), over(transport)).await.unwrap());
    }
    for replica in &replicas {
        assert_local(replica, &writer).await;
    }
    let waker = threads::named(cluster.rw.pid(), &["ship-rounds"]);
    let Some(_stalled) = Trace::attach(&waker, "inject=all:delay_exit=600s").await else { return };
    for (round, replica) in replicas.iter().cycle().take(30).enumerate() {
        let (seqno, lsn) = writer.append(&shard("s"), "new".into()).await.unwrap();
        let head = replica.head(&shard("s"), [Strong, AtLeast(lsn)][round % 2]).await.unwrap();
        assert_eq!((head.entry.unwrap().seqno, replica.status().remote_reads), (seqno, 0));
    }
}
