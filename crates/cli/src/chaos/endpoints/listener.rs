//! Connects to a node's HTTP or SQL listener, and converts failures to the errors that the history records.

use std::error::Error;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use headwater_client::ClientError;
use headwater_security::Stream;
use tokio::net::TcpStream;

use crate::chaos::tls::Credentials;

pub(super) type Result<T> = std::result::Result<T, ClientError>;

/// A request's time limit on the node. Many faults last longer, so the node has to report unknown outcomes.
pub(super) const NODE_TIMEOUT_MS: u32 = 1000;
/// How long a client waits for a node that does not respond.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Listener {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) credentials: Option<Credentials>,
}

impl Listener {
    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        Ok(socket)
    }

    /// Starts TLS if the run uses it.
    pub(super) async fn secure(&self, socket: TcpStream) -> io::Result<Stream<TcpStream>> {
        let Some(credentials) = &self.credentials else { return Ok(Stream::Plain(socket)) };
        let stream = credentials.connector.connect(self.address.ip().into(), socket).await?;
        Ok(Stream::Encrypted(Box::new(stream.into())))
    }

    pub(super) async fn in_time<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::time::timeout(TIMEOUT, call).await.map_err(|elapsed| self.unknown(elapsed))?
    }

    /// The call wrote nothing.
    pub(super) fn refused(&self, why: impl Display) -> ClientError {
        ClientError::Unreachable { address: self.name.clone(), why: why.to_string() }
    }

    /// The call may have written, or still may.
    pub(super) fn unknown(&self, why: impl Display) -> ClientError {
        headwater_protocol::Error::Unknown(format!("{}: {why}", self.name)).into()
    }

    /// No fault explains it, so the run fails.
    pub(super) fn unexpected(&self, why: impl Display) -> ClientError {
        ClientError::Malformed { address: self.name.clone(), why: why.to_string(), in_flight_write: true }
    }

    /// For an error in a step that cannot have written, such as connecting.
    pub(super) fn unwritten(&self, error: ClientError) -> ClientError {
        match error {
            ClientError::Refused(headwater_protocol::Error::Unknown(why)) => self.refused(why),
            error => error,
        }
    }

    /// Tells a lost connection from a violation of the protocol or of TLS.
    pub(super) fn broken(&self, error: &(dyn Error + 'static)) -> ClientError {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        match causes.find_map(|cause| cause.downcast_ref()).map(io::Error::kind) {
            None | Some(ErrorKind::InvalidData | ErrorKind::InvalidInput) => {
                self.unexpected(format!("{error:?}"))
            }
            Some(kind) => self.unknown(kind),
        }
    }
}
