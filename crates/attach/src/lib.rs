//! Connects a read replica (RO) to the primary (RW): the replication handshake, transport selection and link
//! setup.
//!
//! [`open_link`] opens a link for replication. [`probe_with_tos`] opens a test link, with which an RO detects
//! that a better transport has become available, and an operator checks what works between two hosts.
//!
//! The crate validates what the RW offers, and exports fresh memory for each link (E3). It never substitutes
//! another transport for an explicitly chosen one.

mod peer;
mod handshake;
mod error;
mod checkpoint;
mod availability;
mod choose;
mod embedded;
mod probe;
mod compat;

pub use checkpoint::{Partial, describe_rw, discard, fetch_checkpoint};
pub use choose::{Attached, Choice, PreferredTransport, open_link};
#[allow(deprecated)]
pub use compat::{Better, attach, attach_with_formats, attach_with_tos, look, probe};
pub use embedded::request_copy;
pub use error::AttachError;
pub use handshake::{dial, layout};
pub use peer::Peer;
pub use probe::probe_with_tos;
