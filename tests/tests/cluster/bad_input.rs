//! Malformed input, misbehaving clients and misconfigured ROs. Each gets an error where possible, and other
//! clients are unaffected.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use headwater_client::{Cas, Connection};
use headwater_protocol::frame::{CLIENT, OPENING_BYTES, REPLICATION, VERSIONS, opening, read_opening};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::{Consistency, Seqno, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, free_port, report_skipped};
use headwater_tests::kit::{NodeExt, Relay, append_after, shard};
use headwater_tests::proxy::Mode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Asserts that the RW commits a write, and that every RO serves it.
async fn assert_works(cluster: &Cluster) {
    let rw = cluster.rw.connect().await;
    let s = shard("works");
    let head = rw.head(&s, Consistency::Strong, PATIENCE).await.unwrap().entry.map(|entry| entry.seqno);
    let (seqno, _) = append_after(&rw, &s, head, "x").await;
    for ro in &cluster.ros {
        let seen = ro.connect().await.head(&s, Consistency::Strong, PATIENCE).await.unwrap();
        assert_eq!(seen.entry.unwrap().seqno, seqno);
    }
}

/// Reads until the node closes the connection, and returns the bytes.
async fn until_closed(mut stream: TcpStream) -> Vec<u8> {
    let mut got = Vec::new();
    // A reset counts as a close.
    let read = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut got)).await;
    assert!(read.is_ok(), "the connection stays open");
    got
}

async fn after_preamble(address: &str, protocol: [u8; 8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&opening(protocol)).await.unwrap();
    let mut answer = [0; OPENING_BYTES];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(read_opening(&answer), (protocol, VERSIONS));
    stream
}

