//! Mock nodes for tests, with scripted responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use headwater_protocol::commit::Outcome;
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES, Outgoing};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::request_id::WriteAttempt;
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::status::{NodeStatus, ReplicaStatus, Role, UpstreamStatus};
use headwater_protocol::{Entry, Epoch, Lsn, Seqno, Served, ShardName};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::{Client, Options};

/// A deadline that expires only if a test hangs.
pub(crate) const LONG: Duration = Duration::from_secs(30);
/// A deadline that is meant to expire, where the test does not depend on any progress before that.
pub(crate) const SHORT: Duration = Duration::from_millis(150);
/// A deadline that is meant to expire, but leaves a busy machine time for a few loopback round trips first.
pub(crate) const MEDIUM: Duration = Duration::from_secs(1);

/// A client of these nodes. `deadline` applies to its operations, not to the initial survey.
pub(crate) async fn connect(nodes: &[&Node], deadline: Duration) -> Client {
    let nodes = nodes.iter().map(|node| node.address()).collect();
    let client = Client::connect(Options { nodes, deadline: LONG, ..Options::default() }).await;
    client.unwrap().with_deadline(deadline)
}

pub(crate) fn shard() -> ShardName {
    ShardName::new("orders").unwrap()
}

pub(crate) fn seqno(number: u64) -> Seqno {
    Seqno::new(number).unwrap()
}

pub(crate) fn entry(number: u64) -> Entry {
    Entry { seqno: seqno(number), data: Bytes::from(format!("entry {number}")) }
}

pub(crate) fn head(number: u64, lsn: u64) -> Response {
    let reflects = Reflects { lsn: Lsn::new(lsn), served: Served::Local };
    Response::Head { entry: Some(entry(number)), reflects }
}

pub(crate) fn committed(number: u64, lsn: u64) -> Response {
    Response::Committed { seqno: seqno(number), lsn: Lsn::new(lsn) }
}

pub(crate) fn encoded(id: u64, response: &Response) -> Vec<u8> {
    let mut out = Outgoing::default();
    response.encode(id, &mut out);
    out.copy_to_bytes(out.remaining()).to_vec()
}

/// A server that runs a script on each connection. Dropping it closes the listener and its connections.
pub(crate) struct Listener {
    pub(crate) address: String,
    task: JoinHandle<()>,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Listener {
    /// Runs the script without a handshake.
    pub(crate) async fn raw<F: Future<Output = ()> + Send + 'static>(
        script: impl Fn(TcpStream) -> F + Send + Sync + 'static,
    ) -> Listener {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let stream = listener.accept().await.unwrap().0;
                connections.spawn(script(stream));
            }
        });
        Listener { address, task }
    }

    /// Runs the script after exchanging protocol preambles.
    pub(crate) async fn with_handshake<F: Future<Output = ()> + Send + 'static>(
        script: impl Fn(Peer) -> F + Send + Sync + 'static,
    ) -> Listener {
        let script = Arc::new(script);
        Listener::raw(move |mut stream| {
            let script = script.clone();
            async move {
                let mut opening = [0; OPENING_BYTES];
                if stream.read_exact(&mut opening).await.is_ok() {
                    assert_eq!(opening, frame::opening(CLIENT));
                    stream.write_all(&opening).await.unwrap();
                    script(Peer { stream, buffer: BytesMut::new() }).await;
                }
            }
        })
        .await
    }
}

/// The node's end of a connection.
pub(crate) struct Peer {
    pub(crate) stream: TcpStream,
    buffer: BytesMut,
}

