//! Graceful shutdown: no write is lost, every accepted request gets a response, and the ROs are notified.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use headwater_client::{Cas, ClientError};
use headwater_protocol::frame::{CLIENT, OPENING_BYTES, opening};
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Consistency, Epoch, Error, Lsn, Seqno, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::history::Connection;
use headwater_tests::kit::{NodeExt, shard};
use headwater_tests::proxy::Block;
use headwater_tests::snapshot::snapshot;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Writes until the node rejects a write or disconnects. Returns the acknowledged seqnos.
async fn write_until_refused(rw: Connection, shard: ShardName) -> Vec<Seqno> {
    let (mut head, mut acknowledged) = (None, Vec::new());
    loop {
        match rw.compare_and_set(&shard, head, Bytes::from("x"), PATIENCE).await {
            Ok(Cas::Committed(seqno, _)) => {
                head = Some(seqno);
                acknowledged.push(seqno);
            }
            Ok(other) => panic!("nobody else writes {shard}: {other:?}"),
            Err(
                ClientError::Refused(Error::Stopping)
                | ClientError::Unreachable { .. }
                | ClientError::ConnectionLost { .. },
            ) => return acknowledged,
            Err(other) => panic!("a write in flight is answered: {other:?}"),
        }
    }
}

/// Each round sends the signal at a different stage of the load.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_under_load_completes_accepted_writes_and_ros_converge() {
    for entries in [0, 50, 200, 500, 900] {
        stop_under_load(entries).await;
    }
}

async fn stop_under_load(entries: u64) {
    let mut cluster = Cluster::start(&[("lease", "3s")], &[]).await;
    for transport in ["shm", "tcp"] {
        let mut ro = cluster.ro(transport, cluster.rw.address(), transport);
        // A slow fsync could outlast the RW's shutdown grace period.
        ro.set("fsync", "off").start().await;
        cluster.ros.push(ro);
    }
    cluster.all_attached().await;
    let mut writers = JoinSet::new();
    // Four connections, each of which keeps sixteen writes in flight.
    for _ in 0..4 {
        let rw = cluster.rw.connect().await;
        for _ in 0..16 {
            let shard = shard(&format!("w/{}", writers.len()));
            let rw = rw.clone();
            writers.spawn(async move { (shard.clone(), write_until_refused(rw, shard).await) });
        }
    }
    cluster.rw.until("they write", |status| status.entries > entries).await;
    cluster.rw.terminate();
    let status = cluster.rw.exited().await;
    assert!(status.success(), "{status}");
    let mut acknowledged = BTreeMap::from_iter(writers.join_all().await);
    // A writer that was stopped before its first write must not have created its shard.
    acknowledged.retain(|_, seqnos| !seqnos.is_empty());
    let log = cluster.rw.log();
    assert!(log.contains("close record written"));
    assert!(!log.contains("RO disconnected") && !log.contains("RO did not catch up"), "{log}");

    let mut states = Vec::new();
    for ro in &cluster.ros {
        ro.logged("the RW shut down gracefully").await;
        states.push(snapshot(&ro.connect().await, Consistency::Eventual, PATIENCE).await.unwrap());
    }

    cluster.rw.start().await;
    let ours = cluster.rw.state().await;
    assert!(states.iter().all(|state| *state == ours), "an RO's final state differs from the log");
    let stored: BTreeMap<ShardName, Vec<Seqno>> = ours
        .into_iter()
        .map(|(shard, entries)| (shard, entries.iter().map(|entry| entry.seqno).collect()))
        .collect();
    assert_eq!(stored, acknowledged);
    cluster.all_attached().await;
}

