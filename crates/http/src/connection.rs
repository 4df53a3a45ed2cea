//! Serves one HTTP connection, with optional TLS, timeouts and a limit on the header size.

mod socket;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use headwater_node::{ConnectionPermit, Sliced, Stop};
use headwater_security::{Certificate, Stream, is_of_this_host, take};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tracing::debug;

use crate::api::{Api, ApiError, refuse};
use crate::peer::{IdleTimer, Peer};
use crate::timeouts::{SILENCE_MAX, STALL_MAX};
use socket::Socket;

/// The size limit of a request's head, and of the buffers for a body.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// How long a response may take at shutdown, once a write in flight has its result.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// What a listener's connections have in common.
pub(crate) struct Connections {
    routes: TowerToHyperService<Router>,
    api: Option<Api>,
    tls: Option<TlsAcceptor>,
    sessions: Handle,
    /// Each session holds a receiver.
    open_sessions: watch::Sender<()>,
    stop: Stop,
}

impl Connections {
    pub(crate) fn new(
        routes: Router,
        api: Option<Api>,
        certificate: Option<&Certificate>,
        sessions: Handle,
        stop: Stop,
    ) -> Arc<Connections> {
        Arc::new(Connections {
            routes: TowerToHyperService::new(routes),
            api,
            tls: certificate.map(|certificate| certificate.acceptor(&["http/1.1"])),
            sessions,
            open_sessions: watch::Sender::default(),
            stop,
        })
    }

    /// Serves a connection until it ends or becomes a session. C2: a session continues on the session threads.
    pub(crate) async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        place: ConnectionPermit,
    ) {
        let peer = Arc::new(Peer::new(address, place));
        let mut task = Box::pin(self.clone().run(stream, peer.clone()).map(move |ended| {
            if let Err(error) = ended {
                debug!(peer = %address, %error, "HTTP connection failed");
            }
        }));
        let moves = poll_fn(|cx| match task.poll_unpin(cx) {
            Poll::Pending if peer.account().is_some() => Poll::Ready(true),
            polled => polled.map(|()| false),
        });
        if moves.await {
            peer.set_moved();
            let open = self.open_sessions.subscribe();
            self.sessions.spawn(Sliced::new(task.map(|()| drop(open))));
        }
    }

    pub(crate) async fn sessions_ended(&self) {
        self.open_sessions.closed().await;
    }

    async fn run(self: Arc<Self>, stream: TcpStream, peer: Arc<Peer>) -> io::Result<()> {
        SockRef::from(&stream).set_tcp_user_timeout(Some(STALL_MAX))?;
        stream.set_nodelay(true)?;
        let stream = tokio::select! {
            taken = timeout(SILENCE_MAX, take(stream, self.tls.as_ref())) => taken??,
            () = self.stop.stopped() => return Ok(()),
        };
        let needs_tls = self.tls.is_some()
            && matches!(&stream, Stream::Plain(socket) if !is_of_this_host(socket, peer.address));
        let service = service_fn(|request| self.respond(request, &peer, needs_tls));
        let connection = http1::Builder::new()
            .timer(IdleTimer(peer.clone()))
            .header_read_timeout(SILENCE_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(Socket::new(stream, peer.clone())), service);
        tokio::pin!(connection);
        tokio::select! {
            biased;
            ended = &mut connection => return ended.map_err(io::Error::other),
            () = self.stop.stopped() => connection.as_mut().graceful_shutdown(),
            () = peer.closed() => connection.as_mut().graceful_shutdown(),
        }
        let write_max = self.api.as_ref().map_or(Duration::ZERO, Api::timeout);
        let grace = timeout(write_max, peer.writing.closed()).then(|_| sleep(SHUTDOWN_GRACE));
        tokio::select! {
            ended = connection => ended.map_err(io::Error::other),
            () = grace => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        peer: &Arc<Peer>,
        needs_tls: bool,
    ) -> Result<Response, !> {
        const NEEDS_TLS: &str = "HTTPS is required for remote clients\n";
        let refusal = match (request.uri().path().starts_with("/v1/"), &self.api) {
            (false, _) if needs_tls => (StatusCode::FORBIDDEN, NEEDS_TLS).into_response(),
            (false, _) => return Box::pin(self.routes.call(request)).await,
            (true, _) if needs_tls => ApiError::denied(NEEDS_TLS.trim_end()).into_response(),
            (true, None) => {
                let why = "the HTTP API is off on this node; start it with --http-api on";
                ApiError::new(StatusCode::NOT_FOUND, "api-disabled", why).into_response()
            }
            (true, Some(api)) => return Ok(api.respond(request, peer).await),
        };
        Ok(Box::pin(refuse(request, refusal)).await)
    }
}
