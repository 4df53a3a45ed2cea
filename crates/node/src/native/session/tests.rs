mod pipelining;

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use futures_util::stream;
use headwater_protocol::commit::Commit;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Error, Seqno, ShardName, frame};
use headwater_security::Wire;
use tokio::io::{AsyncReadExt, ReadBuf};

use super::*;
use crate::{Counters, Handled, Operation, Origin, Reply};

/// Rejects watches from seqno 0, never replies to other watches or to scans, and replies to the rest with a status.
#[derive(Default)]
pub(crate) struct Node(Arc<Counters>);

impl Service for Node {
    fn handle(self: &Arc<Self>, operation: Operation, _: Origin<'_>) -> Handled {
        match operation {
            Operation::Watch { from: Seqno::ZERO, .. } => {
                Handled::Stream(stream::iter([Error::TooFarBack { lo: Seqno::ZERO }.into()]).boxed())
            }
            Operation::Watch { .. } => Handled::Stream(stream::pending().boxed()),
            Operation::Read(crate::Read::Scan { .. }, _) => Handled::Later(std::future::pending().boxed()),
            Operation::Write(crate::Write::Commit(_), _) => {
                Handled::Preparing(std::future::ready(Handled::Now(Reply::Status("{}".into()))).boxed())
            }
            _ => Handled::Now(Reply::Status("{}".into())),
        }
    }

    fn attach(self: &Arc<Self>, _: Wire) {}

    fn counters(&self) -> &Arc<Counters> {
        &self.0
    }
}

async fn serve_node(
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    stop: Stop,
) -> io::Result<()> {
    serve_service(Arc::new(Node::default()), reader, writer, stop).await
}

pub(crate) async fn serve_service(
    service: Arc<impl Service>,
    reader: impl AsyncRead + Unpin,
    writer: impl AsyncWrite + Unpin,
    stop: Stop,
) -> io::Result<()> {
    let limits = Arc::new(Limits::new(1 << 10, Duration::from_millis(10)));
    let mut session = Session::new(Gate::internal(), service, limits);
    session.serve(reader, writer, None, false, stop).await
}

fn encoded(id: u64, request: Request) -> BytesMut {
    let mut bytes = BytesMut::new();
    RequestFrame { id, deadline_ms: 0, request }.encode(&mut bytes);
    bytes
}

/// Sends `request`, and returns the next response. `responses` buffers unparsed bytes between calls.
pub(crate) async fn round_trip(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    responses: &mut BytesMut,
    request: Request,
) -> Response {
    client.write_all(&encoded(5, request)).await.unwrap();
    loop {
        if let Some(frame) = frame::split(responses, FRAME_BYTES_MAX).unwrap() {
            return Response::decode(frame.kind, frame.body).unwrap();
        }
        assert!(client.read_buf(responses).await.unwrap() > 0, "the node closed the connection");
    }
}

#[test]
fn a_request_expires_at_its_own_deadline_or_else_the_default() {
    let (limits, arrival) = (Limits::new(1 << 10, Duration::from_secs(5)), Instant::now());
    let allowed = [1, 60_000, 0].map(|sent_ms| (limits.deadline(arrival, sent_ms) - arrival).as_millis());
    assert_eq!(allowed, [1, 60_000, 5_000]);
}

/// A client that repeats one request forever, and reads responses one byte at a time.
struct FloodingClient(BytesMut);

