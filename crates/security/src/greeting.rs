//! The client side of the connection handshake: TLS, the protocol preambles, then authentication.

use std::io;
use std::net::TcpStream;

use headwater_protocol::frame::{
    FLAGS_AT, LOGIN, LOGIN_BYTES_MAX, OPENING_BYTES, TLS_ONLY, VERSIONS, Versions, opening, read_opening,
};
use headwater_protocol::text::{Message, Name};
use rustls::ClientConnection;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::identity::Credentials;
use crate::scram::{Exchange, KeyCache};
use crate::stream::Blocking;
use crate::tls_error::explain;
use crate::{Identity, Stream, Wire};

/// Why the connection handshake failed. No request was sent.
#[derive(Debug, Error)]
pub enum HandshakeError {
    /// The connection failed. Try again.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The peer is not a Headwater node, and sent these bytes. Check the address.
    #[error("it sent \"{0}\"")]
    Stranger(String),
    /// The node supports only these protocol versions, and this program none of them.
    #[error("the node supports protocol {0}, but this program supports {VERSIONS}; upgrade the older one")]
    Version(Versions),
    /// Authentication or TLS verification failed. Check the secrets and certificates.
    #[error("{0}")]
    NotAdmitted(String),
}

/// Performs the handshake on `stream`, a new connection to the node at `address`.
pub async fn negotiate<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Stream<S>, HandshakeError> {
    let mut stream = match identity.tls(address) {
        None => Stream::Plain(stream),
        Some((config, name)) => {
            let encrypted = TlsConnector::from(config).connect(name, stream).await.map_err(tls_failed)?;
            Stream::Encrypted(Box::new(TlsStream::Client(encrypted)))
        }
    };
    exchange(&mut stream, protocol, identity).await?;
    Ok(stream)
}

/// Exchanges the preambles and authenticates.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<(), HandshakeError> {
    let credentials = identity.credentials();
    let mut ours = opening(protocol);
    ours[FLAGS_AT] = if credentials.is_some() { LOGIN } else { 0 };
    stream.write_all(&ours).await?;
    stream.flush().await?;
    let theirs = receive_preamble(stream, protocol).await?;
    let (_, versions) = read_opening(&theirs);
    VERSIONS.common(versions).ok_or(HandshakeError::Version(versions))?;
    let refused = |why: &str| Err(HandshakeError::NotAdmitted(why.into()));
    match (theirs[FLAGS_AT], credentials) {
        (wants, _) if wants & TLS_ONLY != 0 => {
            refused("the node requires TLS from other hosts. Set tls_ca (--tls-ca) to its CA certificate")
        }
        (wants, None) if wants & LOGIN != 0 => refused(
            "the node requires authentication. Provide a user and secret (--user), or the cluster secret (--secret-file)",
        ),
        (_, None) => Ok(()),
        (wants, Some(Credentials { name, secret, keys })) if wants & LOGIN != 0 => {
            log_in(stream, name, &secret, keys).await
        }
        // An impostor would also skip authentication.
        (_, Some(_)) => refused(
            "the node has authentication off, so it cannot prove its identity. Set secret_file on the node, or connect without credentials",
        ),
    }
}

/// Performs the handshake of [`negotiate`] with blocking I/O. The socket's timeouts apply.
pub fn negotiate_blocking(
    stream: TcpStream,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Wire, HandshakeError> {
    let plain = Wire::from(stream);
    let wire = match identity.tls(address) {
        None => plain,
        Some((config, name)) => {
            let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
            while tls.is_handshaking() {
                tls.complete_io(&mut &plain).map_err(tls_failed)?;
            }
            Wire::encrypted(plain.socket, tls.into())
        }
    };
    let mut stream = Blocking(wire);
    futures_executor::block_on(exchange(&mut stream, protocol, identity))?;
    Ok(stream.0)
}

fn tls_failed(error: io::Error) -> HandshakeError {
    if let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref()) {
        return HandshakeError::NotAdmitted(format!("TLS handshake failed: {}", Message(explain(cause))));
    }
    match error.kind() {
        // Transient, because a node also closes connections while it changes its role.
        kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            let why = "connection closed during the TLS handshake: the node is changing roles, is overloaded, or has TLS off. \
                       If this persists, set tls_cert and tls_key on the node, or connect without tls_ca (--tls-ca)";
            io::Error::new(kind, why).into()
        }
        _ => hung_up(error),
    }
}

