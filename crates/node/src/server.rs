//! The native listener: runs the handshake, then passes the connection to a session or to replication.

pub(crate) mod held_port;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use headwater_protocol::Error;
use headwater_protocol::frame::{
    CLIENT, FLAGS_AT, OPENING_BYTES, REPLICATION, VERSIONS, opening_for, read_opening,
};
use headwater_security::{Guard, Principal, Role, Stream, Wire, into_wire, take};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::config::{Common, ConfigError};
use crate::session::{self, Limits};
use crate::{Counters, Handled, Operation, Origin, Place, Places, Service, Stop, accept};

/// The timeout of the connection handshake, including TLS and authentication.
const OPENING_MAX: Duration = Duration::from_secs(5);
/// Places that no client takes: for ROs that attach, and whoever has not said yet what it is.
const PLACES_KEPT: usize = 64;
/// More of them, for who sees to the node while clients have all others; see [`Attendance`].
const ATTENDANCES_MAX: usize = 32;
/// How long one of these may be had, and how long without asking anything: clients ask for a node's status and stay. An order that is under way then is
/// still answered.
const ATTENDANCE_MAX: Duration = Duration::from_secs(5);
const ATTENDANCE_IDLE: Duration = Duration::from_millis(500);
/// Connections that the kernel holds until they are accepted.
const BACKLOG: u32 = 4096;
/// The pause after `accept` fails, for example because the process is out of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why a node cannot start serving.
#[derive(Debug, Error)]
pub enum ServerError {
    /// The address cannot be resolved or bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// As configured.
        address: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The runtime or the signal handlers cannot be set up.
    #[error("{doing}: {source}")]
    Threads {
        /// What failed.
        doing: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The ready file cannot be written.
    #[error("cannot write the ready file {path}: {source}")]
    ReadyFile {
        /// As configured.
        path: String,
        /// The operating system's error.
        source: io::Error,
    },
}

/// A bound address that still refuses connections, so that clients fail fast.
pub struct Server {
    /// `None` if the [`Host`](crate::Host) still holds the port from the previous role.
    socket: Option<TcpSocket>,
    address: SocketAddr,
}

/// The native listener, open for connections.
pub struct Listener(pub(crate) TcpListener);

impl Server {
    /// Binds `address`, so that an invalid or occupied one fails early.
    pub async fn bind(address: &str) -> Result<Server, ServerError> {
        let failed = |source| ServerError::Listen { address: address.to_owned(), source };
        let resolved = tokio::net::lookup_host(address).await.map_err(failed)?.next();
        let resolved =
            resolved.ok_or_else(|| failed(io::Error::other("the host name resolves to no address")))?;
        let socket = bind_socket(resolved).map_err(failed)?;
        Ok(Server { address: socket.local_addr().map_err(failed)?, socket: Some(socket) })
    }

    /// A server that binds `address` only when it starts to listen.
    pub(crate) fn unbound(address: SocketAddr) -> Server {
        Server { socket: None, address }
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts listening for clients and ROs. [`Listener::run`] serves them.
    pub fn listen(self) -> Result<Listener, ServerError> {
        let Server { socket, address } = self;
        let failed = |source| ServerError::Listen { address: address.to_string(), source };
        let socket = socket.map_or_else(|| bind_socket(address), Ok);
        socket.and_then(|socket| socket.listen(BACKLOG)).map(Listener).map_err(failed)
    }
}

fn bind_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

impl Listener {
    /// Accepts connections until `stop`, then waits for every session to complete its requests in flight.
    pub async fn run<S: Service>(
        self,
        service: Arc<S>,
        common: &Common,
        places: Places,
        guard: Guard,
        entry_bytes_max: usize,
        stop: Stop,
    ) {
        self.run_within(service, Limits::new(entry_bytes_max, common.deadline), places, guard, stop).await;
    }

    pub(crate) async fn run_within<S: Service>(
        self,
        service: Arc<S>,
        limits: Limits,
        places: Places,
        guard: Guard,
        stop: Stop,
    ) {
        let reception = Arc::new(Reception {
            service: service.clone(),
            tls: guard.certificate.as_ref().map(|certificate| certificate.acceptor(&[])),
            guard,
            places: places.clone(),
            attendances: Arc::new(Semaphore::new(ATTENDANCES_MAX)),
            limits: Arc::new(limits),
            stop: stop.clone(),
        });
        let counted = |open| service.counters().connections.store(open as u64, Ordering::Relaxed);
        let serve = |stream, peer, place| {
            let reception = reception.clone();
            async move {
                match reception.receive(stream, peer, place).await {
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                        warn!(%peer, %error, "connection rejected");
                    }
                    Err(error) => debug!(%peer, %error, "connection failed"),
                    Ok(()) => {}
                }
            }
        };
        accept(self.0, &places, None, PLACES_KEPT, &stop, counted, serve).await;
    }
}

/// What a listener's connections have in common.
struct Reception<S> {
    service: Arc<S>,
    guard: Guard,
    tls: Option<TlsAcceptor>,
    places: Places,
    attendances: Arc<Semaphore>,
    limits: Arc<Limits>,
    stop: Stop,
}

impl<S: Service> Reception<S> {
    async fn receive(&self, stream: TcpStream, peer: SocketAddr, mut place: Place) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let greeted = tokio::select! {
            greeted = tokio::time::timeout(OPENING_MAX, self.greet(stream, peer, &mut place)) => greeted??,
            () = self.stop.stopped() => return Ok(()),
        };
        let Some((stream, protocol, principal)) = greeted else { return Ok(()) };
        if protocol != CLIENT {
            self.service.attach(into_wire(stream)?);
            return Ok(());
        }
        let account = self.places.include(&place).then(|| self.limits.memory.account().ok());
        let Some(account) = account.flatten() else {
            // In a box: its room would be every session's.
            return Box::pin(self.attend(stream, peer, principal)).await;
        };
        let (service, limits, stop) = (self.service.clone(), self.limits.clone(), self.stop.clone());
        session::run(stream, principal, account, service, limits, stop).await
    }

