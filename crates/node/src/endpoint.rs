//! The PostgreSQL and HTTP listeners, which stay open across role changes, and the accept loop of all listeners.

mod refusal;

pub use refusal::{Admission, Refusal, accept_or_refuse};

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::status;
use headwater_security::Guard;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{debug, info, warn};

use crate::config::{Common, ConfigError};
use crate::host::address::{name_or_ip, parse};
use crate::host::security::check_exposure;
use crate::pace::Sliced;
use crate::server::{ACCEPT_PAUSE, Server, ServerError};
use crate::{ConnectionPermit, ConnectionPermits, Stop};

/// The default offsets from the native port.
const PG_PORT_OFFSET: u16 = 100;
const HTTP_PORT_OFFSET: u16 = 200;
/// The idle time before TCP keepalive probes start, and the time for which they may go unanswered.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// An open listener.
pub struct Endpoint {
    /// The socket.
    pub listener: TcpListener,
    /// The advertised address.
    pub address: String,
}

/// A node's optional listeners.
pub struct Endpoints {
    /// For PostgreSQL's protocol.
    pub pg: Option<Endpoint>,
    /// For HTTP.
    pub http: Option<Endpoint>,
}

impl Endpoints {
    pub(crate) async fn open(
        common: &Common,
        guard: &Guard,
        listen: SocketAddr,
        advertised: &str,
    ) -> Result<Endpoints, ServerError> {
        Ok(Endpoints {
            pg: open(common, guard, "pg_listen", &common.pg_listen, listen, advertised, PG_PORT_OFFSET)
                .await?,
            http: open(
                common,
                guard,
                "http_listen",
                &common.http_listen,
                listen,
                advertised,
                HTTP_PORT_OFFSET,
            )
            .await?,
        })
    }

    pub(crate) fn addresses(&self) -> status::Doors {
        let address =
            |endpoint: &Option<Endpoint>| endpoint.as_ref().map(|endpoint| endpoint.address.clone());
        status::Doors { pg: address(&self.pg), http: address(&self.http) }
    }
}

async fn open(
    common: &Common,
    guard: &Guard,
    setting: &str,
    value: &str,
    native: SocketAddr,
    advertised: &str,
    port_offset: u16,
) -> Result<Option<Endpoint>, ServerError> {
    let automatic_port = || match native.port().checked_add(port_offset) {
        _ if common.listen.ends_with(":0") => Ok(0),
        Some(port) => Ok(port),
        None => Err(ConfigError(format!(
            "{setting}: port {} + {port_offset} exceeds 65535; specify a port",
            native.port()
        ))),
    };
    let configured = match value {
        "off" => return Ok(None),
        "auto" => None,
        address => Some(parse(setting, address)?),
    };
    let address = match configured {
        Some(address) => address.with_port(address.port.map_or_else(automatic_port, Ok)?).to_string(),
        None => SocketAddr::new(native.ip(), automatic_port()?).to_string(),
    };
    let unusable = |error| ConfigError(format!("{setting}: {error}"));
    let server = Server::bind(&address).await.map_err(unusable)?;
    let bound = server.address();
    if bound.ip() != native.ip() {
        check_exposure(common, guard, setting, bound.ip())?;
    }
    let address = match configured {
        Some(own) if common.advertise.is_none() && !bound.ip().is_unspecified() => {
            name_or_ip(own, guard, bound)
        }
        _ => parse("advertise", advertised)?.with_port(bound.port()).to_string(),
    };
    Ok(Some(Endpoint { listener: server.listen().map_err(unusable)?.0, address }))
}

