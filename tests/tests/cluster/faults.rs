//! Paused, killed and partitioned nodes. They block no other node, and rejoin automatically. Meanwhile they
//! reject reads that could be stale.

use std::time::Duration;

use bytes::Bytes;
use headwater_client::ClientError;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Consistency, Error, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, assert_rejected_as_behind, eventually};
use headwater_tests::history::Connection;
use headwater_tests::kit::{ClusterExt, NodeExt, append_after, shard};
use headwater_tests::proxy::{Mode, Proxy};
use tokio::task::JoinSet;

/// The deadline of a read that must time out.
const SOON: Duration = Duration::from_millis(500);

async fn append(rw: &Connection, expected: Option<Seqno>, bytes: usize) -> Seqno {
    append_after(rw, &shard("s"), expected, vec![7; bytes]).await.0
}

async fn strong_head(node: &Connection, deadline: Duration) -> Result<Option<Seqno>, ClientError> {
    let head = node.head(&shard("s"), Consistency::Strong, deadline).await?;
    Ok(head.entry.map(|entry| entry.seqno))
}

async fn assert_equal(one: &Node, other: &Node) {
    assert!(one.state().await == other.state().await, "{} and {} differ", one.address(), other.address());
}

/// S4, S5: the RW does not wait for a paused RO. An RO that lags by more than a ring buffer catches up from
/// the segments.
async fn a_paused_ro_catches_up(transport: &str) {
    // So that the link outlives the pause.
    let cluster = Cluster::start(&[("lease", "10s"), ("ring-bytes", "64KiB")], &[transport]).await;
    let ro = &cluster.ros[0];
    let mut load = cluster.load(1);
    load.writer(&cluster.rw, 8000).await;
    load.reader(ro).await;
    load.writes(10).await;
    ro.pause();
    // The RW acknowledges several ring buffers of writes while the RO consumes none.
    load.writes(60).await;
    let meanwhile = cluster.rw.status().await;
    let (epoch, replica) = (meanwhile.epoch, &meanwhile.replicas[0]);
    let shipped = replica.shipped;
    assert!(
        shipped.since(replica.received) <= 64 << 10,
        "what it has not taken is not overwritten: {replica:?}"
    );
    assert!(meanwhile.positions.visible.unwrap().since(shipped) > 4 * (64 << 10), "{meanwhile:?}");
    ro.resume();
    let caught_up = meanwhile.positions.visible;
    ro.until("it catches up", |status| status.positions.applied >= caught_up).await;
    load.stop().await.assert_linearizable();
    assert_equal(&cluster.rw, ro).await;
    assert_eq!(ro.status().await.epoch, epoch);
    assert_eq!(ro.log().matches("link: attached to the RW").count(), 1, "on the link that it had");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_ro_catches_up_after_a_ring_buffer_overrun_over_shm() {
    a_paused_ro_catches_up("shm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_ro_catches_up_after_a_ring_buffer_overrun_over_tcp() {
    a_paused_ro_catches_up("tcp").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn a_paused_ro_catches_up_after_a_ring_buffer_overrun_over_verbs() {
    a_paused_ro_catches_up("verbs").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_ro_restarts_and_converges() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let mut load = cluster.load(2);
    for _ in 0..2 {
        load.writer(&cluster.rw, 2000).await;
    }
    for _ in 0..3 {
        for ro in &mut cluster.ros {
            ro.kill();
            load.writes(20).await;
            ro.start().await;
            ro.attached().await;
        }
    }
    load.stop().await.assert_linearizable();
    for ro in &cluster.ros {
        assert_equal(&cluster.rw, ro).await;
    }
    cluster.rw.until("it has forgotten the dead ones", |status| status.replicas.len() == 2).await;
}

/// A partitioned RO reports that it is detached, and keeps serving eventual reads. Afterwards it catches up.
#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_ro_reattaches_automatically() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    let (ro, mut load) = (&cluster.ros[0], cluster.load(1));
    load.writer(&cluster.rw, 2000).await;
    load.reader(ro).await;
    for mode in [Mode::Cut, Mode::Held] {
        load.writes(10).await;
        proxy.set(mode);
        let away = |status: &NodeStatus| status.upstream.as_ref().is_some_and(|rw| !rw.connected);
        ro.until("it has noticed", away).await;
        let connection = ro.connect().await;
        let head = shard("load/0");
        assert_rejected_as_behind(connection.head(&head, Consistency::Strong, SOON)).await;
        let weak = connection.head(&head, Consistency::Eventual, PATIENCE).await.unwrap();
        assert!(weak.entry.is_some());
        cluster.rw.until("the RW has noticed too", |status| status.replicas.is_empty()).await;
        load.writes(60).await;
        proxy.set(Mode::Open);
        ro.attached().await;
    }
    load.stop().await.assert_linearizable();
    assert_equal(&cluster.rw, ro).await;
}

/// E3, R6: an RO cannot distinguish a paused RW from a superseded one.
#[tokio::test(flavor = "multi_thread")]
async fn strong_reads_fail_once_the_lease_of_a_paused_rw_expires() {
    // The link outlives the pause, so only the lease keeps a read from using an outdated timestamp.
    let cluster = Cluster::start(&[("lease", "1s")], &["shm", "tcp"]).await;
    let rw = cluster.rw.connect().await;
    let head = append(&rw, None, 100).await;
    for ro in &cluster.ros {
        assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), Some(head));
    }
    cluster.rw.pause();
    for ro in &cluster.ros {
        let expired = |status: &NodeStatus| status.upstream.as_ref().is_some_and(|rw| rw.lease_ms == 0);
        ro.until("its lease runs out", expired).await;
        let connection = ro.connect().await;
        assert_rejected_as_behind(strong_head(&connection, SOON)).await;
        let weak = connection.head(&shard("s"), Consistency::Eventual, PATIENCE).await.unwrap();
        assert_eq!(weak.entry.map(|entry| entry.seqno), Some(head));
    }
    cluster.rw.resume();
    let next = append(&rw, Some(head), 100).await;
    for ro in &cluster.ros {
        assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), Some(next));
    }
}

