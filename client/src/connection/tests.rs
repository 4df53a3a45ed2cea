use std::pin::pin;
use std::task::{Context, Waker};

use futures_util::future::join_all;
use headwater_protocol::limits::ENTRY_BYTES_MAX;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, ErrorKind, Served, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::shared::Outbox;
use super::*;
use crate::scripted::{LONG, Listener, MEDIUM, SHORT, committed, encoded, head, seqno, shard};

fn head_request() -> Request {
    Request::Head { shard: shard(), consistency: Consistency::Strong }
}

fn write_request(data: impl Into<Bytes>) -> Request {
    Request::CompareAndSet { shard: shard(), expected: None, data: data.into(), commit: None }
}

async fn open(listener: &Listener) -> Connection {
    Connection::open(&listener.address, LONG).await.unwrap()
}

fn waiting(connection: &Connection) -> usize {
    connection.0.shared.calls.lock().waiting.len()
}

#[tokio::test]
async fn pipelined_responses_may_arrive_in_any_order() {
    const CALLS: u64 = 100;
    let node = Listener::with_handshake(async |mut peer| {
        let mut requests = Vec::new();
        while requests.len() < CALLS as usize {
            requests.push(peer.next().await.unwrap());
        }
        for frame in requests.iter().rev() {
            let Request::Truncate { cut, .. } = frame.request else { panic!("{frame:?}") };
            let response = Response::Truncated { removed: cut.get(), lsn: Lsn::new(8) };
            peer.respond(frame.id, &response).await;
        }
        peer.hang().await;
    })
    .await;
    let connection = open(&node).await;
    let name = shard();
    let calls = (0..CALLS).map(|number| connection.truncate(&name, seqno(number), LONG));
    for (number, truncated) in join_all(calls).await.into_iter().enumerate() {
        assert_eq!(truncated.unwrap().removed, number as u64);
    }
    assert_eq!(waiting(&connection), 0);
}

#[tokio::test]
async fn a_refusal_is_returned_unchanged() {
    let node = Listener::with_handshake(async |mut peer| {
        while let Some(frame) = peer.next().await {
            peer.respond(frame.id, &Response::Error(Error::DiskFull)).await;
        }
    })
    .await;
    let error = open(&node).await.call(write_request("x"), LONG).await.unwrap_err();
    assert_eq!(error, ClientError::Refused(Error::DiskFull));
    assert_eq!(error.kind(), ErrorKind::Determinate);
}

#[tokio::test]
async fn a_lost_connection_leaves_a_write_unknown_only_once_it_was_sent() {
    let after_request = Listener::with_handshake(async |mut peer| drop(peer.next().await)).await;
    let amid_response = Listener::with_handshake(async |mut peer| {
        let id = peer.next().await.unwrap().id;
        let response = encoded(id, &committed(1, 8));
        peer.stream.write_all(&response[..response.len() - 1]).await.unwrap();
    })
    .await;
    for node in [&after_request, &amid_response] {
        let read = open(node).await.call(head_request(), LONG).await.unwrap_err();
        assert!(matches!(read, ClientError::ConnectionLost { in_flight_write: false, .. }), "{read}");
        assert_eq!(read.kind(), ErrorKind::Determinate);

        let connection = open(node).await;
        let write = connection.call(write_request("x"), LONG).await.unwrap_err();
        assert!(matches!(write, ClientError::ConnectionLost { in_flight_write: true, .. }), "{write}");
        assert_eq!(write.kind(), ErrorKind::Indeterminate);

        // The client knows that the connection is lost, so it does not send this write.
        assert!(connection.is_closed());
        let unsent = connection.call(write_request("x"), LONG).await.unwrap_err();
        assert!(matches!(unsent, ClientError::Unreachable { .. }), "{unsent}");
        assert_eq!(unsent.kind(), ErrorKind::Determinate);
    }
}

/// A client may be shared by runtimes, and outlive the one on which it connected.
#[test]
fn a_connection_ends_with_its_runtime() {
    let [theirs, ours] = [(); 2].map(|()| tokio::runtime::Runtime::new().unwrap());
    let node = theirs.block_on(Listener::with_handshake(|peer| peer.hang()));
    let connection = ours.block_on(open(&node));
    assert!(!connection.is_closed());
    drop(ours);
    assert!(connection.is_closed());
}

