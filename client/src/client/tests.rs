use std::sync::atomic::{AtomicUsize, Ordering};

use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::Role;
use headwater_protocol::{Epoch, Error, ErrorKind};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;

use super::*;
use crate::scripted::{
    LONG, Listener, MEDIUM, Node, Reply, SHORT, committed, connect, entry, head, ro, ro_of, rw, seqno, shard,
};

/// An address where nothing listens.
async fn gone() -> String {
    Node::start(ro(), |_, _| Reply::Hang).await.address()
}

fn behind() -> Reply {
    Reply::Respond(Response::Error(Error::ReplicaBehind { applied: Lsn::ZERO, why: "test".into() }))
}

fn consistencies(node: &Node) -> Vec<Consistency> {
    let consistency = |request| match request {
        Request::Head { consistency, .. } => consistency,
        other => panic!("{other:?}"),
    };
    node.seen().into_iter().map(consistency).collect()
}

#[tokio::test]
async fn reads_go_to_the_replicas_round_robin() {
    let one = Node::start(ro(), |_, _| Reply::Respond(head(1, 8))).await;
    let two = Node::start(ro(), |_, _| Reply::Respond(head(1, 8))).await;
    let primary = Node::start(rw(&[&one, &two]), |_, _| Reply::Respond(head(1, 8))).await;
    let client = connect(&[&primary], LONG).await;
    for _ in 0..10 {
        assert_eq!(client.head(&shard(), Consistency::Strong).await.unwrap().entry, Some(entry(1)));
    }
    assert_eq!((one.seen().len(), two.seen().len(), primary.seen().len()), (5, 5, 0));

    for (read_from, nodes, requests) in
        [(ReadFrom::Rw, [&one, &two], 1), (ReadFrom::Named, [&primary, &primary], 2)]
    {
        let nodes = nodes.iter().map(|node| node.address()).chain([primary.address()]).collect();
        let client = Client::connect(Options { nodes, read_from, ..Options::default() }).await.unwrap();
        client.head(&shard(), Consistency::Strong).await.unwrap();
        assert_eq!(primary.seen().len(), requests);
    }
}

#[tokio::test]
async fn reads_fail_over_and_back_off_from_a_failed_replica() {
    let broken = Node::start(ro(), |_, _| Reply::Close).await;
    let healthy = Node::start(ro(), |_, _| Reply::Respond(head(1, 8))).await;
    let primary = Node::start(rw(&[&broken, &healthy]), |_, _| Reply::Close).await;
    let client = connect(&[&primary], LONG).await;
    let began = Instant::now();
    for _ in 0..10 {
        client.head(&shard(), Consistency::Strong).await.unwrap();
    }
    assert_eq!(healthy.seen().len(), 10);
    // Each failure deprioritizes the node for at least a second.
    let requests = broken.seen().len() as u64;
    assert!(requests <= 2 + began.elapsed().as_secs(), "the failed replica received {requests} reads");
    assert!(primary.seen().is_empty());
}

/// An RO that is partitioned from the RW still responds to status requests.
#[tokio::test]
async fn a_status_response_does_not_end_the_backoff() {
    let lagging = Node::start(ro(), |_, _| behind()).await;
    let primary = Node::start(rw(&[&lagging]), |_, _| Reply::Respond(head(1, 8))).await;
    let client = connect(&[&primary], LONG).await;
    let began = Instant::now();
    client.head(&shard(), Consistency::Strong).await.unwrap();
    client.status().await;
    client.head(&shard(), Consistency::Strong).await.unwrap();
    // The backoff lasts one second.
    assert!(lagging.seen().len() == 1 || began.elapsed() > Duration::from_secs(1));
}

