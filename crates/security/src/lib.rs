//! Authentication, authorization and TLS.
//!
//! A client holds its credentials and trusted CAs in an [`Identity`], and performs the connection handshake with [`greet`].
//!
//! The `server` feature adds the node side. All listeners of a node share one set of [`Users`], for whom it stores only SCRAM-SHA-256
//! verifiers (RFC 7677). Nodes authenticate to each other with the cluster secret.

mod file;
mod greeting;
mod identity;
mod secret;
mod stream;
mod tls_error;
mod watched;
mod wire;
#[cfg(feature = "server")]
mod guard;
#[cfg(feature = "server")]
mod permission;
#[cfg(feature = "server")]
mod tls;
#[cfg(feature = "server")]
mod users;

pub use file::SecurityError;
pub use greeting::{GreetingError, greet, greet_blocking, negotiate};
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
pub use wire::Wire;
