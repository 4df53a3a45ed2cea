//! Who may do what, and how that is found out: users and their secrets, roles, certificates, and how a connection begins.
//!
//! A node asks nobody who he is unless it is told to. Then there is one list of [`Users`] for every door, each with one secret, of which
//! the node keeps only what SCRAM-SHA-256 (RFC 7677) needs to check it. Nodes know each other by the cluster's secret.
//!
//! Whoever connects is an [`Identity`], and [`greet`]s. What a node does with him is here with the feature `server`.

mod greeting;
mod identity;
mod stream;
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

pub use greeting::{GreetingError, greet, greet_blocking};
#[cfg(feature = "server")]
pub use guard::{Guard, into_wire, is_of_this_host, take};
pub use identity::{Identity, NODE};
#[cfg(feature = "server")]
pub use permission::{Principal, Role};
pub use stream::Stream;
#[cfg(feature = "server")]
pub use tls::Certificate;
#[cfg(feature = "server")]
pub use users::{Challenge, User, Users, WrongSecret};
pub use watched::SecurityError;
pub use wire::Wire;