#[tokio::test]
async fn a_read_falls_back_to_the_rw_at_the_same_consistency() {
    let lagging = Node::start(ro(), |_, _| behind()).await;
    let primary = Node::start(rw(&[&lagging]), |_, _| Reply::Respond(head(1, 8))).await;
    connect(&[&primary], LONG).await.head(&shard(), Consistency::Strong).await.unwrap();
    assert_eq!(consistencies(&lagging), [Consistency::Strong]);
    assert_eq!(consistencies(&primary), [Consistency::Strong]);

    let nodes = vec![primary.address()];
    let options = Options { nodes, deadline: LONG, forward_to_rw: false, ..Options::default() };
    let client = Client::connect(options).await.unwrap().with_deadline(MEDIUM);
    let error = client.head(&shard(), Consistency::Strong).await.unwrap_err();
    assert!(matches!(error, ClientError::Refused(Error::ReplicaBehind { .. })), "{error}");
    assert_eq!(primary.seen().len(), 1);
    assert!(consistencies(&lagging).iter().all(|consistency| *consistency == Consistency::Strong));
}

/// The client surveys the nodes between two attempts. Here the survey outlasts the operation's deadline.
#[tokio::test]
async fn a_timeout_during_a_survey_returns_the_last_error() {
    let cluster_id = Some(uuid::Uuid::from_u128(1));
    let lagging = Node::start(NodeStatus { cluster_id, ..ro() }, |_, _| behind()).await;
    let status = NodeStatus { cluster_id, ..rw(&[&lagging]) };
    let primary = Node::start(status, |_, _| Reply::Respond(Response::Error(Error::Stopping))).await;
    let nodes = vec![primary.address()];
    let options = Options { nodes, deadline: LONG, forward_to_rw: false, ..Options::default() };
    let client = Client::connect(options).await.unwrap().with_deadline(STATUS_TIMEOUT * 9 / 10);
    lagging.ignore_status_requests();
    primary.ignore_status_requests();
    let name = shard();
    let read = async || client.head(&name, Consistency::Strong).await.unwrap_err();
    // One operation starts the survey, and the others time out waiting for its lock.
    let (first, second, write) = tokio::join!(read(), read(), client.truncate(&name, seqno(1)));
    for error in [first, second, read().await] {
        assert!(matches!(error, ClientError::Refused(Error::ReplicaBehind { .. })), "{error}");
    }
    assert_eq!(write, Err(ClientError::Refused(Error::Stopping)));
    assert_eq!(client.truncate(&name, seqno(1)).await, write);
}

#[tokio::test]
async fn a_timeout_while_a_write_reconnects_returns_the_previous_error() {
    let (id, busy) = (uuid::Uuid::from_u128(1), || Error::Overloaded("busy".into()));
    let status = NodeStatus { cluster_id: Some(id), ..rw(&[]) };
    let primary = Node::start(status, move |_, _| Reply::RespondAndClose(Response::Error(busy()))).await;
    let shared = (primary.address(), Arc::new(Semaphore::new(1)));
    let accepts_once = Listener::raw(move |mut client| {
        let (upstream, gate) = shared.clone();
        async move {
            gate.acquire().await.unwrap().forget();
            let mut node = tokio::net::TcpStream::connect(upstream).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut client, &mut node).await;
        }
    })
    .await;
    let client =
        Client::of_rw(&accepts_once.address, id, Default::default()).with_deadline(STATUS_TIMEOUT * 9 / 10);
    assert_eq!(client.truncate(&shard(), seqno(1)).await, Err(ClientError::Refused(busy())));
}

#[tokio::test]
async fn a_silent_replica_leaves_time_for_the_next_node() {
    let silent = Node::start(ro(), |_, _| Reply::Hang).await;
    let primary = Node::start(rw(&[&silent]), |_, _| Reply::Respond(head(1, 8))).await;
    let client = connect(&[&primary], Duration::from_secs(4)).await;
    client.head(&shard(), Consistency::Strong).await.unwrap();
    assert_eq!(silent.seen().len(), 1);
}

#[tokio::test]
async fn an_invalid_request_is_not_retried() {
    let no = || Reply::Respond(Response::Error(Error::InvalidArgument("test".into())));
    let replica = Node::start(ro(), move |_, _| no()).await;
    let primary = Node::start(rw(&[&replica]), move |_, _| no()).await;
    let client = connect(&[&primary], LONG).await;
    assert!(client.head(&shard(), Consistency::Strong).await.is_err());
    assert!(client.truncate(&shard(), seqno(1)).await.is_err());
    assert_eq!((replica.seen().len(), primary.seen().len()), (1, 1));
}