/// A connection has many writes in flight. Each one that the RW has read gets a response.
#[tokio::test(flavor = "multi_thread")]
async fn accepted_writes_get_a_response_before_the_rw_exits() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.connect().await;
    let mut writes = JoinSet::new();
    for n in 0..500 {
        let (rw, shard) = (rw.clone(), ShardName::new(&format!("s/{n}")).unwrap());
        let name = shard.clone();
        writes.spawn(async move {
            (name, rw.compare_and_set(&shard, None, Bytes::from(vec![1; 300]), PATIENCE).await)
        });
    }
    cluster
        .rw
        .until("some are in", |status| {
            status.positions.appended > status.positions.visible || status.shards > 0
        })
        .await;
    cluster.rw.shut_down().await;
    cluster.rw.start().await;
    let held = cluster.rw.state().await;
    let mut answered = 0;
    while let Some(write) = writes.join_next().await {
        match write.unwrap() {
            (shard, Ok(Cas::Committed(..))) => {
                assert!(held.contains_key(&shard), "{shard} was acknowledged");
                answered += 1;
            }
            (shard, Err(ClientError::Refused(Error::Stopping | Error::Overloaded(_)))) => {
                assert!(!held.contains_key(&shard), "{shard} was made, and refused");
            }
            (shard, Err(ClientError::ConnectionLost { .. } | ClientError::Unreachable { .. })) => {
                assert!(!held.contains_key(&shard), "{shard} was made, and not answered");
            }
            (shard, other) => panic!("{shard}: {other:?}"),
        }
    }
    assert!(answered > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_ro_detaches_cleanly_and_rejoins() {
    let mut cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let mut load = cluster.load(1);
    load.writer(&cluster.rw, 500).await;
    for ro in &cluster.ros {
        load.reader(ro).await;
    }
    for at in 0..cluster.ros.len() {
        load.work(0, 20).await;
        cluster.ros[at].terminate();
        let status = cluster.ros[at].exited().await;
        assert!(status.success(), "{status}");
        cluster.rw.until("it knows", |status: &NodeStatus| status.replicas.len() == 1).await;
        cluster.ros[at].start().await;
        cluster.all_attached().await;
    }
    load.stop().await.assert_linearizable();
}

/// E2 also holds after a graceful shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_rw_stops_at_once_and_reuses_no_lsn() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    let before = cluster.rw.status().await;
    cluster.rw.shut_down().await;
    cluster.rw.start().await;
    let after = cluster.rw.status().await;
    assert!(after.positions.appended > before.positions.appended && after.epoch > before.epoch);
    cluster.all_attached().await;
}

/// S4: the shutdown does not wait indefinitely for an RO that cannot receive the close record.
#[tokio::test(flavor = "multi_thread")]
async fn the_rw_stops_although_an_ros_ring_buffer_stays_full() {
    for transport in ["shm", "tcp"] {
        // The lease is long, so that the link outlives the pause and a blocked send does not time out.
        let flags = [("lease", "30s"), ("ring-bytes", "64KiB")];
        let mut cluster = Cluster::start(&flags, &[transport]).await;
        let (rw, shard) = (cluster.rw.connect().await, ShardName::new("s").unwrap());
        cluster.ros[0].pause();
        let mut head = None;
        for _ in 0..64 {
            match rw.compare_and_set(&shard, head, Bytes::from(vec![7; 16_000]), PATIENCE).await.unwrap() {
                Cas::Committed(seqno, _) => head = Some(seqno),
                other => panic!("nobody else writes: {other:?}"),
            }
        }
        cluster.rw.terminate();
        let status = cluster.rw.exited().await;
        assert!(status.success(), "{transport}: {status}");
        cluster.rw.logged("RO did not catch up").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_stops_although_its_socket_was_removed() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    std::fs::remove_file(cluster.rw.data_dir().join("rw.sock")).unwrap();
    cluster.rw.terminate();
    let status = cluster.rw.exited().await;
    assert!(status.success(), "{status}");
}

/// Reusing a request id at once must not make the node lose track of a watch at shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_with_a_reused_id_ends_when_its_node_stops() {
    let shard = || ShardName::new("s").unwrap();
    let watch = || Request::Watch { shard: shard(), from: Seqno::ZERO };
    let never = Request::Head { shard: shard(), consistency: Consistency::AtLeast(Lsn::new(1 << 40)) };
    for requests in [
        vec![(5, watch()), (6, Request::Unwatch { watch: 5 }), (5, watch()), (7, Request::Status)],
        // A read with the same id as a watch ends, while the watch stays open.
        vec![(5, watch()), (5, never)],
    ] {
        let mut cluster = Cluster::start(&[], &[]).await;
        let mut stream = TcpStream::connect(cluster.rw.address()).await.unwrap();
        let mut bytes = BytesMut::from(&opening(CLIENT)[..]);
        for (id, request) in requests {
            RequestFrame { id, deadline_ms: 1, request }.encode(&mut bytes);
        }
        stream.write_all(&bytes).await.unwrap();
        // A response after the preamble shows that the node has read the requests.
        stream.read_exact(&mut [0; OPENING_BYTES + 8]).await.unwrap();
        cluster.rw.terminate();
        let status = cluster.rw.exited().await;
        assert!(status.success(), "{status}");
    }
}