/// Pseudorandom bytes that depend only on `seed`.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..bytes).map(|_| next()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_closes_its_own_connection_and_no_other() {
    let cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    for node in cluster.nodes() {
        let bystander = node.connect().await;
        for seed in 0..40 {
            // Send garbage in place of the preamble, and then after the preamble of each protocol.
            let mut stream = TcpStream::connect(node.address()).await.unwrap();
            let _ = stream.write_all(&noise(seed, 100 + seed as usize * 50)).await;
            assert_eq!(until_closed(stream).await, b"");
            for protocol in [CLIENT, REPLICATION] {
                let mut stream = after_preamble(node.address(), protocol).await;
                let mut bytes = noise(seed + 100, 2000);
                // A valid frame length, so that the node parses the body.
                bytes[..4].copy_from_slice(&(100 + seed as u32).to_le_bytes());
                let _ = stream.write_all(&bytes).await;
                // End the stream, so that the node does not wait for the rest of an incomplete frame.
                let _ = stream.shutdown().await;
                until_closed(stream).await;
            }
        }
        bystander.status(PATIENCE).await.unwrap();
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
    assert_works(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_frame_lengths_are_rejected_at_once() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    for node in cluster.nodes() {
        for length in [0, 1, 8, FRAME_BYTES_MAX as u32 + 1, u32::MAX] {
            let mut stream = after_preamble(node.address(), CLIENT).await;
            stream.write_all(&length.to_le_bytes()).await.unwrap();
            stream.write_all(&[1; 20]).await.unwrap();
            assert_eq!(until_closed(stream).await, b"", "a frame of {length} bytes");
        }
        // Truncate a request at every offset. The node closes the connection as soon as the stream ends.
        let mut frame = BytesMut::new();
        let request = Request::CompareAndSet {
            shard: shard("cut"),
            expected: None,
            data: Bytes::from("data"),
            commit: None,
        };
        RequestFrame { id: 7, deadline_ms: 0, request }.encode(&mut frame);
        for end in 0..frame.len() {
            let mut stream = after_preamble(node.address(), CLIENT).await;
            stream.write_all(&frame[..end]).await.unwrap();
            stream.shutdown().await.unwrap();
            assert_eq!(until_closed(stream).await, b"", "{end} bytes of a frame");
        }
    }
    let head = cluster.rw.connect().await.head(&shard("cut"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry, None, "no part of a request is carried out");
    assert_works(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incompatible_client_receives_the_nodes_protocol_version() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    for node in cluster.nodes() {
        for protocol in [CLIENT, REPLICATION] {
            let mut stream = TcpStream::connect(node.address()).await.unwrap();
            let mut hello = opening(protocol);
            hello[8..10].copy_from_slice(&(VERSIONS.newest + 1).to_le_bytes());
            hello[10..12].copy_from_slice(&(VERSIONS.newest + 1).to_le_bytes());
            stream.write_all(&hello).await.unwrap();
            let got = until_closed(stream).await;
            assert_eq!(read_opening(got.as_slice().try_into().unwrap()), (protocol, VERSIONS));
        }
    }
    assert_works(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_are_closed() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    let mut silent = JoinSet::new();
    for node in cluster.nodes() {
        for bytes in [0, 5] {
            let mut stream = TcpStream::connect(node.address()).await.unwrap();
            stream.write_all(&opening(CLIENT)[..bytes]).await.unwrap();
            silent.spawn(until_closed(stream));
        }
        let stream = after_preamble(node.address(), REPLICATION).await;
        silent.spawn(until_closed(stream));
    }
    assert_works(&cluster).await;
    while let Some(closed) = silent.join_next().await {
        closed.unwrap();
    }
}

/// A client requests many large responses and reads none. The node's memory stays bounded, and it serves
/// other clients.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_never_reads_does_not_affect_others() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    let (rw, s) = (cluster.rw.connect().await, shard("large"));
    let mut head = None;
    while head < Seqno::new(299).ok() {
        match rw.compare_and_set(&s, head, Bytes::from(vec![3; 16 << 10]), PATIENCE).await.unwrap() {
            Cas::Committed(seqno, _) => head = Some(seqno),
            other => panic!("{other:?}"),
        }
    }
    let mut requests = BytesMut::new();
    for id in 0..2000 {
        let (from, consistency) = (Seqno::ZERO, Consistency::Strong);
        let request = Request::Scan { shard: s.clone(), from, limit: 1000, bytes_max: u32::MAX, consistency };
        RequestFrame { id, deadline_ms: 0, request }.encode(&mut requests);
    }
    for node in cluster.nodes() {
        node.connect().await.head(&s, Consistency::Strong, PATIENCE).await.unwrap();
        let before = node.memory_bytes();
        let mut non_readers = Vec::new();
        for _ in 0..8 {
            let mut stream = after_preamble(node.address(), CLIENT).await;
            // Send as much as the node accepts. The requests of each connection ask for 10 GB of responses.
            let _ = tokio::time::timeout(Duration::from_millis(200), stream.write_all(&requests)).await;
            non_readers.push(stream);
        }
        let other = node.connect().await;
        for _ in 0..50 {
            other.scan(&s, Seqno::ZERO, 10, Consistency::Strong, PATIENCE).await.unwrap();
        }
        let grown = node.memory_bytes().saturating_sub(before);
        assert!(grown < 128 << 20, "{} MiB more for 8 connections", grown >> 20);
    }
    assert_works(&cluster).await;
}

/// However many clients connect, the node reserves file descriptors for its log and its ROs.
#[tokio::test(flavor = "multi_thread")]
async fn clients_cannot_take_the_descriptors_that_the_log_needs() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.limit_open_files(320);
    node.start().await;
    let (connection, shard) = (node.connect().await, ShardName::new("s").unwrap());
    let mut crowd = JoinSet::new();
    for _ in 0..400 {
        let address = node.address().to_owned();
        crowd.spawn(async move { Connection::open(&address, PATIENCE).await });
    }
    let (mut served, mut turned_away) = (Vec::new(), 0);
    while let Some(opened) = crowd.join_next().await {
        match opened.unwrap() {
            Ok(connection) => served.push(connection),
            Err(_) => turned_away += 1,
        }
    }
    assert!(served.len() < 320 && turned_away > 80, "{} served, {turned_away} not", served.len());
    // Fill many segments, each of which needs a file descriptor.
    let mut head = None;
    for _ in 0..64 {
        match connection.compare_and_set(&shard, head, Bytes::from(vec![7; 16_000]), PATIENCE).await.unwrap()
        {
            Cas::Committed(seqno, _) => head = Some(seqno),
            other => panic!("nobody else writes: {other:?}"),
        }
    }
    let mut ro = Node::ro(dir.path(), "ro", node.address(), "tcp");
    ro.start().await;
    ro.attached().await;
    node.history().assert_linearizable();
}

/// Each connection sends one request while all the others are open.
#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_connections_are_served_at_once() {
    const CONNECTIONS: usize = 10_000;
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if limit.maximum.is_some_and(|most| most < CONNECTIONS as u64 + 500) {
        report_skipped(format_args!("this process may open {:?} files", limit.maximum));
        return;
    }
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let cluster = Cluster::start(&[], &["shm"]).await;
    for node in cluster.nodes() {
        let mut opening = JoinSet::new();
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS {
            let address = node.address().to_owned();
            opening.spawn(async move { Connection::open(&address, PATIENCE).await.unwrap() });
            if opening.len() >= 500 {
                let connection = opening.join_next().await.unwrap().unwrap();
                connections.push(node.history().connection(connection, node.name()));
            }
        }
        while let Some(connection) = opening.join_next().await {
            connections.push(node.history().connection(connection.unwrap(), node.name()));
        }
        let mut asked = JoinSet::new();
        for connection in &connections {
            let connection = connection.clone();
            asked.spawn(async move {
                connection.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
            });
        }
        while let Some(answered) = asked.join_next().await {
            answered.unwrap();
        }
        let open = node.status().await.connections;
        assert!(open >= CONNECTIONS as u64, "{open} connections are open");
        assert!(node.memory_bytes() < 1 << 30, "{} MiB", node.memory_bytes() >> 20);
        drop(connections);
        let gone = |status: &headwater_protocol::status::NodeStatus| status.connections < 100;
        node.until("it has forgotten them", gone).await;
    }
    assert_works(&cluster).await;
}

/// Starts an RO of `rw` that must exit with an error, and returns its log.
async fn failing_ro_log(cluster: &Cluster, name: &str, rw: &str, flags: &[(&'static str, &str)]) -> String {
    let mut ro = cluster.ro(name, rw, "auto");
    ro.set_flags(flags).spawn();
    let status = ro.exited().await;
    assert_eq!(status.code(), Some(1), "{}", ro.log());
    ro.log()
}

/// A server of another protocol, which sends `greeting` and closes the connection.
async fn foreign_server(greeting: &'static [u8]) -> Relay {
    Relay::serve(move |mut stream| async move { stream.write_all(greeting).await }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_a_wrong_upstream_reports_the_cause_and_exits() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    let (rw, ro) = (cluster.rw.address(), cluster.ros[0].address());

    let mut of_an_ro = cluster.ro("of-an-ro", ro, "auto");
    of_an_ro.start().await;
    of_an_ro.attached().await;
    of_an_ro.logged(&format!("{ro} rejected this node: it is an RO, and its last known RW is at {rw}")).await;
    drop(of_an_ro);

    let itself = format!("127.0.0.1:{}", free_port());
    let said = failing_ro_log(&cluster, "of-itself", &itself, &[("listen", &itself)]).await;
    assert!(said.contains("no other node is known"), "{said}");

    let said = failing_ro_log(&cluster, "of-another-cluster", rw, &[("cluster", "south")]).await;
    assert!(said.contains("it belongs to cluster headwater, not south"), "{said}");

    // A server that sends a banner first, as many do.
    let server = foreign_server(b"SSH-2.0-OpenSSH_9.6\r\n").await;
    let address = server.address();
    let said = failing_ro_log(&cluster, "of-ssh", address, &[]).await;
    assert!(said.contains(&format!("{address} is not a Headwater node")), "{said}");
    drop(server);
    // A server that closes at once. So does an RW that is shutting down or has too many connections, so the
    // RO retries.
    let server = foreign_server(b"").await;
    let address = server.address();
    let mut ro = cluster.ro("of-nothing", address, "auto");
    ro.start().await;
    ro.logged(&format!("{address}: connection closed during the handshake; is that a Headwater node?")).await;
    assert!(ro.is_running());
    drop(server);
    assert_works(&cluster).await;
    cluster.rw.until("only its own RO is attached", |status| status.replicas.len() == 1).await;
}

/// A client that also supports a newer protocol version is served in the common one. Rolling upgrades depend
/// on this.
#[tokio::test(flavor = "multi_thread")]
async fn a_newer_client_with_a_common_protocol_version_is_served() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    for node in cluster.nodes() {
        let mut stream = TcpStream::connect(node.address()).await.unwrap();
        let mut hello = opening(CLIENT);
        hello[8..10].copy_from_slice(&(VERSIONS.newest + 1).to_le_bytes());
        stream.write_all(&hello).await.unwrap();
        let mut answer = [0; OPENING_BYTES];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(read_opening(&answer), (CLIENT, VERSIONS));
        let mut request = bytes::BytesMut::new();
        let request_frame =
            headwater_protocol::request::RequestFrame { id: 7, deadline_ms: 0, request: Request::Status };
        request_frame.encode(&mut request);
        stream.write_all(&request).await.unwrap();
        let mut length = [0; 4];
        stream.read_exact(&mut length).await.unwrap();
        assert!(u32::from_le_bytes(length) > 9);
    }
}

/// An RO does not fall back from a transport that was requested explicitly.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_an_unavailable_transport_reports_it_and_exits() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.set("rdma", "off");
    rw.start().await;
    std::fs::remove_file(rw.data_dir().join("rw.sock")).unwrap();
    let mut ro = Node::ro(dir.path(), "forced", rw.address(), "verbs");
    ro.spawn();
    assert!(!ro.exited().await.success());
    let log = ro.log();
    assert!(log.contains("the requested transport verbs is unavailable"), "{log}");
    // With `auto`, it falls back to tcp, and reports why the faster transports are unavailable.
    let mut ro = Node::ro(dir.path(), "free", rw.address(), "auto");
    ro.start().await;
    ro.attached().await;
    let upstream = ro.status().await.upstream.unwrap();
    assert_eq!(upstream.transport, "tcp");
    assert!(upstream.why.contains("no shm: ") && upstream.why.contains("; no verbs: "), "{}", upstream.why);
}

/// The RW may just be starting late, so an RO that cannot connect logs that and retries.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_retries_until_its_rw_starts() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let mut late = Node::rw(cluster.dir.path(), "late");
    let mut ro = cluster.ro("ro", late.address(), "auto");
    ro.start().await;
    ro.logged("not attached to the RW; retrying").await;
    let upstream = ro.status().await.upstream.unwrap();
    assert!(!upstream.connected && upstream.why.contains("refused"), "{upstream:?}");
    late.start().await;
    ro.attached().await;
    cluster.ros.push(ro);
    cluster.rw = late;
    assert_works(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_alternates_between_seeds_logs_each_failure_once() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&[]).await;
    for _ in 0..2 {
        cluster.add_ro_of(proxy.address(), "tcp").await;
        cluster.all_attached().await;
    }
    cluster.ros[0].kill();
    proxy.set(Mode::Cut);
    let (ro, refused) = (&cluster.ros[1], format!("retrying error={}", cluster.ros[0].address()));
    ro.logged(&refused).await;
    let before = proxy.accepted();
    eventually("the RO tries both seeds again", async || (proxy.accepted() >= before + 3).then_some(()))
        .await;
    proxy.set(Mode::Open);
    ro.attached().await;
    assert_eq!(ro.log().matches(&refused).count(), 1, "{}", ro.log());
}

/// Another cluster with the same name has taken over the RW's address. The RO keeps the first cluster's
/// state.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_does_not_follow_another_cluster_at_its_rws_address() {
    let mut cluster = Cluster::start(&[], &["shm"]).await;
    assert_works(&cluster).await;
    let ro = &cluster.ros[0];
    let before = ro.status().await;
    cluster.rw.kill();
    let elsewhere = cluster.dir.path().join("elsewhere");
    cluster.rw.set("data-dir", elsewhere.display());
    cluster.rw.start().await;
    ro.logged("it belongs to another cluster named").await;
    let says_why = || async {
        let upstream = ro.status().await.upstream?;
        (!upstream.connected && upstream.why.contains("another cluster")).then_some(())
    };
    eventually("its status says why it is not attached", says_why).await;
    let after = ro.status().await;
    assert_eq!((after.cluster_id, after.positions.applied), (before.cluster_id, before.positions.applied));
    headwater_tests::cluster::assert_rejected_as_behind(ro.connect().await.head(
        &shard("works"),
        Consistency::Strong,
        Duration::from_millis(300),
    ))
    .await;
}
