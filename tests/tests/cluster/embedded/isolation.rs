//! A faulty embedded replica cannot affect the cluster (M1, M2).

use std::io::Write;
use std::net::TcpStream;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};

use headwater_attach::{Attached, attach_to_rw};
use headwater_client::{ClientError, CommitMode};
use headwater_protocol::frame::REPLICATION;
use headwater_protocol::regions::{BELL_WORDS, log, progress, region};
use headwater_protocol::replication::{Attach, ReplicationPosition, ToRo, ToRw, Transport, receive, send};
use headwater_protocol::{Error, LastRecord};
use headwater_rdma::{Access, Export, LinkError, Region, shm};
use headwater_security::Wire;
use headwater_tests::kit::flags::LARGE_ENTRIES;
use headwater_tests::kit::{NodeExt, cli, shard};

use super::*;
use crate::fixtures::embedded::{assert_local, over, peer, start};
use crate::fixtures::read_leases::grants;

fn attach(peer: &Peer, transport: Choice) -> Attached {
    attach_to_rw(peer, ReplicationPosition::default(), None, transport, None, None).unwrap()
}

/// Starts a handshake, and returns the RW's first message.
fn hello(Peer { rw, hello, identity, .. }: &Peer) -> (Wire, ToRo) {
    let stream = TcpStream::connect(rw).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let mut wire = headwater_security::negotiate_blocking(stream, rw, REPLICATION, identity).unwrap();
    send(&mut wire, &ToRw::Hello(hello.clone())).unwrap();
    let response = receive(&mut wire).unwrap();
    (wire, response)
}

