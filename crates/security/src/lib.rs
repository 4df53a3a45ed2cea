//! Authentication, authorization and TLS.
//!
//! A client holds its credentials and trusted CAs in an [`Identity`], and performs the connection handshake
//! with [`negotiate`].
//!
//! The `server` feature adds the node side, which also authorizes requests. All listeners of a node share one
//! set of [`Users`], for whom it stores only SCRAM-SHA-256 verifiers (RFC 7677).
//!
//! Nodes authenticate to each other with the cluster secret. It is one file, and works with or without TLS.
//! Mutual TLS would also need a list of the certificates that belong to nodes.
//!
//! # Invariants
//!
//! - An unauthenticated peer receives nothing beyond the handshake. It costs a socket and small buffers: an
//!   authentication message that declares more than 1 KiB is rejected before anything is allocated.
//! - No secret appears in a log, an error or a status.

mod file;
mod greeting;
mod identity;
mod scram;
mod secret;
mod stream;
mod tls_error;
mod watched;
mod wire;
#[cfg(feature = "server")]
mod access;
#[cfg(feature = "server")]
mod expiry;
#[cfg(feature = "server")]
mod grant;
#[cfg(feature = "server")]
mod guard;
#[cfg(feature = "server")]
mod permission;
#[cfg(feature = "server")]
mod tls;
#[cfg(feature = "server")]
mod users;

#[cfg(feature = "server")]
pub use access::Access;
#[cfg(feature = "server")]
pub use expiry::CertificateExpiry;
pub use file::SecurityError;
pub use greeting::{HandshakeError, negotiate, negotiate_blocking};
#[cfg(feature = "server")]
pub use guard::{Guard, into_wire, is_of_this_host, take};
pub use identity::{Identity, NODE};
#[cfg(feature = "server")]
pub use permission::{Principal, Role};
pub use stream::Stream;
#[cfg(feature = "server")]
pub use tls::Certificate;
#[cfg(feature = "server")]
pub use users::{Challenge, User, Users, UsersFile, WrongSecret};
pub use wire::{Wire, send_vectored};
