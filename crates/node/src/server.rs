//! Binds a listener's address, and writes the ready file.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use thiserror::Error;
use tokio::net::{TcpListener, TcpSocket};

use crate::config::ConfigError;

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

/// Removes an earlier process's ready file, which would make this process appear ready.
pub(crate) fn remove_ready_file(path: &Path) -> Result<(), ServerError> {
    match std::fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ServerError::ReadyFile { path: path.display().to_string(), source })
        }
        _ => Ok(()),
    }
}

/// Writes `address` to `path` by an atomic rename, so that a reader never sees a partial file.
pub(crate) fn write_ready_file(path: &Path, address: &str) -> Result<(), ServerError> {
    let failed = |source| ServerError::ReadyFile { path: path.display().to_string(), source };
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    std::fs::write(&temporary, format!("{address}\n")).map_err(failed)?;
    std::fs::rename(&temporary, path).map_err(failed)
}
