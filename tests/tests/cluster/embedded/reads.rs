//! Transports, the blocking API, sessions, watches and read leases.

use headwater_tests::kit::{NodeExt, shard};
use tokio::task::block_in_place;

use super::*;
use crate::fixtures::embedded::{assert_local, assert_local_from_threads, counts, over, start};
use crate::fixtures::read_leases::grants;

#[tokio::test]
async fn strong_reads_are_local_on_each_transport() {
    let (cluster, writer) = start(&[]).await;
    for (choice, name) in [(Choice::Auto, "shm"), (Choice::Shm, "shm"), (Choice::Tcp, "tcp")] {
        let replica = open(&cluster.rw, over(choice)).await;
        fill(&writer).await;
        assert_local(&replica, &writer).await;
        assert_eq!(
            [&replica.status().transport, &listed(&cluster.rw.status().await)[0].transport],
            [name; 2]
        );
        let mut watch = replica.watch_next(&shard("s")).await.unwrap();
        let (seqno, _) = writer.append(&shard("s"), name.into()).await.unwrap();
        assert_eq!(watch.next().await.unwrap().unwrap().seqno, seqno);
        drop(replica);
        cluster.rw.until("the replica has left", |report| listed(report).is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn threads_share_a_blocking_replica() {
    for transport in [Choice::Tcp, Choice::Shm] {
        let (cluster, _) = start(&[]).await;
        block_in_place(|| assert_local_from_threads(cluster.rw.options(), over(transport)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m2_a_read_lease_needs_the_rws_setting_and_is_released_on_drop() {
    let mut leased = over(Choice::Tcp);
    leased.read_lease = true;
    let (cluster, writer) = start(&[]).await;
    let replica = open(&cluster.rw, leased.clone()).await;
    assert_eq!(replica.status().read_lease, ReadLeaseState::Unsupported);
    assert_local(&replica, &writer).await;
    assert_eq!(grants(&cluster.rw).await.holders, []);

    let (cluster, writer) = start(&[("embedded-read-leases", "on")]).await;
    let replica = open(&cluster.rw, leased).await;
    until(&replica, "it holds a read lease", |status| status.read_lease == ReadLeaseState::Held).await;
    assert_local(&replica, &writer).await;
    assert!(listed(&cluster.rw.status().await)[0].read_lease);
    cluster.rw.pause();
    replica.head(&shard("s"), Strong).await.unwrap();
    cluster.rw.resume();
    assert_eq!(counts(replica.status()), (21, 0));
    drop(replica);
    writer.append(&shard("s"), "after".into()).await.unwrap();
    let grants = grants(&cluster.rw).await;
    assert_eq!((grants.holders.len(), grants.expirations), (0, 0));
}
