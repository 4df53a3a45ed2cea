//! `background`, `offline_reads`, and the bounds of shards whose older entries are dropped.

use headwater_tests::kit::{NodeExt, shard};

use super::*;
use crate::fixtures::embedded::{counts, start};

#[tokio::test(flavor = "multi_thread")]
async fn a_background_replica_reads_from_nodes_until_it_can_attach() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let writer = cluster.rw.unrecorded_client().await;
    let mut keep = ReplicaOptions::default();
    keep.background = true;
    let applied = writer.with_commit("applied:1".parse::<headwater_client::CommitMode>().unwrap());
    applied.append(&shard("s"), "on".into()).await.unwrap();
    cluster.rw.kill();
    let (by_ro, by_rw) = (open(&cluster.ros[0], keep.clone()).await, open(&cluster.rw, keep.clone()).await);
    drop(open(&cluster.rw, keep).await);
    assert_eq!(by_ro.head(&shard("s"), Eventual).await.unwrap().entry.unwrap().data, "on");
    until(&by_ro, "it names the cause", |status| status.problem.unwrap().contains("no RW")).await;
    cluster.rw.start().await;
    until_local(&by_ro, &writer).await;
    until_local(&by_rw, &writer).await;
    cluster.rw.until("the dropped one stays away", |report| listed(report).len() == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_reads_use_the_last_state_only_while_no_node_responds() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let writer = cluster.rw.unrecorded_client().await;
    let mut keep = ReplicaOptions::default();
    (keep.offline_reads, keep.newest, keep.prefixes) = (true, Some(1), vec!["s".into()]);
    let (head, [name, other]) = (fill(&writer).await, ["s", "other"].map(shard));
    let (replica, plain) =
        (open(&cluster.rw, keep).await, open(&cluster.rw, ReplicaOptions::default()).await);
    for is_frozen in [true, false] {
        if is_frozen {
            cluster.rw.pause()
        } else {
            cluster.rw.kill()
        };
        for replica in [&replica, &plain] {
            until(replica, "it has lost the RW", |status| status.problem.is_some()).await;
        }
        let ahead = replica.session();
        ahead.client().unwrap().observe(Lsn::new(u64::MAX));
        let read = ahead.head(&name, Eventual).await.unwrap();
        assert_eq!((read.entry.unwrap().seqno, read.reflects.lsn), (head, replica.status().applied));
        let (local, remote) = counts(replica.status());
        assert_eq!(
            replica.heads(&[shard("s")], Eventual).await.unwrap().shards[0].as_ref().unwrap().head,
            head
        );
        assert_eq!(counts(replica.status()), (local + 1, remote));
        let refused = [(&plain, &name, Eventual), (&replica, &other, Eventual), (&replica, &name, Strong)];
        for (replica, name, level) in refused {
            let read = tokio::time::timeout(Duration::from_millis(100), replica.head(name, level)).await;
            assert!(read.is_err(), "{read:?}");
        }
        if is_frozen {
            cluster.rw.resume();
        } else {
            cluster.rw.start().await;
        }
        until(&replica, "it is current again", |status| status.problem.is_none()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn heads_are_local_with_one_entry_per_shard() {
    let ((cluster, writer), mut keep) = (start(&[]).await, ReplicaOptions::default());
    keep.newest = Some(1);
    let (names, old) = ([shard("s")], fill(&writer).await);
    let replica = open(&cluster.rw, keep).await;
    let compare = async || {
        let read = replica.heads(&names, Strong).await.unwrap();
        assert_eq!(read.shards, writer.heads(&names, Strong).await.unwrap().shards);
        counts(replica.status())
    };
    assert_eq!(compare().await, (1, 0));
    fill(&writer).await;
    assert_eq!(compare().await, (2, 0));
    writer.truncate(&names[0], old).await.unwrap();
    assert_eq!([compare().await, compare().await], [(2, 1), (3, 1)]);
    assert!(replica.status().memory_bytes < 2000);
}