/// For every cause of an unknown outcome, the node must receive the write exactly once.
#[tokio::test]
async fn a_write_that_may_have_happened_is_sent_again_only_as_a_retry_of_its_id() {
    async fn check(unknown: fn() -> Reply) {
        let primary = Node::start(rw(&[]), move |_, _| unknown()).await;
        let writer = connect(&[&primary], MEDIUM).await;
        let name = shard();
        let errors = [
            writer.compare_and_set(&name, None, "x".into()).await.unwrap_err(),
            writer.begin(&name, seqno(1), "x".into()).await.unwrap_err(),
            writer.truncate(&name, seqno(1)).await.unwrap_err(),
            writer.append(&name, "x".into()).await.unwrap_err(),
        ];
        for error in errors {
            assert_eq!(error.kind(), ErrorKind::Indeterminate, "{error}");
        }
        let attempts = primary.attempts();
        assert_eq!(attempts.len(), primary.seen().len(), "every write has an id");
        for (nth, attempt) in attempts.iter().enumerate() {
            assert_eq!(attempt.is_retry, attempts[..nth].iter().any(|earlier| earlier.id == attempt.id));
        }
        assert_eq!(attempts.iter().filter(|attempt| !attempt.is_retry).count(), 4);
    }
    tokio::join!(
        check(|| Reply::Close),
        check(|| Reply::Hang),
        check(|| Reply::Respond(Response::Error(Error::Unknown("test".into())))),
        check(|| Reply::Respond(Response::WatchEnded)),
    );
}

#[tokio::test]
async fn a_write_that_did_not_happen_is_sent_again() {
    let primary = Node::start(rw(&[]), |nth, _| {
        let refusal = match nth {
            0 => Error::Overloaded("test".into()),
            1 => Error::Stopping,
            2 => Error::NotWritable { rw: String::new() },
            _ => return Reply::Respond(committed(5, 40)),
        };
        Reply::Respond(Response::Error(refusal))
    })
    .await;
    let client = connect(&[&primary], LONG).await;
    let cas = client.compare_and_set(&shard(), Some(seqno(4)), Bytes::new()).await.unwrap();
    assert_eq!(cas, Cas::Committed(seqno(5), Lsn::new(40)));
    assert_eq!(primary.seen().len(), 4);

    let full = Node::start(rw(&[]), |_, _| Reply::Respond(Response::Error(Error::DiskFull))).await;
    let error = connect(&[&full], LONG).await.truncate(&shard(), seqno(1)).await.unwrap_err();
    assert_eq!((error, full.seen().len()), (ClientError::Refused(Error::DiskFull), 1));
}

#[tokio::test]
async fn a_write_follows_the_rw() {
    let new = Node::start(rw(&[]), |_, _| Reply::Respond(committed(0, 8))).await;
    let hint = new.address();
    let old = Node::start(rw(&[]), move |_, _| {
        Reply::Respond(Response::Error(Error::NotWritable { rw: hint.clone() }))
    })
    .await;
    // Through a redirect.
    let client = connect(&[&old], LONG).await;
    client.begin(&shard(), seqno(0), Bytes::new()).await.unwrap();
    assert_eq!((old.seen().len(), new.seen().len()), (1, 1));

    // Through a survey. The write is not sent to the stopped RW: without a cluster id, a status request precedes it.
    let replica = Node::start(ro_of(&new.address()), |_, _| Reply::Hang).await;
    let gone = Node::start(rw(&[&replica]), |_, _| Reply::Hang).await;
    let client = connect(&[&gone], LONG).await;
    gone.stop().await;
    client.begin(&shard(), seqno(0), Bytes::new()).await.unwrap();
    assert_eq!(new.seen().len(), 2);
}

#[tokio::test]
async fn writes_go_to_the_rw_with_the_latest_epoch() {
    let newer = NodeStatus { epoch: Epoch::new(2), ..rw(&[]) };
    let newer = Node::start(newer, |_, _| Reply::Respond(committed(0, 8))).await;
    let superseded = Node::start(rw(&[]), |_, _| Reply::Hang).await;
    for order in [[&newer, &superseded], [&superseded, &newer]] {
        connect(&order, LONG).await.begin(&shard(), seqno(0), Bytes::new()).await.unwrap();
    }
    assert_eq!((newer.seen().len(), superseded.seen().len()), (2, 0));
}

