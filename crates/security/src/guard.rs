use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use headwater_protocol::frame::{FLAGS_AT, LOGIN, OPENING_BYTES, TLS_ONLY};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::greeting::{hear, parts, say};
use crate::{Certificate, Principal, Stream, Users, Wire};

/// What a connection begins with that speaks TLS: a record of a handshake (RFC 8446, 5.1). Nothing else that comes to a node does.
const HANDSHAKE: u8 = 22;

/// What a node asks of whoever comes in, by whatever door.
#[derive(Clone, Default)]
pub struct Guard {
    /// Whom it lets in; without them nobody is asked who he is, and anybody may do anything.
    pub users: Option<Arc<Users>>,
    /// By which it encrypts: whoever comes from another host must want that.
    pub certificate: Option<Certificate>,
}

impl Guard {
    /// What the node's opening says to someone whose own was `theirs`; an error if he is not to come in.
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
            return (TLS_ONLY, Err("it comes from another host, and does not speak TLS"));
        }
        match &self.users {
            None => (0, Ok(())),
            Some(_) if theirs[FLAGS_AT] & LOGIN == 0 => (LOGIN, Err("it does not say who it is")),
            Some(_) => (LOGIN, Ok(())),
        }
    }

    /// Finds out who somebody is, once the openings are exchanged.
    pub async fn log_in(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<Principal> {
        let Some(users) = &self.users else { return Ok(Principal::anybody()) };
        let denied = |name: &str| {
            let why = format!("{name:?} does not know his secret, or is not listed");
            io::Error::new(io::ErrorKind::PermissionDenied, why)
        };
        let first = hear(stream).await?;
        let mut said = first.splitn(2, |byte| *byte == 0);
        let (name, client_first) = (said.next().unwrap_or_default(), said.next().unwrap_or_default());
        let name = String::from_utf8_lossy(name);
        let (server_first, challenge) = users.challenge(&name, client_first).map_err(|_| denied(&name))?;
        say(stream, server_first.as_bytes()).await?;
        let (server_final, principal) =
            challenge.answered(&hear(stream).await?).map_err(|_| denied(&name))?;
        say(stream, server_final.as_bytes()).await?;
        Ok(principal)
    }
}

/// Whether the peer is on this host, so that what is said goes over no network.
pub fn is_of_this_host(socket: &TcpStream, peer: SocketAddr) -> bool {
    peer.ip().is_loopback() || socket.local_addr().is_ok_and(|own| own.ip() == peer.ip())
}

/// Takes a connection as it comes: by TLS if it begins so and the node has a certificate.
pub async fn take(stream: TcpStream, tls: Option<&TlsAcceptor>) -> io::Result<Stream<TcpStream>> {
    let Some(tls) = tls else { return Ok(Stream::Plain(stream)) };
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [HANDSHAKE] {
        return Ok(Stream::Plain(stream));
    }
    Ok(Stream::Encrypted(Box::new(TlsStream::Server(tls.accept(stream).await?))))
}

/// The same connection for who uses it by calls that block.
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
