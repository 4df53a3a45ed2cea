//! Connects a read replica (RO) to the primary (RW): the replication handshake, transport selection and link
//! setup.
//!
//! `attach_to_rw` opens a link for replication. A `Trial` opens and proves a standby link, with which a replica
//! switches to a better transport, and an operator checks what works between two hosts.
//!
//! The crate validates what the RW offers, and exports fresh memory for each link (E3). It never substitutes
//! another transport for an explicitly chosen one.

mod peer;
mod handshake;
mod error;
mod checkpoint;
mod fault;
mod availability;
mod link;
mod standby;
mod choose;
mod embedded;

pub use availability::Unavailable;
pub use checkpoint::{Partial, describe_rw, discard, fetch_checkpoint};
pub use choose::{Attached, Choice, PreferredTransport, attach_to_rw, prove_preferred};
pub use embedded::request_copy;
pub use error::AttachError;
pub use fault::RdmaFault;
pub use handshake::{dial, layout};
pub use peer::Peer;
pub use standby::{StandbyLink, Superseded, Trial};