/// E5: while the RW is down, each RO reports its position, serves weak reads, and refers writers to the last
/// known RW.
#[tokio::test(flavor = "multi_thread")]
async fn ros_serve_weak_reads_while_the_rw_is_down() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let head = append(&cluster.rw.connect().await, None, 100).await;
    let applied = cluster.rw.status().await.positions.visible;
    for ro in &cluster.ros {
        ro.until("it has the write", |status| status.positions.applied == applied).await;
    }
    let rw_address = cluster.rw.address().to_owned();
    cluster.rw.kill();
    for ro in &cluster.ros {
        let away = |status: &NodeStatus| status.upstream.as_ref().is_some_and(|rw| !rw.connected);
        let status = ro.until("it has noticed", away).await;
        assert_eq!((status.role, status.positions.applied), (Role::Ro, applied));
        let upstream = status.upstream.unwrap();
        assert_eq!((&upstream.address, upstream.lease_ms), (&rw_address, 0));
        assert!(!upstream.why.is_empty(), "it says why it is not attached");

        let connection = ro.connect().await;
        assert_rejected_as_behind(strong_head(&connection, SOON)).await;
        let weak = connection.head(&shard("s"), Consistency::Eventual, PATIENCE).await.unwrap();
        assert_eq!(weak.entry.map(|entry| entry.seqno), Some(head));
        let at_least = Consistency::AtLeast(applied.unwrap());
        let known = connection.head(&shard("s"), at_least, PATIENCE).await.unwrap();
        assert_eq!(known.entry.map(|entry| entry.seqno), Some(head));
        let write = connection.compare_and_set(&shard("s"), Some(head), Bytes::new(), PATIENCE).await;
        let refusal = ClientError::Refused(Error::NotWritable { rw: rw_address.clone() });
        assert_eq!(write.unwrap_err(), refusal);
    }
    cluster.rw.start().await;
    cluster.all_attached().await;
    for ro in &cluster.ros {
        assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), Some(head));
    }
}

/// An RO that has never attached must not report a shard as empty.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_serves_no_strong_read_before_its_first_attach() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let head = append(&cluster.rw.connect().await, None, 100).await;
    cluster.rw.kill();
    let mut ro = cluster.ro("early", cluster.rw.address(), "auto");
    ro.start().await;
    let early = ro.connect().await;
    assert_rejected_as_behind(strong_head(&early, SOON)).await;
    let upstream = ro.status().await.upstream.unwrap();
    assert!(!upstream.connected && upstream.why.contains(cluster.rw.address()), "{upstream:?}");
    cluster.rw.start().await;
    assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), Some(head));
}

/// E3: the RO's link drops all traffic while its epoch lease is still valid. The RW restarts and accepts
/// writes. No strong read on the RO may miss one of them.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_unaware_of_an_rw_restart_serves_no_stale_read() {
    let mut cluster = Cluster::start(&[("lease", "200ms")], &[]).await;
    let proxy = Proxy::start(cluster.rw.address()).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    cluster.add_ro("shm").await;
    let mut load = cluster.load(2);
    for _ in 0..2 {
        load.writer(&cluster.rw, 500).await;
    }
    for ro in &cluster.ros {
        load.reader(ro).await;
        load.reader(ro).await;
    }
    for round in 0..6 {
        load.work(20, 20).await;
        // In even rounds, the RO still gets timestamps but no log. In odd rounds, it gets nothing.
        let mode = if round % 2 == 0 { Mode::HeldFromUpstream(proxy.accepted() - 2) } else { Mode::Held };
        proxy.set(mode);
        cluster.rw.restart().await;
        load.writes(20).await;
        proxy.set(Mode::Open);
        cluster.all_attached().await;
    }
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.strong_reads > 100, "{counts:?}");
    for ro in &cluster.ros {
        assert_equal(&cluster.rw, ro).await;
    }
}