#[tokio::test]
async fn without_an_rw_writes_fail_and_eventual_reads_succeed() {
    let replica = Node::start(ro(), |_, _| Reply::Respond(head(1, 8))).await;
    let client = connect(&[&replica], LONG).await;
    let error = client.with_deadline(SHORT).truncate(&shard(), seqno(1)).await.unwrap_err();
    assert!(matches!(error, ClientError::NoRw { .. }), "{error}");
    assert!(error.to_string().contains(&replica.address()), "{error}");
    client.head(&shard(), Consistency::Eventual).await.unwrap();
}

#[tokio::test]
async fn eventual_reads_require_the_session_position() {
    let replica = Node::start(ro(), |nth, _| Reply::Respond(head(1, if nth == 0 { 8 } else { 96 }))).await;
    let primary = Node::start(rw(&[&replica]), |nth, _| {
        let mismatch = Response::Mismatch { head: Some(seqno(3)), lsn: Lsn::new(64) };
        Reply::Respond(if nth == 0 { committed(1, 40) } else { mismatch })
    })
    .await;
    let client = connect(&[&primary], LONG).await;
    let read = async |client: &Client| client.head(&shard(), Consistency::Eventual).await.unwrap();
    read(&client).await;
    client.compare_and_set(&shard(), None, Bytes::new()).await.unwrap();
    assert_eq!(client.position(), Lsn::new(40));
    read(&client).await;
    assert_eq!(client.position(), Lsn::new(96));

    // A new session starts at zero. A mismatch advances its position, like any other response.
    let other = client.session();
    assert_eq!(other.position(), Lsn::ZERO);
    other.compare_and_set(&shard(), None, Bytes::new()).await.unwrap();
    read(&other.clone()).await;
    assert_eq!(other.position(), Lsn::new(96));
    let at_least = |lsn| Consistency::AtLeast(Lsn::new(lsn));
    assert_eq!(consistencies(&replica), [Consistency::Eventual, at_least(40), at_least(64)]);
}

#[tokio::test]
async fn a_bounded_read_does_not_go_back_within_a_session() {
    let replica = Node::start(ro(), |nth, _| Reply::Respond(head(1, [80, 72, 88][nth]))).await;
    let client = connect(&[&replica], LONG).await;
    let bounded = Consistency::Bounded(Duration::from_secs(1));
    for lsn in [80, 88] {
        assert_eq!(client.head(&shard(), bounded).await.unwrap().reflects.lsn, Lsn::new(lsn));
    }
    assert_eq!(consistencies(&replica), [bounded, bounded, Consistency::Strong]);
}

#[tokio::test]
async fn a_strong_read_reflects_the_position_at_its_start() {
    let replica = Node::start(ro(), |_, _| Reply::Respond(head(1, 72))).await;
    let (client, shard) = (connect(&[&replica], LONG).await, shard());
    client.observe(Lsn::new(80));
    // The result may lack a write that a clone observes while the read is in flight.
    let later = async { client.observe(Lsn::new(96)) };
    let (read, ()) = tokio::join!(biased; client.head(&shard, Consistency::Strong), later);
    assert_eq!(read.unwrap().reflects.lsn, Lsn::new(80));
}

#[tokio::test]
async fn connect_needs_one_reachable_seed_and_rejects_invalid_addresses() {
    let primary = Node::start(rw(&[]), |_, _| Reply::Respond(head(1, 8))).await;
    let gone = gone().await;
    let web = Listener::raw(async |mut stream| {
        stream.write_all(b"HTTP/1.1 400 Bad\r\n").await.unwrap();
    })
    .await;
    let open = async |nodes: &[&str]| {
        let nodes = nodes.iter().map(|address| address.to_string()).collect();
        Client::connect(Options { nodes, ..Options::default() }).await.err()
    };
    assert_eq!(open(&[&gone, &web.address, &primary.address()]).await, None);
    assert!(matches!(open(&[&gone]).await, Some(ClientError::Unreachable { .. })));
    assert!(matches!(open(&[&gone, &web.address]).await, Some(ClientError::NotHeadwater { .. })));
    assert!(matches!(
        open(&["nowhere:port", &primary.address()]).await,
        Some(ClientError::InvalidArgument(_))
    ));
    assert!(matches!(open(&[]).await, Some(ClientError::InvalidArgument(_))));
}