#[tokio::test]
async fn a_late_response_is_discarded() {
    let node = Listener::with_handshake(async |mut peer| {
        let mut late = Vec::new();
        let last = loop {
            let frame = peer.next().await.unwrap();
            match frame.request {
                Request::Head { .. } => late.push((frame.id, head(1, 8))),
                Request::CompareAndSet { .. } => late.push((frame.id, committed(1, 8))),
                _ => break frame.id,
            }
        };
        for (id, response) in late {
            peer.respond(id, &response).await;
        }
        peer.respond(last, &Response::Truncated { removed: 3, lsn: Lsn::new(24) }).await;
        peer.hang().await;
    })
    .await;
    let connection = open(&node).await;
    let read = connection.call(head_request(), SHORT).await.unwrap_err();
    assert!(matches!(read, ClientError::Timeout { in_flight_write: false, .. }), "{read}");
    let write = connection.call(write_request("x"), MEDIUM).await.unwrap_err();
    assert!(matches!(write, ClientError::Timeout { in_flight_write: true, .. }), "{write}");
    assert_eq!((read.kind(), write.kind()), (ErrorKind::Determinate, ErrorKind::Indeterminate));
    assert_eq!(connection.truncate(&shard(), seqno(3), LONG).await.unwrap().removed, 3);
}

#[tokio::test]
async fn a_cancelled_call_releases_its_id_and_permits() {
    let node = Listener::with_handshake(|peer| peer.hang()).await;
    let connection = open(&node).await;
    {
        let mut call = pin!(connection.call(head_request(), LONG));
        assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(waiting(&connection), 1);
    }
    assert_eq!(waiting(&connection), 0);
    assert_eq!(connection.0.shared.in_flight.available_permits(), IN_FLIGHT_BYTES_MAX / PERMIT_BYTES);
}

#[tokio::test]
async fn requests_in_flight_are_bounded() {
    let node = Listener::with_handshake(|peer| peer.hang()).await;
    let connection = open(&node).await;
    let fill = (0..IN_FLIGHT_BYTES_MAX / REQUEST_BYTES_MIN).map(|_| connection.call(head_request(), LONG));
    let mut fill = pin!(join_all(fill));
    // One poll does not start every call, because of tokio's cooperative budget.
    while waiting(&connection) < IN_FLIGHT_BYTES_MAX / REQUEST_BYTES_MIN {
        assert!(fill.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        tokio::task::yield_now().await;
    }
    // This write times out waiting for a permit, so it is never sent.
    let one_more = connection.call(write_request("x"), SHORT).await.unwrap_err();
    assert_eq!(one_more.kind(), ErrorKind::Determinate);
}

#[tokio::test]
async fn invalid_responses_are_reported() {
    let reflects = Reflects { lsn: Lsn::ZERO, served: Served::Rw };
    let mut bad_name = encoded(2, &Response::Shards { names: vec![shard()], more: false, reflects });
    *bad_name.last_mut().unwrap() = 0xff;
    let mut unknown_kind = encoded(3, &committed(1, 8));
    unknown_kind[4] = 99;
    let another_requests = encoded(1, &committed(1, 8));
    let responses = Arc::new([another_requests, bad_name, unknown_kind]);
    let node = Listener::with_handshake(move |mut peer| {
        let responses = responses.clone();
        async move {
            for response in responses.iter() {
                peer.next().await.unwrap();
                peer.stream.write_all(response).await.unwrap();
            }
            peer.hang().await;
        }
    })
    .await;
    let connection = open(&node).await;
    let error = connection.head(&shard(), Consistency::Strong, LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::Malformed { in_flight_write: false, .. }), "{error}");
    let error = connection.shards("", "", 1, Consistency::Strong, LONG).await.unwrap_err();
    assert!(error.to_string().contains("UTF-8"), "{error}");
    assert!(!connection.is_closed(), "the framing is intact");
    let error = connection.call(write_request("x"), LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::Malformed { in_flight_write: true, .. }), "{error}");
    assert_eq!(error.kind(), ErrorKind::Indeterminate);
    assert!(error.to_string().contains("unknown response 99"), "{error}");

    let node = Listener::with_handshake(async |mut peer| {
        peer.next().await.unwrap();
        peer.stream.write_all(&[0xff; 64]).await.unwrap();
        peer.hang().await;
    })
    .await;
    let error = open(&node).await.call(head_request(), LONG).await.unwrap_err();
    assert!(error.to_string().contains("invalid frame length: 4294967295 bytes"), "{error}");
}

