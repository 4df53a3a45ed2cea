//! `memory_bytes_max`, the RW's limits, and the deadline of `open`.

use headwater_tests::kit::{NodeExt, shard};

use super::*;
use crate::fixtures::embedded::{assert_local, counts, over, peer, start};

#[tokio::test(flavor = "multi_thread")]
async fn data_beyond_the_memory_limit_is_read_from_a_node_until_it_is_truncated() {
    let ((cluster, writer), mut small) = (start(&[]).await, over(Choice::Shm));
    small.memory_bytes_max = 100 << 10;
    let (replica, error) = (open(&cluster.rw, small.clone()).await, OpenError::TooLarge(100 << 10));
    let head = fill(&writer).await;
    until(&replica, "it is too small", |status| status.problem == Some(error.to_string())).await;
    assert_eq!(replica.head(&shard("s"), Eventual).await.unwrap().entry.unwrap().seqno, head);
    assert_eq!((counts(replica.status()), replica.status().memory_bytes), ((0, 1), 0));
    assert_eq!(Replica::open(cluster.rw.options(), small.clone()).await.err(), Some(error));

    small.newest = Some(2);
    let partial = open(&cluster.rw, small).await;
    writer.truncate(&shard("s"), fill(&writer).await).await.unwrap();
    assert_local(&partial, &writer).await;
    until_local(&replica, &writer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_serves_at_most_embedded_max() {
    let (cluster, _) = start(&[("embedded-max", "0")]).await;
    let error = Replica::open(cluster.rw.options(), over(Choice::Auto)).await.err().unwrap();
    assert!(matches!(&error, OpenError::Refused(why) if why.contains("embedded_max")), "{error}");

    let (cluster, writer) = start(&[("embedded-max", "1")]).await;
    let first = open(&cluster.rw, over(Choice::Shm)).await;
    let (second, ()) = tokio::join!(open(&cluster.rw, over(Choice::Tcp)), async {
        cluster.rw.logged("at most 1 embedded replicas").await;
        assert_local(&first, &writer).await;
        drop(first);
    });
    assert_local(&second, &writer).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn open_fails_if_the_rw_commits_but_grants_no_lease() {
    let mut cluster = Cluster::start(&[("commit", "received 1")], &["tcp"]).await;
    let writer = cluster.rw.unrecorded_client().await.with_commit(headwater_client::CommitMode::Local);
    cluster.ros[0].kill();
    let is_expired = |rw: &NodeStatus| rw.health.quorum_lease_expired;
    cluster.rw.until("its quorum lease expires", is_expired).await;
    let hasty = Options { deadline: Duration::from_secs(1), ..cluster.rw.options() };
    let opened = tokio::spawn(Replica::open(hasty, over(Choice::Shm)));
    eventually("open returns", async || {
        writer.append(&shard("s"), "new".into()).await.unwrap();
        opened.is_finished().then_some(())
    })
    .await;
    assert!(opened.await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_counts_toward_the_rws_connections() {
    let cluster = Cluster::start(&[("connections-max", "2")], &[]).await;
    let error = headwater_attach::describe_rw(&peer(&cluster.rw).await).unwrap_err();
    assert!(error.to_string().contains("connections_max") && !error.is_final(), "{error}");
}

#[tokio::test]
async fn an_invalid_option_is_named() {
    for option in ["name", "prefixes", "newest", "busy_poll", "memory_bytes_max"] {
        let mut invalid = ReplicaOptions::default();
        match option {
            "name" => invalid.name.clear(),
            "prefixes" => invalid.prefixes = vec!["p".repeat(1000); 17],
            "newest" => invalid.newest = Some(0),
            "busy_poll" => invalid.busy_poll = Duration::MAX,
            _ => invalid.memory_bytes_max = 0,
        }
        let error = Replica::open(Options::default(), invalid).await.err().unwrap();
        assert!(matches!(&error, OpenError::InvalidOption(why) if why.contains(option)), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_rw_with_an_address_space_limit_offers_no_shm() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.limit_memory("rw-node", 'v', 64 << 10);
    rw.set("rdma", "off").start().await;
    let replica = open(&rw, over(Choice::Auto)).await;
    until(&replica, "it is attached over tcp", |status| status.transport == "tcp").await;
    until_local(&replica, &rw.unrecorded_client().await).await;
}
