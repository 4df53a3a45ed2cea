//! Superseded public items. The product does not call them.

#[cfg(feature = "server")]
mod principal;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::{GreetingError, Identity, Stream, negotiate};

#[deprecated(note = "use `negotiate`")]
#[doc(hidden)]
pub async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: &str,
    protocol: [u8; 8],
    identity: &Identity,
) -> Result<Stream<S>, GreetingError> {
    negotiate(stream, address, protocol, identity).await.map(|(stream, _)| stream)
}