/// Serves each connection in its own task until `stop`, then waits for the tasks, which must observe `stop` themselves.
///
/// A connection holds a permit from `permits`, or one of the `reserved` permits of this listener. `on_count`
/// receives the number of connections whenever it changes. With a limit of `connections_max`, a new connection sheds
/// the oldest, so that idle clients cannot lock others out.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    permits: &ConnectionPermits,
    connections_max: Option<usize>,
    reserved: usize,
    stop: &Stop,
    on_count: impl Fn(usize),
    serve: impl Fn(TcpStream, SocketAddr, ConnectionPermit) -> F,
) {
    let reserved = Arc::new(Semaphore::new(reserved));
    let mut sessions = JoinSet::new();
    // The sessions that can be shed.
    let mut oldest = VecDeque::new();
    while let Some((stream, peer)) = next_connection(&listener, &mut sessions, stop, &on_count).await {
        oldest.retain(|(_, session): &(_, AbortHandle)| !session.is_finished());
        let mut permit = permits
            .take(&reserved)
            .filter(|_| connections_max.is_none_or(|connections_max| sessions.len() < connections_max));
        if permit.is_none()
            && let Some((peer, session)) = oldest.pop_front()
        {
            permits.report_rejection(peer);
            session.abort();
            sessions.join_next().await;
            permit = permits.take(&reserved);
        }
        let Some(permit) = permit else {
            permits.report_rejection(peer);
            continue;
        };
        let session = sessions.spawn(Sliced::new(serve(stream, peer, permit)));
        if connections_max.is_some() {
            oldest.push_back((peer, session));
        }
        on_count(sessions.len());
    }
    drain(listener, sessions).await;
}

/// Waits for a connection, and meanwhile removes finished sessions. Returns `None` after `stop`.
async fn next_connection(
    listener: &TcpListener,
    sessions: &mut JoinSet<()>,
    stop: &Stop,
    on_count: impl Fn(usize),
) -> Option<(TcpStream, SocketAddr)> {
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.stopped() => return None,
            Some(_) = sessions.join_next(), if !sessions.is_empty() => {
                on_count(sessions.len());
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                if let Err(error) = enable_keepalive(&stream) {
                    debug!(%peer, %error, "cannot enable TCP keepalive");
                }
                return Some((stream, peer));
            }
            Err(error) => {
                warn!(%error, "cannot accept a connection; check the open file limit");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn drain(listener: TcpListener, mut sessions: JoinSet<()>) {
    drop(listener);
    if !sessions.is_empty() {
        info!(sessions = sessions.len(), "waiting for sessions to finish");
    }
    while sessions.join_next().await.is_some() {}
}

/// Detects a lost peer on an idle connection.
fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(IDLE_MAX).with_interval(IDLE_MAX / 4).with_retries(4);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::Current;

    /// Starts a listener that sends each client one byte, and holds its permit until it disconnects.
    async fn open(
        permits: &ConnectionPermits,
        connections_max: Option<usize>,
        reserved: usize,
    ) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, permits) = (listener.local_addr().unwrap(), permits.clone());
        tokio::spawn(async move {
            let serve = |mut stream: TcpStream, _, permit| async move {
                assert!(SockRef::from(&stream).keepalive().unwrap());
                stream.write_all(b"!").await.unwrap();
                let _ = stream.read(&mut [0]).await;
                drop(permit);
            };
            accept(listener, &permits, connections_max, reserved, &Stop::default(), |_| {}, serve).await;
        });
        address
    }

    /// Returns `None` if the listener rejects the connection.
    async fn connect(endpoint: SocketAddr) -> Option<TcpStream> {
        let mut stream = TcpStream::connect(endpoint).await.unwrap();
        stream.read_u8().await.ok().map(|_| stream)
    }

    #[tokio::test]
    async fn listeners_share_permits_and_each_has_its_own_reserve() {
        let permits = ConnectionPermits::new(2, Current::default());
        let (one, other) = (open(&permits, None, 0).await, open(&permits, None, 1).await);
        let first = connect(one).await.unwrap();
        let _second = connect(other).await.unwrap();
        assert!(connect(one).await.is_none());
        let _kept = connect(other).await.unwrap();
        assert!(connect(other).await.is_none());
        drop(first);
        let released = async {
            while permits.take_shared().is_none() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), released).await.expect("the permit is released");
        assert!(connect(one).await.is_some());
    }

    #[tokio::test]
    async fn a_listener_at_its_limit_sheds_its_oldest_connection() {
        let permits = ConnectionPermits::new(3, Current::default());
        let (one, other) = (open(&permits, Some(2), 1).await, open(&permits, None, 0).await);
        let (mut first, mut second) = (connect(one).await.unwrap(), connect(one).await.unwrap());
        let _other = connect(other).await.unwrap();
        let _third = connect(one).await.unwrap();
        assert!(first.read_u8().await.is_err(), "the oldest connection is closed");
        assert!(second.read_u8().now_or_never().is_none());
        assert!(connect(other).await.is_none());
    }
}
