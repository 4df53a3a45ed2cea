use std::io;

use headwater_protocol::Epoch;
use headwater_protocol::frame::{VERSIONS, Versions};
use headwater_protocol::replication::Refusal;
use headwater_rdma::{LinkError, RegionError};
use headwater_security::GreetingError;
use thiserror::Error;

/// Why there is no link with the RW.
#[derive(Debug, Error)]
pub enum AttachError {
    /// The connection failed. Try again.
    #[error("{address}: {source}")]
    Io {
        /// Where.
        address: String,
        /// What the system says.
        source: io::Error,
    },
    /// Something else listens there: correct the address.
    #[error("{address} is not a Headwater node; check the address")]
    NotHeadwater {
        /// Where.
        address: String,
    },
    /// The two sides have no version in common: a release talks with the one before it and the one after it.
    #[error(
        "no common protocol version: {address} supports {theirs}, this program {VERSIONS}; upgrade the \
         older one"
    )]
    Version {
        /// Where.
        address: String,
        /// What it speaks.
        theirs: Versions,
    },
    /// One of the two does not know the other: correct secrets or certificates.
    #[error("{address}: {why}")]
    NotAdmitted {
        /// Where.
        address: String,
        /// What is missing.
        why: String,
    },
    /// The RW does not want us.
    #[error("{address} rejected this node: {message}")]
    Refused {
        /// Where.
        address: String,
        /// Why, for programs.
        refusal: Refusal,
        /// Why, for people.
        message: String,
        /// Where the RW is, if another node is known to be it; else empty.
        rw: String,
    },
    /// It reigns an epoch that is over, as this node knows; somebody will tell it.
    #[error("stale RW at {address}: its epoch is {epoch}, but this node requires {at_least} or later")]
    Deposed {
        /// Where.
        address: String,
        /// Its epoch.
        epoch: Epoch,
        /// The earliest that will do.
        at_least: Epoch,
    },
    /// It does not keep to the conversation.
    #[error("{address} sent an unexpected response in the replication handshake")]
    Unexpected {
        /// Where.
        address: String,
    },
    /// It offers what no RW can.
    #[error("{address} sent an invalid replication handshake: {what}")]
    Nonsense {
        /// Where.
        address: String,
        /// What.
        what: String,
    },
    /// The link could not be made. Try again, or another transport.
    #[error("cannot open a link to {address}: {source}")]
    Link {
        /// With whom.
        address: String,
        /// Why.
        source: LinkError,
    },
    /// There is no memory for the ring.
    #[error("cannot create the ring buffer: {0}")]
    Region(#[from] RegionError),
    /// Only a transport will do that cannot be had.
    #[error("the requested transport {transport} is unavailable: {why}")]
    NotToBeHad {
        /// Which.
        transport: &'static str,
        /// Why.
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

    pub(crate) fn greeting(address: &str) -> impl Fn(GreetingError) -> AttachError {
        let address = address.to_owned();
        move |error| match (address.clone(), error) {
            (address, GreetingError::Io(source)) => AttachError::Io { address, source },
            (address, GreetingError::Stranger(_)) => AttachError::NotHeadwater { address },
            (address, GreetingError::Version(theirs)) => AttachError::Version { address, theirs },
            (address, GreetingError::NotAdmitted(why)) => AttachError::NotAdmitted { address, why },
        }
    }

    /// Where the RW is instead, if whoever was asked knows.
    pub fn rw(&self) -> Option<&str> {
        match self {
            AttachError::Refused { rw, .. } if !rw.is_empty() => Some(rw),
            _ => None,
        }
    }

    /// Whether it will stay so until a person does something.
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

    /// Whether the RW's log begins after where this node stands (S4).
    pub fn is_too_far_back(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::TooFarBack, .. })
    }

    /// Whether another running node has this node's id (F3).
    pub fn is_duplicate_id(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::Itself, .. })
    }

    /// Whether the state here and the RW's log are of different histories (E1).
    pub fn is_divergence(&self) -> bool {
        matches!(self, AttachError::Refused { refusal: Refusal::Diverged, .. })
    }
}
