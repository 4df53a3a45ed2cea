//! How a connection to a node begins: TLS, if it is spoken; the openings of both sides; and who the one that connects is.

use std::io;
use std::net::TcpStream;

use headwater_protocol::frame::{
    FLAGS_AT, LOGIN, LOGIN_BYTES_MAX, OPENING_BYTES, TLS_ONLY, VERSIONS, Versions, opening, read_opening,
};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::{TlsConnector, TlsStream};

use crate::stream::Blocking;
use crate::{Identity, Stream, Wire};

/// Why a connection does not begin. Nothing was asked on it.
#[derive(Debug, Error)]
pub enum GreetingError {
    /// The connection failed. Try again.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// Something else listens there, and says so. Check the address.
    #[error("it says \"{0}\"")]
    Stranger(String),
    /// The two sides have no version in common: a release talks with the one before it and the one after it.
    #[error("it speaks {0} of the protocol, this program {VERSIONS}")]
    Version(Versions),
    /// One of the two does not want the other. Check secrets and certificates.
    #[error("{0}")]
    NotAdmitted(String),
}

/// Begins a connection to the node at `address`: `stream` leads there, and nothing has been said on it.
pub async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Stream<S>, GreetingError> {
    let mut stream = match identity.tls(address) {
        None => Stream::Plain(stream),
        Some((config, name)) => {
            let encrypted = TlsConnector::from(config).connect(name, stream).await.map_err(no_tls)?;
            Stream::Encrypted(Box::new(TlsStream::Client(encrypted)))
        }
    };
    let credentials = identity.credentials();
    let mut ours = opening(protocol);
    ours[FLAGS_AT] = if credentials.is_some() { LOGIN } else { 0 };
    stream.write_all(&ours).await?;
    stream.flush().await?;
    let theirs = hear_opening(&mut stream, protocol).await?;
    let (_, versions) = read_opening(&theirs);
    if VERSIONS.common(versions).is_none() {
        return Err(GreetingError::Version(versions));
    }
    let refused = |why: &str| Err(GreetingError::NotAdmitted(why.into()));
    match (theirs[FLAGS_AT], credentials) {
        (wants, _) if wants & TLS_ONLY != 0 => {
            refused("it speaks with other hosts by TLS only: say whom to trust")
        }
        (wants, None) if wants & LOGIN != 0 => {
            refused("it wants to know who asks: give a user and his secret")
        }
        (_, None) => Ok(stream),
        (wants, Some((name, secret))) if wants & LOGIN != 0 => {
            log_in(&mut stream, name, &secret).await?;
            Ok(stream)
        }
        // Somebody could have taken the node's place, and would know no secret.
        (_, Some(_)) => refused("it asks nobody for a secret, and so does not show that it knows ours"),
    }
}