async fn receive_preamble(
    stream: &mut (impl AsyncRead + Unpin),
    protocol: [u8; 8],
) -> Result<[u8; OPENING_BYTES], HandshakeError> {
    let mut bytes = [0; OPENING_BYTES];
    let mut got = 0;
    while got < OPENING_BYTES {
        got += match stream.read(&mut bytes[got..]).await.map_err(hung_up)? {
            0 => return Err(hung_up(io::ErrorKind::UnexpectedEof.into())),
            more => more,
        };
        // Fail at the first wrong byte: another protocol's banner may be shorter than a preamble.
        let known = got.min(protocol.len());
        if bytes[..known] != protocol[..known] {
            return Err(HandshakeError::Stranger(bytes[..got].escape_ascii().to_string()));
        }
    }
    Ok(bytes)
}

/// The peer is shutting down, has too many connections, or uses another protocol.
fn hung_up(error: io::Error) -> HandshakeError {
    let what = match error.kind() {
        io::ErrorKind::UnexpectedEof => "connection closed during the handshake; is that a Headwater node?",
        io::ErrorKind::WouldBlock => {
            "the handshake timed out: the peer is paused, overloaded or not a Headwater node"
        }
        _ => return HandshakeError::Io(error),
    };
    HandshakeError::Io(io::Error::new(error.kind(), what))
}

/// Mutual authentication with SCRAM-SHA-256, which does not transmit the secret.
async fn log_in(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    name: &str,
    secret: &str,
    keys: &KeyCache,
) -> Result<(), HandshakeError> {
    let refused = || {
        HandshakeError::NotAdmitted(match name {
            crate::NODE => {
                "authentication failed: wrong cluster secret. Use the nodes' secret_file; a client \
                            with a user's secret also needs --user"
                    .into()
            }
            _ => format!("authentication failed for user {}. Check the name and the secret", Name(name)),
        })
    };
    let scram = Exchange::start();
    let first = [name.as_bytes(), &[0], scram.message().as_bytes()].concat();
    send(stream, &first).await?;
    let challenge = receive(stream).await.map_err(interrupted)?;
    let proof = scram.prove(&challenge, secret, keys).map_err(|_| refused())?;
    send(stream, proof.message.as_bytes()).await?;
    // Only a message rejects the credentials. A proxy closes the connection in the same way whatever has happened to the node.
    let verdict = receive(stream).await.map_err(interrupted)?;
    proof.verify(&verdict).map_err(|_| refused())
}

/// The node failed or stalled. That says nothing about the credentials, so the caller may retry.
fn interrupted(error: io::Error) -> HandshakeError {
    let why = format!("connection lost during authentication: {error}. If this persists, see the node's log");
    io::Error::new(error.kind(), why).into()
}

/// Sends one authentication message.
pub(crate) async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let bytes = u16::try_from(message.len()).ok().filter(|bytes| usize::from(*bytes) <= LOGIN_BYTES_MAX);
    let bytes =
        bytes.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the user name is too long"))?;
    stream.write_all(&[&bytes.to_le_bytes(), message].concat()).await?;
    stream.flush().await
}

/// Receives one authentication message.
pub(crate) async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let bytes = usize::from(stream.read_u16_le().await?);
    if bytes > LOGIN_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "an authentication message is too long"));
    }
    let mut message = vec![0; bytes];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Where a scripted node closes the connection.
    enum Close {
        BeforeChallenge,
        /// The unread bytes make this a reset.
        DuringProof,
        AfterProof,
        AfterRejection,
    }

    async fn failure(close: Close) -> HandshakeError {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let node = async {
            let mut stream = listener.accept().await.unwrap().0;
            let first = String::from_utf8(receive(&mut stream).await.unwrap()).unwrap();
            if matches!(close, Close::BeforeChallenge) {
                return;
            }
            let nonce = first.split_once(",r=").unwrap().1;
            send(&mut stream, format!("r={nonce}x,s=c2FsdA==,i=1").as_bytes()).await.unwrap();
            stream.peek(&mut [0]).await.unwrap();
            if !matches!(close, Close::DuringProof) {
                receive(&mut stream).await.unwrap();
            }
            if matches!(close, Close::AfterRejection) {
                send(&mut stream, b"e=invalid-proof").await.unwrap();
            }
        };
        let keys = KeyCache::default();
        tokio::join!(log_in(&mut client, "user", "secret", &keys), node).0.unwrap_err()
    }

    #[tokio::test]
    async fn a_node_that_fails_during_authentication_has_not_rejected_the_secret() {
        for close in [Close::BeforeChallenge, Close::DuringProof, Close::AfterProof] {
            let error = failure(close).await;
            assert!(matches!(error, HandshakeError::Io(_)), "{error}");
        }
        let error = failure(Close::AfterRejection).await;
        assert!(matches!(error, HandshakeError::NotAdmitted(_)), "{error}");
    }
}