impl Peer {
    /// The next request; none when the client has closed.
    pub(crate) async fn next(&mut self) -> Option<RequestFrame> {
        loop {
            if let Some(frame) = frame::split(&mut self.buffer, FRAME_BYTES_MAX).unwrap() {
                return Some(RequestFrame::decode(frame.kind, frame.id, frame.body).unwrap());
            }
            if self.stream.read_buf(&mut self.buffer).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    pub(crate) async fn respond(&mut self, id: u64, response: &Response) {
        // The client may be gone.
        let _ = self.stream.write_all(&encoded(id, response)).await;
    }

    /// Reads requests without responding, until the client disconnects.
    pub(crate) async fn hang(mut self) {
        while self.next().await.is_some() {}
    }
}

/// How a mock node handles a request.
pub(crate) enum Reply {
    Respond(Response),
    RespondMany(Vec<Response>),
    RespondAndClose(Response),
    Close,
    Hang,
}

/// A mock node with a given status. It responds to requests for that and for the end of the log, and passes every other
/// request to `reply`, without its request id and with the number of earlier ones.
pub(crate) struct Node {
    listener: Listener,
    seen: Arc<Mutex<Vec<Request>>>,
    attempts: Arc<Mutex<Vec<WriteAttempt>>>,
    ignores_status: Arc<AtomicBool>,
    status: Arc<Mutex<NodeStatus>>,
    accepted: Arc<AtomicUsize>,
    closed: Arc<AtomicUsize>,
}

impl Node {
    pub(crate) async fn start(
        status: NodeStatus,
        reply: impl Fn(usize, &Request) -> Reply + Send + Sync + 'static,
    ) -> Node {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let ignores_status = Arc::new(AtomicBool::new(false));
        let log = seen.clone();
        let reply = Arc::new(reply);
        let ignoring = ignores_status.clone();
        let status = Arc::new(Mutex::new(status));
        let accepted = Arc::<AtomicUsize>::default();
        let closed = Arc::<AtomicUsize>::default();
        let attempts = Arc::<Mutex<Vec<WriteAttempt>>>::default();
        let shared = (status.clone(), accepted.clone(), closed.clone(), attempts.clone());
        let listener = Listener::with_handshake(move |mut peer| {
            let log = log.clone();
            let reply = reply.clone();
            let ignoring = ignoring.clone();
            let (status, accepted, closed, attempts) = shared.clone();
            async move {
                accepted.fetch_add(1, Ordering::Relaxed);
                let address = peer.stream.local_addr().unwrap().to_string();
                while let Some(RequestFrame { id, request, .. }) = peer.next().await {
                    if request == Request::Status {
                        if !ignoring.load(Ordering::Relaxed) {
                            let status = NodeStatus { address: address.clone(), ..status.lock().clone() };
                            let json = serde_json::to_vec(&status).unwrap();
                            peer.respond(id, &Response::Status(json.into())).await;
                        }
                        continue;
                    }
                    if request == Request::LogEnd {
                        let end = Outcome::Committed { lsn: Lsn::ZERO, effects: Vec::new() };
                        peer.respond(id, &Response::Commit(end)).await;
                        continue;
                    }
                    let request = match request {
                        Request::WithId(parts) => {
                            attempts.lock().push(parts.0);
                            parts.1
                        }
                        request => request,
                    };
                    let nth = {
                        let mut log = log.lock();
                        log.push(request.clone());
                        log.len() - 1
                    };
                    match reply(nth, &request) {
                        Reply::Respond(response) => peer.respond(id, &response).await,
                        Reply::RespondMany(responses) => {
                            for response in responses {
                                peer.respond(id, &response).await;
                            }
                        }
                        Reply::RespondAndClose(response) => return peer.respond(id, &response).await,
                        Reply::Close => return,
                        Reply::Hang => {}
                    }
                }
                closed.fetch_add(1, Ordering::Relaxed);
            }
        })
        .await;
        Node { listener, seen, attempts, ignores_status, status, accepted, closed }
    }

    pub(crate) fn set_status(&self, status: NodeStatus) {
        *self.status.lock() = status;
    }

    /// The number of connections so far.
    pub(crate) fn accepted(&self) -> usize {
        self.accepted.load(Ordering::Relaxed)
    }

    /// The number of connections that no client has closed.
    pub(crate) fn open(&self) -> usize {
        self.accepted() - self.closed.load(Ordering::Relaxed)
    }

    pub(crate) fn ignore_status_requests(&self) {
        self.ignores_status.store(true, Ordering::Relaxed);
    }

    /// Stops the node. On a single-threaded runtime, it sends no response after this returns.
    pub(crate) async fn stop(mut self) {
        self.listener.task.abort();
        assert!((&mut self.listener.task).await.unwrap_err().is_cancelled());
    }

    pub(crate) fn address(&self) -> String {
        self.listener.address.clone()
    }

    /// The request ids received so far.
    pub(crate) fn attempts(&self) -> Vec<WriteAttempt> {
        self.attempts.lock().clone()
    }

    /// The requests that `reply` has received.
    pub(crate) fn seen(&self) -> Vec<Request> {
        self.seen.lock().clone()
    }
}

/// The status of an RW with these ROs.
pub(crate) fn rw(ros: &[&Node]) -> NodeStatus {
    let replicas = ros.iter().map(|ro| ReplicaStatus {
        name: "ro".into(),
        address: ro.address(),
        transport: "tcp".into(),
        why: String::new(),
        shipped: Lsn::ZERO,
        source: "ring".into(),
        received: Lsn::ZERO,
        applied: Lsn::ZERO,
        uncounted: String::new(),
        persisted: Lsn::ZERO,
        lag_bytes: 0,
        silent_ms: 0,
    });
    NodeStatus { role: Role::Rw, replicas: replicas.collect(), ..ro() }
}

/// The status of an RO that knows no RW.
pub(crate) fn ro() -> NodeStatus {
    NodeStatus {
        role: Role::Ro,
        name: "node".into(),
        cluster: "test".into(),
        epoch: Epoch::new(1),
        keeps_log: true,
        ..NodeStatus::default()
    }
}

/// The status of a detached RO whose RW has the address `rw`.
pub(crate) fn ro_of(rw: &str) -> NodeStatus {
    let upstream = UpstreamStatus {
        address: rw.into(),
        connected: false,
        transport: String::new(),
        why: String::new(),
        lease_ms: 0,
        lag_bytes: 0,
        lag_ms: None,
    };
    NodeStatus { upstream: Some(upstream), ..ro() }
}