#[tokio::test]
async fn seed_addresses_are_trimmed_and_default_to_port_7600() {
    let nodes = ["a", " b:1", "::1"].map(String::from).into();
    assert_eq!(
        Client::of(Options { nodes, ..Options::default() }).options.nodes,
        ["a:7600", "b:1", "[::1]:7600"]
    );
}

/// The RO knows the RW by an address other than the advertised one.
#[tokio::test]
async fn a_survey_ends_when_a_node_has_two_addresses() {
    let primary = Node::start(rw(&[]), |_, _| Reply::Hang).await;
    let by_name = primary.address().replace("127.0.0.1", "localhost");
    let replica = Node::start(ro_of(&by_name), |_, _| Reply::Hang).await;
    let began = Instant::now();
    let client = connect(&[&primary, &replica], LONG).await;
    assert!(began.elapsed() < LONG / 2, "the survey must end before the deadline");
    let roles = client.status().await.into_iter().map(|(_, status)| status.unwrap().role);
    assert_eq!(roles.collect::<Vec<_>>(), [Role::Rw, Role::Ro]);
}

#[tokio::test]
async fn status_lists_each_node_once_while_the_rw_is_down() {
    let gone = gone().await;
    let replica = Node::start(ro_of(&gone), |_, _| Reply::Hang).await;
    // Two seed addresses lead to one node.
    let by_name = replica.address().replace("127.0.0.1", "localhost");
    let nodes = vec![by_name.clone(), replica.address()];
    let client = Client::connect(Options { nodes, deadline: LONG, ..Options::default() }).await.unwrap();
    let (addresses, statuses): (Vec<_>, Vec<_>) = client.status().await.into_iter().unzip();
    assert_eq!(addresses, [by_name, gone.clone()]);
    assert_eq!(statuses[0].as_ref().unwrap().role, Role::Ro);
    assert!(matches!(statuses[1], Err(ClientError::Unreachable { .. })));
    // The RO names its RW, so the error is `Unreachable`, not `NoRw`.
    let error = client.with_deadline(SHORT).truncate(&shard(), seqno(1)).await.unwrap_err();
    assert!(matches!(&error, ClientError::Unreachable { address, .. } if *address == gone), "{error}");
}

#[tokio::test]
async fn a_write_past_the_memory_quota_is_not_retried() {
    let full = |_, _: &Request| Reply::Respond(Response::Error(Error::MemoryQuota("test".into())));
    let primary = Node::start(rw(&[]), full).await;
    let error =
        connect(&[&primary], LONG).await.compare_and_set(&shard(), None, Bytes::new()).await.unwrap_err();
    assert!(error.is_memory_quota(), "{error}");
    assert_eq!(primary.seen().len(), 1);
}

#[tokio::test]
async fn a_set_up_that_outlasts_the_deadline_serves_a_later_request() {
    let primary = Node::start(rw(&[]), |_, _| Reply::Respond(head(1, 8))).await;
    let upstream = primary.address();
    let (gate, accepted) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
    let shared = (upstream, gate.clone(), accepted.clone());
    let slow = Listener::raw(move |mut client| {
        let (upstream, gate, accepted) = shared.clone();
        async move {
            accepted.fetch_add(1, Ordering::Relaxed);
            drop(gate.acquire().await);
            let mut node = tokio::net::TcpStream::connect(upstream).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut client, &mut node).await;
        }
    })
    .await;
    let nodes = vec![slow.address.clone()];
    let client =
        Client::of(Options { nodes, deadline: SHORT, read_from: ReadFrom::Named, ..Options::default() });
    let error = client.head(&shard(), Consistency::Strong).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    gate.add_permits(1);
    let read = client.with_deadline(LONG).head(&shard(), Consistency::Strong).await;
    assert_eq!(read.unwrap().entry, Some(entry(1)));
    assert_eq!(accepted.load(Ordering::Relaxed), 1, "the second read must reuse the first set-up");
}
