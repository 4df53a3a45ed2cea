use std::time::Duration;

use thiserror::Error;

use crate::Holder;

/// Why etcd could not be asked, or not be understood.
#[derive(Debug, Error)]
pub enum Error {
    /// An argument cannot be used: correct it.
    #[error("{0}")]
    Invalid(String),
    /// No endpoint answers, or none as it should. What was asked for may have been done all the same. Try again.
    #[error("no etcd answers; the last asked was {endpoint}: {source}")]
    Unavailable {
        /// Who was asked last.
        endpoint: String,
        /// What came of it.
        source: Failure,
    },
    /// A key has a value that Headwater did not write: somebody must see what wrote it.
    #[error("the value of {key} in etcd is none of Headwater's: {source}")]
    Malformed {
        /// Which.
        key: String,
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// The reign is over; [`crate::Reign::lost`] has returned or is about to.
    #[error("the reign is over")]
    Over,
}

/// What became of one question to one endpoint.
#[derive(Debug, Error)]
pub enum Failure {
    /// Nothing came.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The connection failed, or etcd refuses.
    #[error(transparent)]
    Etcd(#[from] etcd_client::Error),
}

/// Why a node does not reign.
#[derive(Debug, Error)]
pub enum NotAcquired {
    /// Somebody does. It may be this node's own earlier process: its lease must run out like anybody's.
    #[error("{} at {} reigns, epoch {}", .0.name, .0.address, .0.epoch)]
    Held(Holder),
    /// It could not be settled. If `rw` was acquired all the same, it is gone after a TTL.
    #[error(transparent)]
    Etcd(#[from] Error),
}
