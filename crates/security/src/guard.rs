use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::frame::{FLAGS_AT, LOGIN, OPENING_BYTES, TLS_ONLY};
use headwater_protocol::text::Name;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::greeting::{receive, send};
use crate::{Certificate, Identity, Principal, SecurityError, Stream, Users, Wire};

/// The first byte of a TLS connection (RFC 8446, 5.1). No other protocol of a node starts with it.
const HANDSHAKE: u8 = 22;
/// The last message of a failed authentication (RFC 5802, 7). It is the same for an unknown user.
const REJECTION: &[u8] = b"e=invalid-proof";

/// The authentication and TLS requirements of all of a node's listeners.
#[derive(Clone, Default)]
pub struct Guard {
    /// The users. If none, authentication is off and every client has full access.
    pub users: Option<Arc<Users>>,
    /// The node's certificate. If set, clients on other hosts must use TLS.
    pub certificate: Option<Certificate>,
}

impl Guard {
    /// The changed files that cannot be reloaded. Their previous contents still apply. Checks the files at most once a second.
    pub fn reload_errors(&self) -> Vec<SecurityError> {
        let users = self.users.iter().flat_map(|users| users.reload_errors());
        users.chain(self.certificate.as_ref().and_then(Certificate::reload_error)).collect()
    }

    /// Why a client that connects to `address` now would reject the certificate. Checks the issuer only if `identity` has trusted CAs.
    pub fn certificate_errors(&self, address: &str, identity: &Identity) -> Vec<SecurityError> {
        let roots = identity.roots.as_ref();
        self.certificate.iter().flat_map(|certificate| certificate.errors(address, roots)).collect()
    }

    /// The flags of the node's preamble in response to `theirs`, and an error if the node refuses the client.
    pub fn flags(
        &self,
        stream: &Stream<TcpStream>,
        peer: SocketAddr,
        theirs: &[u8; OPENING_BYTES],
    ) -> (u8, Result<(), &'static str>) {
        if let Stream::Plain(socket) = stream
            && self.certificate.is_some()
            && !is_of_this_host(socket, peer)
        {
            return (TLS_ONLY, Err("plaintext connection from another host; the client needs tls_ca"));
        }
        match &self.users {
            None => (0, Ok(())),
            Some(_) if theirs[FLAGS_AT] & LOGIN == 0 => (LOGIN, Err("the client has no credentials")),
            Some(_) => (LOGIN, Ok(())),
        }
    }

    /// Like [`Guard::log_in`], but resets the connection if a role change, timeout or crash interrupts the exchange. A client of
    /// release db3af3b2 takes a normal close for a rejection, and does not retry.
    pub async fn authenticate(&self, stream: &mut Stream<TcpStream>) -> io::Result<Principal> {
        if self.users.is_none() {
            return Ok(Principal::unrestricted());
        }
        let set_linger = |stream: &Stream<TcpStream>, linger| match stream {
            Stream::Plain(socket) => SockRef::from(socket).set_linger(linger),
            Stream::Encrypted(tls) => SockRef::from(tls.get_ref().0).set_linger(linger),
        };
        set_linger(stream, Some(Duration::ZERO))?;
        let outcome = self.log_in(stream).await;
        set_linger(stream, None)?;
        outcome
    }

    /// Authenticates the client. Call it after exchanging preambles.
    pub async fn log_in(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<Principal> {
        let Some(users) = &self.users else { return Ok(Principal::unrestricted()) };
        let denied = |name: &str| {
            let why = match name {
                crate::NODE => "authentication failed: wrong cluster secret".into(),
                _ => format!("authentication failed for user {}: wrong secret or unknown user", Name(name)),
            };
            io::Error::new(io::ErrorKind::PermissionDenied, why)
        };
        let first = receive(stream).await?;
        let mut fields = first.splitn(2, |byte| *byte == 0);
        let (name, client_first) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
        let name = String::from_utf8_lossy(name);
        let (server_first, challenge) = users.challenge(&name, client_first).map_err(|_| denied(&name))?;
        send(stream, server_first.as_bytes()).await?;
        let Ok((server_final, principal)) = challenge.answered(&receive(stream).await?) else {
            // The rejection is logged, whether or not the client has waited for it.
            let _ = send(stream, REJECTION).await;
            return Err(denied(&name));
        };
        send(stream, server_final.as_bytes()).await?;
        Ok(principal)
    }
}

/// Whether the peer is on this host, so that its traffic crosses no network.
pub fn is_of_this_host(socket: &TcpStream, peer: SocketAddr) -> bool {
    peer.ip().is_loopback() || socket.local_addr().is_ok_and(|own| own.ip() == peer.ip())
}

/// Accepts a connection: over TLS if `tls` is set and the client starts a handshake, otherwise in plaintext.
///
/// TLS shares the port with plaintext, because a second port invites firewall mistakes. It runs in user
/// space, because many hosts and containers lack the kernel's TLS module.
pub async fn take(stream: TcpStream, tls: Option<&TlsAcceptor>) -> io::Result<Stream<TcpStream>> {
    let Some(tls) = tls else { return Ok(Stream::Plain(stream)) };
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [HANDSHAKE] {
        return Ok(Stream::Plain(stream));
    }
    Ok(Stream::Encrypted(Box::new(TlsStream::Server(tls.accept(stream).await?))))
}

/// Converts a connection to blocking I/O.
pub fn into_wire(stream: Stream<TcpStream>) -> io::Result<Wire> {
    let blocking = |stream: TcpStream| {
        let stream = stream.into_std()?;
        stream.set_nonblocking(false).map(|()| stream)
    };
    Ok(match stream {
        Stream::Plain(stream) => blocking(stream)?.into(),
        Stream::Encrypted(encrypted) => {
            let (stream, connection) = parts(*encrypted);
            Wire::encrypted(blocking(stream)?, connection)
        }
    })
}

/// The underlying stream and the TLS state.
fn parts<S>(encrypted: TlsStream<S>) -> (S, rustls::Connection) {
    match encrypted {
        TlsStream::Client(stream) => {
            let (stream, connection) = stream.into_inner();
            (stream, connection.into())
        }
        TlsStream::Server(stream) => {
            let (stream, connection) = stream.into_inner();
            (stream, connection.into())
        }
    }
}
