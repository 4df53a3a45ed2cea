//! Superseded public items. The product does not call them.

#[cfg(feature = "server")]
mod principal;
#[cfg(feature = "server")]
mod users;

use std::net::TcpStream;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::{HandshakeError, Identity, Stream, Wire, negotiate};

#[deprecated(note = "use `negotiate`")]
#[doc(hidden)]
pub async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Stream<S>, HandshakeError> {
    negotiate(stream, address, protocol, identity).await.map(|(stream, _)| stream)
}

// A type alias would break imports of the variants. The compiler does not warn about a deprecated re-export.
#[deprecated(note = "use `HandshakeError`")]
#[doc(hidden)]
pub use crate::HandshakeError as GreetingError;

#[deprecated(note = "use `negotiate_blocking`")]
#[doc(hidden)]
pub fn greet_blocking(
    stream: TcpStream,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Wire, HandshakeError> {
    crate::negotiate_blocking(stream, address, protocol, identity)
}