fn report(attached: &Attached, words: &[u64]) {
    attached.link.write(region::PROGRESS, progress::RECEIVED, words).unwrap();
    attached.link.ring(region::PROGRESS).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn m1_it_is_no_member_even_with_a_members_id() {
    let (mut cluster, writer) = start(&[]).await;
    cluster.add_ro("tcp").await;
    cluster
        .rw
        .until("the RO counts", |status| status.replicas.iter().any(|ro| ro.uncounted.is_empty()))
        .await;
    let replicated = writer.with_commit(CommitMode::Received(1));
    replicated.append(&shard("s"), "with an RO".into()).await.unwrap();
    cluster.ros[0].kill();
    let members = cluster.rw.until("the RO has left", |status| status.replicas.is_empty()).await.members;

    let _replica = open(&cluster.rw, over(Choice::Shm)).await;
    let mut peer = peer(&cluster.rw).await;
    peer.hello.node = members.nodes.iter().find(|member| member.name == "ro0").unwrap().node;
    peer.hello.keeps_log = true;
    let attached = attach(&peer, Choice::Tcp);
    report(&attached, &[u64::MAX; progress::PROGRESS_WORDS]);
    let report = cluster.rw.until("both attach", |rw| listed(rw).len() + rw.replicas.len() == 2).await;
    let written =
        replicated.with_deadline(Duration::from_secs(1)).append(&shard("s"), "without".into()).await;
    assert!(matches!(written, Err(ClientError::Refused(Error::Unknown(_)) | ClientError::Timeout { .. })));
    assert_eq!((&report.members, report.replicas.len()), (&members, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn m1_absurd_positions_do_not_affect_the_rw() {
    let (mut cluster, writer) = start(&[]).await;
    let (peer, replica) = (peer(&cluster.rw).await, open(&cluster.rw, over(Choice::Shm)).await);
    let (rng, absurd) = (&mut fastrand::Rng::with_seed(1), [0, 1, 4099, 1 << 63, u64::MAX - 7, u64::MAX]);
    for transport in [Choice::Shm, Choice::Tcp] {
        let attached = attach(&peer, transport);
        let written = attached.link.write(region::TIMESTAMPS, BELL_WORDS, &[u64::MAX]);
        assert!(matches!(written, Err(LinkError::NotAllowed { .. })), "{written:?}");
        for _ in 0..50 {
            report(&attached, &[(); 16].map(|()| rng.choice(absurd).unwrap()));
            writer.append(&shard("s"), vec![7; 8 << 10].into()).await.unwrap();
            assert_eq!(grants(&cluster.rw).await.holders, []);
        }
    }
    for (start, lsn) in absurd.into_iter().flat_map(|start| absurd[1..].iter().map(move |lsn| (start, *lsn)))
    {
        let last = LastRecord {
            start: Lsn::new(start),
            lsn: Lsn::new(lsn),
            epoch: peer.at_least,
            chain: 1,
            time_ms: 0,
        };
        let error = attach_to_rw(
            &peer,
            ReplicationPosition { applied: last, received: last },
            None,
            Choice::Tcp,
            None,
            None,
        )
        .err()
        .unwrap();
        assert!(error.is_divergence() || error.is_too_far_back(), "{last:?}: {error}");
    }
    let _stalled = attach(&peer, Choice::Shm);
    assert_local(&replica, &writer).await;
    cluster.rw.terminate();
    assert!(cluster.rw.exited().await.success() && !cluster.rw.log().contains("panicked"));
}

#[tokio::test(flavor = "multi_thread")]
async fn m2_a_silent_replica_is_disconnected() {
    let cluster = Cluster::start(&[("lease", "200ms")], &[]).await;
    let attached = attach(&peer(&cluster.rw).await, Choice::Shm);
    eventually("the RW closes the link", async || attached.link.closed().then_some(())).await;
    cluster.rw.until("it is no longer listed", |report| listed(report).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shm_needs_the_token_and_a_ring_buffer_of_the_rws_size() {
    let (cluster, _) = start(&[]).await;
    let peer = peer(&cluster.rw).await;
    let links = |has_token: bool, rings: usize| {
        let (ref mut wire, ToRo::Welcome(welcome)) = hello(&peer) else { panic!("expected a welcome") };
        let address = SocketAddr::from_abstract_name(welcome.shm_socket.unwrap()).unwrap();
        let mut socket = UnixStream::connect_addr(&address).unwrap();
        let attach = Attach {
            stand: ReplicationPosition::default(),
            transport: Transport::Shm,
            why: String::new(),
            last_write: None,
            link: None,
        };
        send(wire, &ToRw::Attach(attach)).unwrap();
        let ToRo::Attached { token, .. } = receive(wire).unwrap() else { panic!("expected a token") };
        socket.write_all(if has_token { token.as_bytes() } else { &[0; 16] }).unwrap();
        let region = Region::create("ring", log::RING + rings * welcome.ring_bytes as usize / 8).unwrap();
        shm::link(socket, vec![Export { id: region::LOG, region, access: Access::Write }], PATIENCE).is_ok()
    };
    assert_eq!([links(false, 1), links(true, 2), links(true, 1)], [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn m2_a_switchover_ends_a_stalled_handshake() {
    let cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let (ref mut wire, ToRo::Welcome(_)) = hello(&peer(&cluster.rw).await) else {
        panic!("expected a welcome")
    };
    cli("switchover --to ro0").nodes(cluster.rw.address()).run_blocking().expect_code(0);
    assert_eq!(receive::<ToRo>(wire).unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replicas_ring_buffer_stays_out_of_the_rws_resident_set() {
    let (cluster, writer) = start(&LARGE_ENTRIES).await;
    let replica = open(&cluster.rw, over(Choice::Shm)).await;
    for _ in 0..40 {
        writer.append(&shard("s"), vec![7; 200 << 10].into()).await.unwrap();
    }
    assert_local(&replica, &writer).await;
    let maps = std::fs::read_to_string(format!("/proc/{}/smaps", cluster.rw.pid())).unwrap();
    let resident = maps.split_once("headwater-ring").unwrap().1.split_once("Rss:").unwrap().1;
    let kib: u64 = resident.split_whitespace().next().unwrap().parse().unwrap();
    assert!(kib <= 4096, "{kib} KiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_handshakes_get_half_of_the_memory_for_clients() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.limit_memory("rw-node", 'd', 256);
    rw.set("session-threads", 1).start().await;
    let (peer, budget) = (peer(&rw).await, rw.status().await.memory.unwrap().client_budget_bytes);
    let handshakes = Vec::from_iter((0..=budget >> 21).map(|_| hello(&peer)));
    let ((_, last), admitted) = handshakes.split_last().unwrap();
    assert!(admitted.iter().all(|(_, response)| matches!(response, ToRo::Welcome(_))));
    assert!(
        matches!(last, ToRo::Refused { message, .. } if message.contains("half of its memory")),
        "{last:?}"
    );
    drop(handshakes);
    until_local(&open(&rw, over(Choice::Tcp)).await, &rw.unrecorded_client().await).await;
}
