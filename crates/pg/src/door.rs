use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use headwater_forward::Forwarder;
use headwater_node::{Admission, Gate, Host, accept_or_refuse};
use headwater_security::is_of_this_host;
use parking_lot::Mutex;
use pgwire::tokio::TlsAcceptor;
use pgwire::tokio::server::negotiate_tls;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tracing::debug;

use crate::cancel::CancelRegistry;
use crate::catalog::SharedCatalog;
use crate::connection;
use crate::node::{Shared, UpdateQueues};
use crate::startup::{Arrival, StartupContext, welcome};
use crate::wire::{FAREWELL_MAX, Wire};

/// The timeout of TLS negotiation and authentication.
const GREETING_MAX: Duration = Duration::from_secs(5);
/// The size limit of a message from an unauthenticated client.
const GREETING_BYTES_MAX: usize = 10_000;
/// Bytes of a statement beside an entry's data.
const STATEMENT_BYTES: usize = 1 << 20;

/// State shared by all connections of the listener.
struct Endpoint {
    startup: StartupContext,
    acceptor: Option<TlsAcceptor>,
}

/// The settings of the endpoint.
pub struct Options {
    /// The largest entry size, from which the message size limit is derived.
    pub entry_bytes_max: usize,
    /// Whether an RO forwards writes to the RW, instead of rejecting them.
    pub forwards_writes: bool,
}

impl Options {
    /// The settings of an endpoint that forwards nothing.
    pub fn new(entry_bytes_max: usize) -> Options {
        Options { entry_bytes_max, forwards_writes: false }
    }
}

/// Serves PostgreSQL clients, across role changes, until the process shuts down. Each session then ends after
/// its current message.
pub fn listen(
    listener: TcpListener,
    host: &Host,
    Options { entry_bytes_max, forwards_writes }: Options,
) -> impl Future<Output = ()> + Send + use<> {
    let (stop, places, memory) = (host.stop.clone(), host.places.clone(), host.memory().clone());
    let shared = Arc::new(Shared {
        current: host.current.clone(),
        internal: Gate::internal(),
        stop: stop.clone(),
        identity: host.identity.clone(),
        deadline: host.common.deadline,
        entry_bytes_max,
        rw: Mutex::default(),
        forwarder: forwards_writes.then(|| Arc::new(Forwarder::new(host))),
        updates: UpdateQueues::default(),
        catalog: SharedCatalog::new(host.memory().clone()),
    });
    let startup = StartupContext {
        shared,
        guard: host.guard.clone(),
        // As text each byte of an entry is two digits.
        message_bytes_max: 2 * entry_bytes_max + STATEMENT_BYTES,
        sessions: CancelRegistry::default(),
    };
    let endpoint = Arc::new(Endpoint {
        startup,
        acceptor: host.guard.certificate.as_ref().map(|certificate| certificate.acceptor(&["postgresql"])),
    });
    let session = move |stream, peer, admission| {
        let endpoint = endpoint.clone();
        async move {
            if let Err(error) = converse(stream, peer, admission, &endpoint).await {
                debug!(%peer, %error, "PostgreSQL connection failed");
            }
        }
    };
    // Boxed, so that the endpoint is compiled in this crate, with its optimization level, and not in the caller's.
    async move { accept_or_refuse(listener, &places, &memory, &stop, session).await }.boxed()
}

async fn converse(
    stream: TcpStream,
    peer: SocketAddr,
    admission: Admission,
    endpoint: &Endpoint,
) -> io::Result<()> {
    let Admission { account, refusal, .. } = admission;
    let is_of_this_host = is_of_this_host(&stream, peer);
    let greeting = async {
        // Its codec is not used beyond this; the type is that of statements that it would keep.
        let Some(framed) = negotiate_tls::<()>(stream, endpoint.acceptor.clone()).await? else {
            return Ok(None);
        };
        let parts = framed.into_parts();
        let mut wire = Wire::new(
            parts.io,
            parts.read_buf,
            GREETING_BYTES_MAX,
            endpoint.startup.shared.stop.clone(),
            account,
        );
        let welcomed = welcome(&mut wire, is_of_this_host, refusal, &endpoint.startup).await?;
        Ok::<_, io::Error>(Some((wire, welcomed)))
    };
    let greeted = tokio::select! {
        greeted = timeout(GREETING_MAX, greeting) => greeted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??,
        () = endpoint.startup.shared.stop.stopped() => return Ok(()),
    };
    match greeted {
        Some((wire, Ok(Arrival::Session(session, _cancellable)))) => connection::run(wire, *session).await,
        Some((wire, Err(why))) => wire.end(why, FAREWELL_MAX).await,
        Some((_, Ok(Arrival::Closed))) | None => Ok(()),
    }
}