#[tokio::test]
async fn a_peer_that_is_not_a_node_is_reported() {
    async fn error(listener: Listener, timeout: Duration) -> (ClientError, String) {
        let error = Connection::open(&listener.address, timeout).await.err().unwrap();
        assert_eq!(error.kind(), ErrorKind::Determinate);
        let text = error.to_string();
        assert!(text.contains(&listener.address), "{text}");
        (error, text)
    }

    let web = Listener::raw(async |mut stream| {
        // Shorter than a protocol preamble, and the connection stays open: the client must not wait for more.
        stream.write_all(b"HTTP/1.1 400\r\n").await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let (web, text) = error(web.await, LONG).await;
    assert!(matches!(web, ClientError::NotHeadwater { .. }) && text.contains("HTTP/1.1 400"), "{text}");

    let newer = Listener::raw(async |mut stream| {
        let mut opening = frame::opening(frame::CLIENT);
        (opening[8], opening[10]) = (7, 7);
        stream.write_all(&opening).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let (newer, text) = error(newer.await, LONG).await;
    assert!(matches!(newer, ClientError::OtherVersion { .. }) && text.contains("version 7"), "{text}");

    let silent = Listener::raw(async |mut stream| drop(stream.read_to_end(&mut Vec::new()).await));
    let (silent, text) = error(silent.await, MEDIUM).await;
    assert!(
        matches!(silent, ClientError::Unreachable { .. }) && text.contains("handshake timed out"),
        "{text}"
    );

    let (leaves, text) = error(Listener::raw(async |stream| drop(stream)).await, LONG).await;
    assert!(matches!(leaves, ClientError::Unreachable { .. }), "{text}");

    for address in ["", "host", ":7000", "host:", "host:port", "host:70000"] {
        let error = Connection::open(address, LONG).await.err().unwrap();
        assert!(matches!(error, ClientError::InvalidArgument(_)), "{address}: {error}");
    }
}

#[tokio::test]
async fn an_oversized_request_is_not_sent() {
    let node = Listener::with_handshake(|peer| peer.hang()).await;
    let connection = open(&node).await;
    let error = connection.call(write_request(vec![0; ENTRY_BYTES_MAX + 1]), LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::InvalidArgument(_)), "{error}");
    let error = connection.shards(&"x".repeat(1025), "", 1, Consistency::Strong, LONG).await.unwrap_err();
    assert!(matches!(error, ClientError::InvalidArgument(_)), "{error}");
}

/// The first frame exceeds the socket buffers, so the task writes the rest. Frames must stay intact and in order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_socket_keeps_frames_whole() {
    const CALLS: usize = 64;
    let node = Listener::with_handshake(async |mut peer| {
        for nth in 0..CALLS {
            let frame = peer.next().await.unwrap();
            assert_eq!(frame.id, nth as u64 + 1);
            let Request::CompareAndSet { data, .. } = frame.request else { panic!() };
            assert!(data.iter().all(|byte| usize::from(*byte) == nth));
            peer.respond(frame.id, &committed(nth as u64, 8)).await;
        }
        peer.hang().await;
    })
    .await;
    let connection = open(&node).await;
    let calls = (0..CALLS).map(|nth| {
        let bytes = if nth == 0 { 32 << 20 } else { 1 << 10 };
        connection.call(write_request(vec![nth as u8; bytes]), LONG)
    });
    for (nth, response) in join_all(calls).await.into_iter().enumerate() {
        assert_eq!(response.unwrap(), committed(nth as u64, 8));
    }
    // The drained outbox allows direct writes again.
    let outbox = connection.0.shared.outbox.lock();
    assert!(!outbox.busy && outbox.bytes.is_empty());
}

/// Threads race to write to an idle socket that accepts only part of a frame.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn frames_do_not_mix() {
    const CALLERS: u8 = 4;
    const FRAME_BYTES: usize = 3 << 20;
    let node = Listener::with_handshake(async |mut peer| {
        while let Some(frame) = peer.next().await {
            let Request::CompareAndSet { data, .. } = frame.request else { panic!() };
            assert_eq!(data, vec![data[0]; FRAME_BYTES]);
            peer.respond(frame.id, &committed(data[0].into(), 8)).await;
        }
    })
    .await;
    let connection = open(&node).await;
    for _ in 0..16 {
        let callers = (0..CALLERS).map(|caller| {
            let connection = connection.clone();
            tokio::spawn(async move { connection.call(write_request(vec![caller; FRAME_BYTES]), LONG).await })
        });
        for (caller, response) in join_all(callers).await.into_iter().enumerate() {
            assert_eq!(response.unwrap().unwrap(), committed(caller as u64, 8));
        }
    }
}

#[tokio::test]
async fn a_lone_request_is_written_directly_and_a_burst_by_the_task() {
    let node = Listener::with_handshake(async |mut peer| {
        while let Some(frame) = peer.next().await {
            peer.respond(frame.id, &committed(frame.id, 8)).await;
        }
    })
    .await;
    let connection = open(&node).await;
    let queued = || connection.0.shared.outbox.lock().bytes.len();
    let start = || {
        let mut call = Box::pin(connection.call(write_request("x"), LONG));
        assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        call
    };
    let (first, second) = (start(), start());
    assert_eq!(queued(), 0);
    assert_eq!(second.await.unwrap(), committed(2, 8));

    // The first call has its response, and is not polled: that must not stall the burst.
    let third = start();
    let frame_bytes = queued();
    let fourth = start();
    assert!(frame_bytes > 0 && queued() == 2 * frame_bytes);
    assert_eq!((third.await.unwrap(), fourth.await.unwrap()), (committed(3, 8), committed(4, 8)));

    drop(first);
    let fifth = start();
    assert_eq!(queued(), 0);
    assert_eq!(fifth.await.unwrap(), committed(5, 8));
}

#[test]
fn the_rest_of_a_partial_write_precedes_queued_frames() {
    for (rest, meanwhile) in [("ab", "cd"), ("", "abcd"), ("abcd", "")] {
        let mut outbox = Outbox { bytes: BytesMut::from(meanwhile), busy: true };
        outbox.put_back(BytesMut::from(rest));
        assert_eq!(outbox.bytes, "abcd");
    }
}

#[tokio::test]
async fn the_last_clone_closes_the_connection() {
    let (sender, mut closed) = tokio::sync::mpsc::channel(1);
    let node = Listener::with_handshake(move |peer| {
        let sender = sender.clone();
        async move {
            peer.hang().await;
            sender.send(()).await.unwrap();
        }
    })
    .await;
    let connection = open(&node).await;
    drop(connection.clone());
    assert!(!connection.is_closed());
    drop(connection);
    closed.recv().await.unwrap();
}

#[tokio::test]
async fn the_node_gets_an_earlier_deadline_than_the_caller() {
    let node = Listener::with_handshake(async |mut peer| {
        while let Some(frame) = peer.next().await {
            let response = Response::Truncated { removed: frame.deadline_ms.into(), lsn: Lsn::ZERO };
            peer.respond(frame.id, &response).await;
        }
    })
    .await;
    let connection = open(&node).await;
    let sent_ms =
        async |deadline| connection.truncate(&shard(), Seqno::ZERO, deadline).await.unwrap().removed;
    assert!((20_000..=29_950).contains(&sent_ms(LONG).await));
    assert_eq!(sent_ms(Duration::MAX).await, u64::from(u32::MAX));
    // Not 0, which would be the node's default.
    assert_eq!(node_deadline_ms(Instant::now()), 1);
    // A write whose deadline has passed is not sent, so its timeout is determinate.
    let late = connection.truncate(&shard(), Seqno::ZERO, Duration::ZERO).await.unwrap_err();
    assert!(matches!(late, ClientError::Timeout { in_flight_write: false, .. }), "{late}");
}

#[test]
fn a_timeout_shows_a_rounded_time() {
    for (nanos, shown) in [(999_997_905, "1s"), (1_254_000_001, "1.25s"), (49_949_999, "49.9ms"), (0, "0ns")]
    {
        let after = Duration::from_nanos(nanos);
        let error = ClientError::Timeout { address: "a:1".into(), after, in_flight_write: false };
        assert_eq!(error.to_string(), format!("a:1 did not respond within {shown}"));
    }
}
