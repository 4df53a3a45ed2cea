use std::io;

use headwater_protocol::Epoch;
use headwater_protocol::frame::{VERSIONS, Versions};
use headwater_protocol::replication::{DENIED, Refusal};
use headwater_rdma::{LinkError, RegionError};
use headwater_security::HandshakeError;
use thiserror::Error;

/// Why an RO could not attach.
#[derive(Debug, Error)]
pub enum AttachError {
    /// The connection failed. Retry.
    #[error("{address}: {source}")]
    Io {
        /// The address or path.
        address: String,
        /// The I/O error.
        source: io::Error,
    },
    /// Another program listens at this address. Correct the address.
    #[error(
        "{address} is not a Headwater node. Use a node's `listen` address, not its PostgreSQL or HTTP port"
    )]
    NotHeadwater {
        /// The peer's address.
        address: String,
    },
    /// The two sides have no protocol version in common.
    #[error(
        "no common protocol version: {address} supports {theirs}, this program {VERSIONS}; upgrade the \
         older one"
    )]
    Version {
        /// The peer's address.
        address: String,
        /// The versions that it supports.
        theirs: Versions,
    },
    /// Authentication failed on either side. Correct the secrets or certificates.
    #[error("{address}: {why}")]
    NotAdmitted {
        /// The peer's address.
        address: String,
        /// The cause.
        why: String,
    },
    /// The peer rejected this node.
    #[error("{address} rejected this node: {message}")]
    Refused {
        /// The peer's address.
        address: String,
        /// The machine-readable reason.
        refusal: Refusal,
        /// The human-readable reason.
        message: String,
        /// The RW's address, if another node is known to be the RW; otherwise empty.
        rw: String,
    },
    /// The peer is a stale RW: this node knows of a later epoch.
    #[error("stale RW at {address}: its epoch is {epoch}, but this node requires {at_least} or later")]
    Deposed {
        /// The peer's address.
        address: String,
        /// Its epoch.
        epoch: Epoch,
        /// The earliest epoch that this node follows.
        at_least: Epoch,
    },
    /// The peer sent a message that is not valid at this step of the handshake.
    #[error("{address} sent an unexpected response in the replication handshake")]
    Unexpected {
        /// The peer's address.
        address: String,
    },
    /// The peer's handshake contains invalid values.
    #[error("{address} sent an invalid replication handshake: {what}")]
    Nonsense {
        /// The peer's address.
        address: String,
        /// What is invalid.
        what: String,
    },
    /// The link could not be established. Retry, or use another transport.
    #[error("cannot open a link to {address}: {source}")]
    Link {
        /// The peer's address.
        address: String,
        /// The cause.
        source: LinkError,
    },
    /// The ring buffer's region could not be created.
    #[error("cannot create the ring buffer: {0}")]
    Region(#[from] RegionError),
    /// The requested transport is unavailable.
    #[error("the requested transport {transport} is unavailable: {why}")]
    NotToBeHad {
        /// The transport.
        transport: &'static str,
        /// The cause.
        why: String,
    },
}

impl AttachError {
    pub(crate) fn io(address: &str) -> impl Fn(io::Error) -> AttachError {
        move |source| AttachError::Io { address: address.to_owned(), source }
    }

    pub(crate) fn link(address: &str) -> impl Fn(LinkError) -> AttachError {
        move |source| AttachError::Link { address: address.to_owned(), source }
    }

    pub(crate) fn handshake(address: &str) -> impl Fn(HandshakeError) -> AttachError {
        let address = address.to_owned();
        move |error| match (address.clone(), error) {
            (address, HandshakeError::Io(source)) => AttachError::Io { address, source },
            (address, HandshakeError::Stranger(_)) => AttachError::NotHeadwater { address },
            (address, HandshakeError::Version(theirs)) => AttachError::Version { address, theirs },
            (address, HandshakeError::NotAdmitted(why)) => AttachError::NotAdmitted { address, why },
        }
    }

    /// The RW's address, if the peer is not the RW but knows it.
    pub fn rw(&self) -> Option<&str> {
        match self {
            AttachError::Refused { rw, .. } if !rw.is_empty() => Some(rw),
            _ => None,
        }
    }

    /// Whether the error persists until an operator intervenes.
    pub fn is_final(&self) -> bool {
        match self {
            AttachError::Refused { refusal, .. } => !refusal.is_transient(),
            AttachError::NotHeadwater { .. }
            | AttachError::Version { .. }
            | AttachError::Nonsense { .. }
            | AttachError::NotToBeHad { .. } => true,
            _ => false,
        }
    }

    /// Whether the user's role does not allow replication.
    pub fn is_denied(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::Invalid, message, .. } if message.contains(DENIED))
    }

    /// Whether this node is behind the start of the RW's log (S4).
    pub fn is_too_far_back(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::TooFarBack, .. })
    }

    /// Whether another running node has this node's id (F3).
    pub fn is_duplicate_id(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::Itself, .. })
    }

    /// Whether this node's log has diverged from the RW's (E1).
    pub fn is_divergence(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::Diverged, .. })
    }
}