/// E3, R6: an RO is paused while the RW restarts. When it resumes, it may read the previous epoch's
/// timestamps before it notices the restart. So the new RW must accept no write until the RO's epoch lease
/// has expired.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_paused_through_an_rw_restart_serves_no_stale_read() {
    let mut cluster = Cluster::start(&[("lease", "300ms")], &["shm", "tcp"]).await;
    let mut head = append(&cluster.rw.connect().await, None, 100).await;
    for _ in 0..5 {
        let mut connections = Vec::new();
        for ro in &cluster.ros {
            strong_head(&ro.connect().await, PATIENCE).await.unwrap();
            for _ in 0..8 {
                connections.push(ro.connect().await);
            }
        }
        cluster.ros.iter().for_each(Node::pause);
        cluster.rw.restart().await;
        head = append(&cluster.rw.connect().await, Some(head), 100).await;
        // Send the reads during the pause, so that the RO handles them as soon as it resumes.
        let mut reads = JoinSet::new();
        for connection in connections {
            reads.spawn(async move { strong_head(&connection, PATIENCE).await });
        }
        cluster.ros.iter().for_each(Node::resume);
        while let Some(read) = reads.join_next().await {
            assert_eq!(read.unwrap().unwrap(), Some(head), "a read sent after the acknowledgement");
        }
        cluster.all_attached().await;
    }
}

/// E3: the RW is paused, and a second one starts from a copy of its log. The ROs cannot know that, and keep
/// their epoch leases for the duration that the first RW granted. Until those expire, the second must accept
/// no write. It must serve no read either, because it may have recovered writes that the ROs lack.
#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_rw_waits_for_the_leases_of_the_previous_rw() {
    let cluster = Cluster::start(&[("lease", "2s")], &["shm", "tcp"]).await;
    let head = append(&cluster.rw.connect().await, None, 100).await;
    for ro in &cluster.ros {
        assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), Some(head));
    }
    cluster.rw.pause();
    let mut second = Node::rw(cluster.dir.path(), "second");
    second.record_in(cluster.history()).set("lease", "20ms");
    // F24: a copy contacts only the members that its settings name.
    second.set("peers", cluster.addresses());
    std::fs::create_dir(second.data_dir()).unwrap();
    for file in std::fs::read_dir(cluster.rw.data_dir()).unwrap().map(|file| file.unwrap()) {
        if file.file_type().unwrap().is_file() {
            std::fs::copy(file.path(), second.data_dir().join(file.file_name())).unwrap();
        }
    }
    second.spawn();
    while second.open(SOON).await.is_err() {
        tokio::task::yield_now().await;
    }
    for ro in &cluster.ros {
        assert_eq!(
            ro.status().await.upstream.unwrap().lease_ms,
            0,
            "the second serves, so the first's ROs must not"
        );
    }
    second.ready().await;
    let newest = append(&second.connect().await, Some(head), 100).await;
    for ro in &cluster.ros {
        let connection = ro.connect().await;
        // The RO rejects the read until it has attached to the second RW.
        let newest = async || {
            let shown = strong_head(&connection, PATIENCE).await.ok()?;
            assert_eq!(shown, Some(newest));
            Some(())
        };
        eventually("it follows the second", newest).await;
    }
}

/// R5: the timestamps of a restarted RW also cover the records that it recovered. An RO that is still
/// fetching those must serve no strong read.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_of_a_restarted_rw_serves_the_complete_log_or_waits() {
    let mut cluster = Cluster::start(&[("ring-bytes", "64KiB")], &[]).await;
    let rw = cluster.rw.connect().await;
    let mut head = None;
    for _ in 0..200 {
        head = Some(append(&rw, head, 16_000).await);
    }
    cluster.rw.restart().await;
    for transport in ["shm", "tcp"] {
        let mut ro = cluster.ro(transport, cluster.rw.address(), transport);
        ro.start().await;
        // The read waits until the RO has both an epoch lease and the whole log.
        assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), head, "on {transport}");
    }
}

/// A frozen RW closes no socket, and shared memory has no timeout: only the RO can end the link and look for another RW.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_detaches_from_a_silent_rw_and_attaches_again() {
    let cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let head = append(&cluster.rw.connect().await, None, 100).await;
    cluster.rw.pause();
    for ro in &cluster.ros {
        ro.until("it detaches", |status| status.upstream.as_ref().is_some_and(|rw| !rw.connected)).await;
    }
    cluster.rw.resume();
    cluster.all_attached().await;
    let next = append(&cluster.rw.connect().await, Some(head), 100).await;
    for ro in &cluster.ros {
        assert_eq!(strong_head(&ro.connect().await, PATIENCE).await.unwrap(), Some(next));
    }
}