    /// Serves one for whom there is no client's place.
    async fn attend(
        &self,
        stream: Stream<TcpStream>,
        peer: SocketAddr,
        principal: Principal,
    ) -> io::Result<()> {
        let (is_admin, leave) = (principal.role == Role::Admin, Stop::default());
        let (service, calls) = (self.service.clone(), AtomicUsize::new(0));
        let attendance = Arc::new(Attendance { service, is_admin, calls, leave: leave.clone() });
        let session = session::run(
            stream,
            principal,
            self.limits.memory.reserved_account(),
            attendance.clone(),
            self.limits.clone(),
            leave.clone(),
        );
        let idles = async {
            let mut calls = None;
            while calls.replace(attendance.calls.load(Ordering::Relaxed)) != calls {
                tokio::time::sleep(ATTENDANCE_IDLE).await;
            }
        };
        tokio::pin!(session);
        tokio::select! {
            ended = &mut session => return ended,
            () = leave.stopped() => self.places.turn_away(peer),
            () = self.stop.stopped() => leave.stop(),
            _ = tokio::time::timeout(ATTENDANCE_MAX, idles) => leave.stop(),
        }
        session.await
    }

    /// Finds out who it is and what he speaks; none if there is no place for him.
    async fn greet(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        place: &mut Place,
    ) -> io::Result<Option<Greeted>> {
        let mut stream = take(stream, self.tls.as_ref()).await?;
        let mut bytes = [0; OPENING_BYTES];
        stream.read_exact(&mut bytes).await?;
        let (protocol, theirs) = read_opening(&bytes);
        if protocol != CLIENT && protocol != REPLICATION {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown protocol preamble"));
        }
        // An RO finds its place however many clients there are.
        if protocol == CLIENT && !self.places.include(place) {
            let Some(other) = self.places.take(&self.attendances) else {
                self.places.turn_away(peer);
                return Ok(None);
            };
            *place = other;
        }
        // Also to another version, so that the peer can say which one it met.
        let mut ours = opening_for(protocol, theirs);
        let (flags, admitted) = self.guard.flags(&stream, peer, &bytes);
        ours[FLAGS_AT] = flags;
        stream.write_all(&ours).await?;
        stream.flush().await?;
        let refused = match VERSIONS.common(theirs) {
            None => Some(format!("protocol mismatch: the peer supports {theirs}, this node {VERSIONS}")),
            Some(_) => admitted.err().map(str::to_owned),
        };
        if let Some(why) = refused {
            stream.shutdown().await?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let principal = self.guard.authenticate(&mut stream).await?;
        if protocol == REPLICATION && !principal.may_attach() {
            let why = format!(
                "{} may not replicate: that needs the cluster secret or an admin of all shards",
                principal.name
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        Ok(Some((stream, protocol, principal)))
    }
}

/// A node as it is for who comes while clients have all their places: an admin is told how it does, and may give orders, as nodes do to each other when
/// the RW changes. Whoever wants anything else is refused, and leaves.
struct Attendance<S> {
    service: Arc<S>,
    is_admin: bool,
    /// Since he came.
    calls: AtomicUsize,
    leave: Stop,
}

impl<S> Attendance<S> {
    fn refuse(&self) -> Error {
        self.leave.stop();
        Error::Overloaded("the node has too many connections".into())
    }
}

impl<S: Service> Service for Attendance<S> {
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled {
        self.calls.fetch_add(1, Ordering::Relaxed);
        if self.is_admin && matches!(operation, Operation::Status | Operation::Command(_)) {
            return self.service.handle(operation, origin);
        }
        self.refuse().into()
    }

    fn attach(self: &Arc<Self>, stream: Wire) {
        self.service.attach(stream);
    }

    fn counters(&self) -> &Arc<Counters> {
        self.service.counters()
    }
}

/// Connection, protocol, and who it is.
type Greeted = (Stream<TcpStream>, [u8; 8], Principal);

/// Removes the ready file that an earlier process has left: whoever waits for it waits for this one.
pub(crate) fn remove_ready_file(path: &Path) -> Result<(), ServerError> {
    match std::fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ServerError::ReadyFile { path: path.display().to_string(), source })
        }
        _ => Ok(()),
    }
}

/// Writes `address` into the file at `path`, whole or not at all: whoever sees the file may connect.
pub(crate) fn write_ready_file(path: &Path, address: &str) -> Result<(), ServerError> {
    let failed = |source| ServerError::ReadyFile { path: path.display().to_string(), source };
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    std::fs::write(&draft, format!("{address}\n")).map_err(failed)?;
    std::fs::rename(&draft, path).map_err(failed)
}

#[cfg(test)]
mod tests;
