//! Serves one HTTP connection, with optional TLS, timeouts and a limit on the header size.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONNECTION;
use axum::http::{HeaderName, StatusCode};
use headwater_node::Stop;
use headwater_security::{Certificate, Stream, is_of_this_host, take};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tracing::debug;

/// How long a client may take to agree on encryption, then for the head of a request, and between two of them: strangers have no more than one.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Bytes of a request's head. Nothing that is asked for here has a body.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// How long it may take nothing of what is sent to it.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How long an answer that is under way may take when the node stops.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// With an answer to somebody of whom it is not known who he is: he has had it, and leaves room for others.
pub(crate) const LEAVE: (HeaderName, &str) = (CONNECTION, "close");

/// What every connection is served by.
#[derive(Clone)]
pub(crate) struct Connections {
    routes: Router,
    tls: Option<TlsAcceptor>,
    stop: Stop,
}

impl Connections {
    pub(crate) fn new(routes: Router, certificate: Option<&Certificate>, stop: Stop) -> Connections {
        Connections { routes, tls: certificate.map(|certificate| certificate.acceptor(&["http/1.1"])), stop }
    }

    /// Serves one until it ends or the node stops.
    pub(crate) async fn serve(self, stream: TcpStream, peer: SocketAddr) {
        if let Err(error) = self.greet(stream, peer).await {
            debug!(%peer, %error, "HTTP connection failed");
        }
    }

    async fn greet(self, stream: TcpStream, peer: SocketAddr) -> io::Result<()> {
        SockRef::from(&stream).set_tcp_user_timeout(Some(STALL_MAX))?;
        let stream = tokio::select! {
            taken = timeout(SILENCE_MAX, take(stream, self.tls.as_ref())) => taken??,
            () = self.stop.stopped() => return Ok(()),
        };
        let routes = match &stream {
            Stream::Plain(socket) if self.tls.is_some() && !is_of_this_host(socket, peer) => {
                let refused = (StatusCode::FORBIDDEN, [LEAVE], "HTTPS is required for remote clients\n");
                Router::new().fallback(async move || refused)
            }
            _ => self.routes,
        };
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(SILENCE_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
        tokio::pin!(connection);
        tokio::select! {
            ended = &mut connection => return ended.map_err(io::Error::other),
            () = self.stop.stopped() => connection.as_mut().graceful_shutdown(),
        }
        timeout(FAREWELL_MAX, connection).await?.map_err(io::Error::other)
    }
}