impl AsyncRead for FloodingClient {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        buf.put_slice(&self.0);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for FloodingClient {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len().min(1)))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test]
async fn no_client_keeps_a_node_from_stopping() {
    for request in [Request::Unwatch { watch: 1 }, Request::Status] {
        let (stop, frame) = (Stop::default(), encoded(1, request));
        stop.stop();
        let result = serve_node(FloodingClient(frame.clone()), FloodingClient(frame), stop).await;
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}

#[tokio::test]
async fn a_request_that_outlasts_the_grace_period_gets_its_response() {
    struct StopsSlowly(Stop, Arc<Counters>);
    impl Service for StopsSlowly {
        fn handle(self: &Arc<Self>, _: Operation, _: Origin<'_>) -> Handled {
            self.0.stop();
            Handled::Later(
                tokio::time::sleep(SHUTDOWN_GRACE * 3 / 2).map(|()| Reply::Status("{}".into())).boxed(),
            )
        }

        fn attach(self: &Arc<Self>, _: Wire) {}

        fn counters(&self) -> &Arc<Counters> {
            &self.1
        }
    }
    let ((mut client, node), stop) = (tokio::io::duplex(1 << 20), Stop::default());
    let (reader, writer) = tokio::io::split(node);
    tokio::spawn(serve_service(Arc::new(StopsSlowly(stop.clone(), Arc::default())), reader, writer, stop));
    let response = round_trip(&mut client, &mut BytesMut::new(), Request::Order("{}".into())).await;
    assert_eq!(response, Response::Status("{}".into()));
}

#[tokio::test]
async fn a_rejected_watch_gets_one_response_and_a_command_may_exceed_the_entry_limit() {
    let (mut client, node) = tokio::io::duplex(1 << 20);
    let (reader, writer) = tokio::io::split(node);
    let served = tokio::spawn(serve_node(reader, writer, Stop::default()));
    let watch = || Request::Watch { shard: ShardName::new("s").unwrap(), from: Seqno::ZERO };
    let mut responses = BytesMut::new();
    for (request, is_refused) in
        [(watch(), true), (watch(), true), (Request::Order(vec![b' '; 60 << 10].into()), false)]
    {
        let expected = match is_refused {
            true => Response::Error(Error::TooFarBack { lo: Seqno::ZERO }),
            false => Response::Status("{}".into()),
        };
        assert_eq!(round_trip(&mut client, &mut responses, request).await, expected);
    }
    drop(client);
    served.await.unwrap().unwrap();
}

/// Opens a session, and sends `count` copies of `request` with ids from 100.
async fn flooded(
    request: Request,
    count: usize,
) -> (tokio::io::DuplexStream, tokio::task::JoinHandle<io::Result<()>>) {
    let (mut client, node) = tokio::io::duplex(1 << 20);
    let (reader, writer) = tokio::io::split(node);
    let served = tokio::spawn(serve_node(reader, writer, Stop::default()));
    for id in (100..).take(count) {
        client.write_all(&encoded(id, request.clone())).await.unwrap();
    }
    (client, served)
}

#[tokio::test]
async fn watches_do_not_count_as_requests_in_flight() {
    let watch = Request::Watch { shard: ShardName::new("s").unwrap(), from: Seqno::MAX };
    let (mut client, served) = flooded(watch, IN_FLIGHT_MAX + 1).await;
    let mut responses = BytesMut::new();
    assert_eq!(
        round_trip(&mut client, &mut responses, Request::Unwatch { watch: 100 }).await,
        Response::WatchEnded
    );
    assert!(matches!(round_trip(&mut client, &mut responses, Request::Status).await, Response::Status(_)));
    drop(client);
    served.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_session_whose_requests_never_end_rejects_more_and_ends_with_its_client() {
    let (shard, consistency) = (ShardName::new("s").unwrap(), Consistency::Strong);
    let scan = Request::Scan { shard, from: Seqno::ZERO, limit: 1, bytes_max: 1, consistency };
    let (mut client, served) = flooded(scan, IN_FLIGHT_MAX).await;
    let rejected = round_trip(&mut client, &mut BytesMut::new(), Request::Status).await;
    assert!(matches!(rejected, Response::Error(Error::Overloaded(_))), "{rejected:?}");
    drop(client);
    served.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_commit_is_charged_until_it_is_decided() {
    let memory = Memory::default();
    let limits = Arc::new(Limits::new(1 << 20, Duration::from_secs(10)));
    let mut session =
        Session::new(Gate::new(None, memory.account().unwrap()), Arc::new(Node::default()), limits);
    let commit = (0..5000).fold(Commit::new(), |commit, _| commit.append(&ShardName::new("s").unwrap(), ""));
    let mut bytes = BytesMut::new();
    RequestFrame::new(1, 0, Request::Commit { commit, mode: None }).encode(&mut bytes);
    let mut unread = &bytes[..];
    while session.preparing.is_empty() {
        assert!(session.input.read_some(&mut unread).await.unwrap() > 0);
        session.take().await.unwrap();
    }
    let undecided = memory.client_bytes().0;
    session.preparing.join_next().await.unwrap().unwrap();
    assert!(undecided - memory.client_bytes().0 > 5000 * 64);
}