/// The same for who uses a connection by calls that block, for as long as the socket is told.
pub fn greet_blocking(
    stream: TcpStream,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Wire, GreetingError> {
    let greeted = futures_executor::block_on(greet(Blocking(stream), address, protocol, identity))?;
    Ok(match greeted {
        Stream::Plain(Blocking(stream)) => stream.into(),
        Stream::Encrypted(encrypted) => {
            let (Blocking(stream), connection) = parts(*encrypted);
            Wire::encrypted(stream, connection)
        }
    })
}

/// The connection below and the state of the encryption.
pub(crate) fn parts<S>(encrypted: TlsStream<S>) -> (S, rustls::Connection) {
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

/// A failed handshake: the peer speaks no TLS, or nobody vouches for it.
fn no_tls(error: io::Error) -> GreetingError {
    match error.kind() {
        io::ErrorKind::InvalidData => GreetingError::NotAdmitted(format!("no TLS with it: {error}")),
        _ => hung_up(error),
    }
}

async fn hear_opening(
    stream: &mut (impl AsyncRead + Unpin),
    protocol: [u8; 8],
) -> Result<[u8; OPENING_BYTES], GreetingError> {
    let mut bytes = [0; OPENING_BYTES];
    let mut got = 0;
    while got < OPENING_BYTES {
        got += match stream.read(&mut bytes[got..]).await.map_err(hung_up)? {
            0 => return Err(hung_up(io::ErrorKind::UnexpectedEof.into())),
            more => more,
        };
        // At the first wrong byte: what greets with less than an opening would be waited for in vain.
        let known = got.min(protocol.len());
        if bytes[..known] != protocol[..known] {
            return Err(GreetingError::Stranger(bytes[..got].escape_ascii().to_string()));
        }
    }
    Ok(bytes)
}

/// As a node does that stops, or has too many connections, and as many do that speak something else.
fn hung_up(error: io::Error) -> GreetingError {
    let what = match error.kind() {
        io::ErrorKind::UnexpectedEof => "it hangs up; is that a Headwater node?",
        io::ErrorKind::WouldBlock => "it says nothing; is that a Headwater node?",
        _ => return GreetingError::Io(error),
    };
    GreetingError::Io(io::Error::new(error.kind(), what))
}

/// SCRAM-SHA-256: each side shows the other that it knows the secret, and neither says it.
async fn log_in(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    name: &str,
    secret: &str,
) -> Result<(), GreetingError> {
    let refused = |_| GreetingError::NotAdmitted(format!("it does not take {name:?} with that secret"));
    let mut scram = ScramSha256::new(secret.as_bytes(), ChannelBinding::unsupported());
    let first = [name.as_bytes(), &[0], scram.message()].concat();
    say(stream, &first).await?;
    scram.update(&hear(stream).await.map_err(interrupted)?).map_err(refused)?;
    say(stream, scram.message()).await?;
    match hear(stream).await {
        Ok(signature) => scram.finish(&signature).map_err(refused),
        // A node rejects credentials by closing the connection here, and nowhere else.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(refused(error)),
        Err(error) => Err(interrupted(error)),
    }
}

/// The node failed or stalled. That says nothing about the credentials, so the caller may retry.
fn interrupted(error: io::Error) -> GreetingError {
    io::Error::new(error.kind(), format!("connection lost during authentication: {error}")).into()
}

/// Sends one message of a login.
pub(crate) async fn say(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let bytes = u16::try_from(message.len()).ok().filter(|bytes| usize::from(*bytes) <= LOGIN_BYTES_MAX);
    let bytes =
        bytes.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a name or secret is too long"))?;
    stream.write_all(&[&bytes.to_le_bytes(), message].concat()).await?;
    stream.flush().await
}

/// Takes one message of a login.
pub(crate) async fn hear(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let bytes = usize::from(stream.read_u16_le().await?);
    if bytes > LOGIN_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a login's message is too long"));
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
    }

    async fn failure(close: Close) -> GreetingError {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let node = async {
            let mut stream = listener.accept().await.unwrap().0;
            let first = String::from_utf8(hear(&mut stream).await.unwrap()).unwrap();
            if matches!(close, Close::BeforeChallenge) {
                return;
            }
            let nonce = first.split_once(",r=").unwrap().1;
            say(&mut stream, format!("r={nonce}x,s=c2FsdA==,i=1").as_bytes()).await.unwrap();
            stream.peek(&mut [0]).await.unwrap();
            if matches!(close, Close::AfterProof) {
                hear(&mut stream).await.unwrap();
            }
        };
        tokio::join!(log_in(&mut client, "user", "secret"), node).0.unwrap_err()
    }

    #[tokio::test]
    async fn a_node_that_fails_during_authentication_has_not_rejected_the_secret() {
        for close in [Close::BeforeChallenge, Close::DuringProof] {
            let error = failure(close).await;
            assert!(matches!(error, GreetingError::Io(_)), "{error}");
        }
        let error = failure(Close::AfterProof).await;
        assert!(matches!(error, GreetingError::NotAdmitted(_)), "{error}");
    }
}
