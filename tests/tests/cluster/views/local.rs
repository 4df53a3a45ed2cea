//! Strong reads that use an embedded replica in place of a sync.

use headwater_embedded::{Choice, Replica, blocking};
use headwater_harness::files::snapshot_all;
use headwater_tests::kit::threads::{Trace, named};
use headwater_tests::kit::{NodeExt, shard as name};

use super::*;
use crate::fixtures::embedded::{over, start};
use crate::fixtures::views::{
    Entries, assert_needs_no_node, assert_waits, list, proxied, until_local, write,
};

#[tokio::test(flavor = "multi_thread")]
async fn v4_an_unchanged_prefix_needs_no_node() {
    let mut leased = over(Choice::Tcp);
    leased.read_lease = true;
    assert_needs_no_node(over(Choice::Shm)).await;
    assert_needs_no_node(leased).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v4_a_replica_that_lacks_a_write_serves_no_read() {
    let (cluster, writer) = start(&[]).await;
    let replica = Replica::open(cluster.rw.options(), over(Choice::Shm)).await.unwrap();
    let (proxy, reader) = proxied(&cluster.rw).await;
    let view = reader.open_view_with("v/", Entries::default(), replica.local_barrier("v/")).await.unwrap();
    until_local(&view).await;
    let shippers = named(cluster.rw.pid(), &["ship-embedded"]);
    let Some(_stalled) = Trace::attach(&shippers, "inject=all:delay_exit=600s").await else {
        return;
    };
    proxy.set(Mode::Held);
    write(&writer, "v/a").await;
    assert_waits(&view, Strong).await;
    proxy.set(Mode::Open);
    assert_eq!(list(&view, Strong).await, ["v/a 0"]);
}

/// The view's LSN is above those of the new history.
#[tokio::test(flavor = "multi_thread")]
async fn v5_a_new_link_does_not_confirm_a_view_from_before_a_rollback() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let backup = tempfile::tempdir().unwrap();
    cluster.rw.kill();
    snapshot_all(&cluster.rw.data_dir(), backup.path()).unwrap();
    cluster.rw.start().await;
    let replica = Replica::open(cluster.rw.options(), over(Choice::Shm)).await.unwrap();
    let client = cluster.rw.reader().await;
    let barrier = replica.local_barrier("v/").unwrap();
    let view = replica.open_view("v/", Entries::default()).await.unwrap();
    let lost = write(&client, "v/lost").await;
    until_local(&view).await;
    let old = eventually("the link tracks the prefix", async || barrier.track()).await;

    cluster.rw.kill();
    std::fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    snapshot_all(backup.path(), &cluster.rw.data_dir()).unwrap();
    cluster.rw.start().await;
    let confirms = async || barrier.unchanged(barrier.track().filter(|link| *link != old)?, lost);
    eventually("the LSNs alone would confirm the view", confirms).await;
    assert_eq!(barrier.unchanged(old, lost), None);
    assert_eq!(list(&view, Strong).await, [""; 0]);
    until_local(&view).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn threads_share_the_views_of_a_blocking_replica() {
    let (cluster, _) = start(&[]).await;
    tokio::task::block_in_place(|| {
        let replica = blocking::Replica::open(cluster.rw.options(), over(Choice::Shm)).unwrap();
        let (view, map) =
            (replica.open_view("v/", Entries::default()).unwrap(), replica.head_map("v/").unwrap());
        let run = |shard: &str| {
            for _ in 0..50 {
                let (seqno, _) = replica.session().append(&name(shard), "".into()).unwrap();
                assert!(view.blocking_read(Strong).unwrap().list().contains(&format!("{shard} {seqno}")));
                assert_eq!(map.blocking_read(Strong).unwrap()[shard].seqno, seqno);
            }
        };
        std::thread::scope(|threads| {
            drop(["v/a", "v/b", "v/c"].map(|shard| threads.spawn(move || run(shard))))
        });
        replica.session().delete(&name("v/a")).unwrap();
        drop(replica);
        assert_eq!(view.blocking_read(Strong).unwrap().list().len(), 100);
        view.blocking_close();
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn v4_an_ro_with_a_lease_fetches_nothing_for_a_pending_write_to_another_prefix() {
    let (mut cluster, writer) = start(&[]).await;
    let holder = cluster.ro("holder", cluster.rw.address(), "tcp");
    crate::fixtures::read_leases::add_holder(&mut cluster, holder).await;
    cluster.add_ro("tcp").await;
    let view = Entries::default().open(&cluster.ros[0].reader().await).await;
    for count in 1..20 {
        write(&writer, "v/a").await;
        assert_eq!(list(&view, Strong).await.len(), count);
    }
    cluster.ros[1].pause();
    tokio::spawn(async move {
        writer.with_commit(headwater_client::CommitMode::Flushed(2)).append(&name("other"), "".into()).await
    });
    cluster.ros[0]
        .until("a write is pending", |status| status.positions.received > status.positions.applied)
        .await;
    cluster.rw.pause();
    assert_eq!(list(&view, Strong).await.len(), 19);
}
