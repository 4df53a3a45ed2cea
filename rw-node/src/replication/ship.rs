//! Ships the log into one replica's ring buffer (S1, S4).
//!
//! Each replica has one shipper, a [`ShipTask`] that [`threads`] runs step by step.
//!
//! Shipping and flushing are unordered: either can lead (W2). A commit that needs both costs the slower one,
//! not their sum, and an RO usually has a record by the time it commits. One RO's position implies nothing
//! about another's.

mod clocks;
mod feed;
mod lease_relay;
mod queue_limit;
mod state;
mod task;
pub(crate) mod threads;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use headwater_node::Stop;
use headwater_protocol::Lsn;
use headwater_protocol::regions::progress;
use headwater_rdma::{LinkError, Region};
use headwater_wal::Wal;

use crate::authority::Authority;
use crate::membership::members::Members;
use crate::replication::replicas::{Replica, Replicas};
use crate::write::commit::Committer;
pub(crate) use task::ShipTask;

/// The inputs of one shipper.
pub(crate) struct Shipper {
    pub(crate) replica: Arc<Replica>,
    pub(crate) wal: Arc<Wal>,
    /// The memory of the WAL's ring buffer.
    pub(crate) log_region: Arc<Region>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) members: Arc<Members>,
    /// The longest interval between writes of the control words and the clocks: a quarter of the lease.
    pub(crate) heartbeat: Duration,
    pub(crate) authority: Arc<Authority>,
    pub(crate) replicas: Arc<Replicas>,
    /// The log has its last record, so the commit LSN is final.
    pub(crate) closing: Stop,
    pub(crate) is_embedded: bool,
    /// Closes the link if its user may no longer replicate.
    pub(crate) _access: Option<Arc<headwater_security::Access>>,
}

impl Shipper {
    fn grants_read_leases(&self) -> bool {
        !self.is_embedded || self.replicas.embedded.read_leases
    }

    /// Whether the log has ended and the RO has applied all of it.
    fn has_everything(&self) -> bool {
        let applied = Lsn::new(self.replica.word(progress::APPLIED));
        self.closing.is_stopped() && applied >= self.committer.published()
    }

    /// Whether a commit can wait for the replica (S7).
    fn is_awaited(&self) -> bool {
        let word = |word| self.replica.word(word);
        self.replica.keeps_log
            || (self.grants_read_leases() && word(progress::REQUEST) > word(progress::RELEASED))
    }
}

/// Why shipping ended.
#[derive(Debug, thiserror::Error)]
enum ShipError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("it needs deleted segments")]
    SegmentsDeleted,
    #[error("cannot read the log: {0}")]
    Log(String),
}

impl ShipError {
    /// The log at `from` could not be read from its segment.
    fn of_read(wal: &Wal, from: Lsn, error: impl Display) -> ShipError {
        if from < wal.oldest() { ShipError::SegmentsDeleted } else { ShipError::Log(error.to_string()) }
    }
}
