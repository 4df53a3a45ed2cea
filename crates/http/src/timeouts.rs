//! How long a connection waits for its client.

use std::time::Duration;

/// The timeout of the TLS handshake, and of the wait for a request's head, until the connection is a session.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a client may make no progress with a request's body or a response.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(30);