/// Sends the RW a step-down command, with one second to flush and ship its pending writes. Abandons the
/// request as soon as the step-down has begun.
async fn request_step_down(rw: &Node, epoch: Epoch) {
    let requester = headwater_client::Connection::open(rw.address(), PATIENCE).await.unwrap();
    let pledge = Pledge { epoch: epoch.next(), ..Pledge::default() };
    let told =
        tokio::spawn(async move { requester.order(&Order::StandDown(pledge), Duration::from_secs(1)).await });
    rw.logged("stepping down for a promotion").await;
    told.abort();
}

/// Otherwise the RW would keep rejecting writes while no other node could take over.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_steps_down_even_if_the_requester_does_not_wait() {
    let cluster = Cluster::start(&[("commit", "received 1")], &["shm"]).await;
    let (rw, shard) = (cluster.rw.connect().await, ShardName::new("s").unwrap());
    cluster.ros[0].pause();
    let write =
        tokio::spawn(async move { rw.compare_and_set(&shard, None, Bytes::from("x"), PATIENCE).await });
    let waits = |status: &NodeStatus| status.positions.appended > status.positions.visible;
    let epoch = cluster.rw.until("a write waits for the RO", waits).await.epoch;
    request_step_down(&cluster.rw, epoch).await;
    cluster.rw.until("it is an RO", |status| status.role == Role::Ro).await;
    assert!(write.await.unwrap().is_err());
}

/// E3: another node may already be the RW, so an RO that is still attached must stop serving strong reads.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_that_stepped_down_renews_no_lease() {
    // The lease is long enough not to expire by accident on a busy machine.
    let mut cluster = Cluster::start(&[("lease", "1s")], &[]).await;
    cluster.rw.kill();
    let disk = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    cluster.rw.start().await;
    cluster.add_ro("shm").await;
    // The RW closes its links only after it has flushed its log, so a hung disk keeps them open.
    disk.set_disk_hangs(true);
    let (rw, shard) = (cluster.rw.connect().await, ShardName::new("s").unwrap());
    tokio::spawn(async move { rw.compare_and_set(&shard, None, Bytes::from("x"), PATIENCE).await });
    let waits = |status: &NodeStatus| status.positions.appended > status.positions.flushed;
    let epoch = cluster.rw.until("a write waits for the disk", waits).await.epoch;
    request_step_down(&cluster.rw, epoch).await;
    let is_over = |status: &NodeStatus| {
        status.upstream.as_ref().is_some_and(|upstream| upstream.connected && upstream.lease_ms == 0)
    };
    cluster.ros[0].until("the RO has no lease, though still a link", is_over).await;
}

/// A read that waits for an unreachable LSN does not delay the shutdown.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_waits_is_refused_when_its_node_stops() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    let shard = shard("s");
    let far = Consistency::AtLeast(Lsn::new(1 << 40));
    for stop_rw in [false, true] {
        let node = if stop_rw { &mut cluster.rw } else { &mut cluster.ros[0] };
        let connection = node.connect().await;
        let stops = async {
            // The node handles this after it has received the read, because both use one connection.
            connection.status(PATIENCE).await.unwrap();
            node.terminate();
        };
        let (read, ()) = tokio::join!(connection.head(&shard, far, PATIENCE), stops);
        assert_eq!(read.unwrap_err(), ClientError::Refused(Error::Stopping));
        assert!(node.exited().await.success());
    }
}

/// Over tcp, the end of the log would be lost with the connection.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_was_stalled_during_the_shutdown_reports_it_as_graceful() {
    let mut cluster = Cluster::start(&[("lease", "30s")], &["shm"; 3]).await;
    cluster.ros.iter().for_each(Node::pause);
    cluster.rw.shut_down().await;
    for ro in &cluster.ros {
        ro.resume();
        ro.logged("link to the RW closed").await;
        assert!(ro.log().contains("the RW shut down gracefully"), "{}", ro.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_final_progress_report_causes_no_warning() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[("lease", "5s")]).await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    cluster.all_attached().await;
    cluster.ros[0].attached().await;
    proxy.block_all(Block::HeldToUpstream);
    cluster.rw.terminate();
    cluster.ros[0].logged("the RW shut down gracefully").await;
    proxy.block_all(Block::Cut);
    assert!(cluster.rw.exited().await.success());
    let log = cluster.rw.log();
    assert!(log.contains("the complete log was sent") && !log.contains("RO disconnected"), "{log}");
}
