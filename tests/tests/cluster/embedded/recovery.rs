//! After each fault, reads stay correct and become local again (M3, M4).

use futures_util::future::join_all;
use headwater_client::Promotion;
use headwater_protocol::status::Role;
use headwater_tests::kit::flags::LARGE_ENTRIES;
use headwater_tests::kit::{NodeExt, append_numbered, shard};
use headwater_tests::promotion::{hand_over, promote};
use headwater_tests::proxy::{Mode, Proxy};

use super::*;
use crate::fixtures::embedded::{counts, over};

async fn open_both(rw: &Node) -> [Replica; 2] {
    [open(rw, over(Choice::Shm)).await, open(rw, over(Choice::Tcp)).await]
}

/// Writes to the shard `name` on `rw`, and waits until the replicas serve that.
async fn assert_follow(replicas: &[Replica], rw: &Node, name: &str) {
    let writer = rw.unrecorded_client().await;
    writer.append(&shard(name), "new".into()).await.unwrap();
    for replica in replicas {
        until_local(replica, &writer).await;
        assert_eq!(replica.status().rw, rw.address());
    }
}

fn copies(node: &Node) -> usize {
    node.log().matches("sending a copy of the state").count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_and_a_switchover_need_no_new_copy() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let replicas = open_both(&cluster.ros[0]).await;
    let at_open = copies(&cluster.rw);
    assert_follow(&replicas, &cluster.rw, "first").await;
    cluster.crash_rw().await;
    assert_follow(&replicas, &cluster.rw, "restarted").await;
    hand_over(&cluster.client().await, "ro0").await;
    assert_follow(&replicas, &cluster.ros[0], "switched").await;
    assert!(copies(&cluster.rw) <= at_open && copies(&cluster.ros[0]) == 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn m4_state_with_lost_writes_is_discarded() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let replicas = open_both(&cluster.rw).await;
    assert_follow(&replicas, &cluster.rw, "first").await;
    cluster.rw.on_an_ros_disk(replicas[0].position()).await;
    cluster.ros[0].kill();
    assert_follow(&replicas, &cluster.rw, "lost").await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    promote(&cluster.client().await, &Promotion { force: true, ..Promotion::default() }).await;
    assert_follow(&replicas, &cluster.ros[0], "promoted").await;
    for replica in replicas {
        assert_eq!(replica.head(&shard("lost"), Eventual).await.unwrap().entry, None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_follows_a_node_that_joined_after_it_attached() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let replica = open(&cluster.rw, over(Choice::Tcp)).await;
    cluster.add_ro("tcp").await;
    // In place of waiting for the replica's own periodic request.
    let client = replica.client().unwrap();
    eventually("its client knows the RO", async || (client.status().await.len() == 2).then_some(())).await;
    cluster.rw.kill();
    promote(&cluster.client().await, &Promotion { force: true, ..Promotion::default() }).await;
    assert_follow(&[replica], &cluster.ros[0], "promoted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_copies_again_after_its_segments_were_deleted() {
    let flags = [("checkpoint-bytes", "300KiB"), ("log-keep-bytes", "128KiB")];
    let (cluster, proxy) = Cluster::start_behind_proxy(&flags).await;
    let proxied = Options { nodes: vec![proxy.address().into()], ..cluster.rw.options() };
    let replica = Replica::open(proxied, over(Choice::Tcp)).await.unwrap();
    proxy.set(Mode::Cut);
    let first = cluster.rw.files("wal").remove(0);
    let writer = cluster.rw.unrecorded_client().await;
    eventually("the first segment is deleted", async || {
        writer.truncate(&shard("s"), fill(&writer).await).await.unwrap();
        (!first.exists()).then_some(())
    })
    .await;
    proxy.set(Mode::Open);
    until_local(&replica, &writer).await;
    eventually("the second copy is logged", async || (copies(&cluster.rw) > 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn m3_no_read_is_stale_behind_a_frozen_link() {
    for read_lease in [false, true] {
        let (cluster, proxy) = Cluster::start_behind_proxy(&[("embedded-read-leases", "on")]).await;
        let proxied = Options { nodes: vec![proxy.address().into()], ..cluster.rw.options() };
        let mut keep = over(Choice::Tcp);
        let writer = cluster.rw.unrecorded_client().await;
        keep.read_lease = read_lease;
        let replica = Replica::open(proxied, keep).await.unwrap();
        until(&replica, "it is ready", |status| !read_lease || status.read_lease == ReadLeaseState::Held)
            .await;
        proxy.set(Mode::Held);
        let lsn = append_numbered(&cluster.rw, "s", 0).await;
        let read = async |level, seen| {
            let session = replica.session();
            session.client().unwrap().observe(seen);
            assert!(session.head(&shard("s"), level).await.unwrap().entry.is_some(), "stale at {level:?}");
        };
        let weak = [Eventual, Bounded(PATIENCE), AtLeast(Lsn::ZERO)];
        tokio::join!(
            join_all([Strong, AtLeast(lsn), Bounded(Duration::ZERO)].map(|level| read(level, Lsn::ZERO))),
            join_all(weak.map(|level| read(level, lsn))),
            async {
                until(&replica, "its lease expires", |status| status.problem.is_some()).await;
                join_all(weak.map(|level| read(level, Lsn::ZERO))).await;
            },
            async {
                until(&replica, "all reads go to a node", |status| counts(status) == (0, 9)).await;
                proxy.set(Mode::Open);
            }
        );
        until_local(&replica, &writer).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m4_a_copy_with_lost_writes_is_discarded_before_it_is_consistent() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&LARGE_ENTRIES).await;
    cluster.add_ro("tcp").await;
    let (writer, shards) =
        (cluster.rw.connect().await, Vec::from_iter((0..32).map(|n| shard(&format!("s{n}")))));
    // More than the sockets buffer, so that the RW reads the last shards after the lost writes.
    let mut lsn = Lsn::ZERO;
    for shard in &shards {
        lsn = writer.begin(shard, Seqno::ZERO, vec![7; 512 << 10].into(), PATIENCE).await.unwrap();
    }
    cluster.rw.on_an_ros_disk(lsn).await;
    cluster.ros[0].kill();

    proxy.set(Mode::HeldAfter(256 << 10));
    let proxied = Options { nodes: vec![proxy.address().into()], ..cluster.rw.options() };
    let opening = tokio::spawn(Replica::open(proxied, over(Choice::Tcp)));
    cluster.rw.logged("sending a copy of the state").await;
    let lose = async |shard| {
        writer.compare_and_set(shard, Some(Seqno::ZERO), "lost".into(), PATIENCE).await.unwrap()
    };
    join_all(shards.iter().map(lose)).await;
    let link = proxy.accepted();
    proxy.set(Mode::HeldFromUpstream(link));
    eventually("it has the copy, and starts to attach", async || (proxy.accepted() > link).then_some(()))
        .await;
    cluster.rw.kill();
    proxy.set(Mode::Refused);

    cluster.ros[0].start().await;
    promote(&cluster.client().await, &Promotion { force: true, ..Promotion::default() }).await;
    // Past the copy's consistency point.
    fill(&cluster.ros[0].unrecorded_client().await).await;
    assert_follow(&[opening.await.unwrap().unwrap()], &cluster.ros[0], "promoted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_leaves_a_superseded_rw_that_still_renews_its_lease() {
    let (cluster, to_rw) = Cluster::start_behind_proxy(&[]).await;
    let mut ro = cluster.ro("ro", to_rw.address(), "tcp");
    let to_ro = Proxy::start(ro.address()).await;
    ro.set("advertise", to_ro.address()).start().await;
    ro.attached().await;
    let replica = open(&cluster.rw, over(Choice::Tcp)).await;
    to_rw.set(Mode::Refused);
    to_ro.set(Mode::CutOf(cluster.rw.pid()));
    promote(&ro.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;

    let writer = ro.unrecorded_client().await;
    writer.append(&shard("s"), "promoted".into()).await.unwrap();
    until(&replica, "it follows the new RW", |status| status.rw == to_ro.address()).await;
    until_local(&replica, &writer).await;
    assert_eq!(cluster.rw.status().await.role, Role::Rw);
}
