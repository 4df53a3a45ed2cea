//! Replication progress, published by the apply pipeline and checked by reads.
//!
//! The log's tail and the known commit LSN are unordered. On a lagging RO the commit LSN leads; on a current
//! one the tail leads during a flush. The applied LSN and a fetched timestamp are unordered too, which is why
//! a strong read compares them. One timestamp slot implies nothing about another.

use std::sync::atomic::{AtomicU64, Ordering};

use headwater_protocol::Lsn;
use headwater_timestamp::Position;

/// The RO's log positions. They outlive any one link to the RW.
pub struct Positions {
    /// The applied LSN. It advances only at or after the consistency point.
    pub applied: Position,
    /// The consistency point: a fuzzy checkpoint is consistent once replayed to this LSN.
    pub consistency_point: AtomicU64,
    /// The end of the verified log.
    pub received: AtomicU64,
    /// The last commit LSN received from the RW.
    pub committed: AtomicU64,
    /// The latest lease-clock time at which the applied state was known to be current; 0 if never.
    pub fresh_as_of_us: AtomicU64,
}

impl Positions {
    /// The initial positions.
    pub fn new(applied: Lsn, received: Lsn, consistency_point: Lsn) -> Positions {
        Positions {
            applied: Position::new(if applied >= consistency_point { applied } else { Lsn::ZERO }),
            consistency_point: AtomicU64::new(consistency_point.get()),
            received: AtomicU64::new(received.get()),
            committed: AtomicU64::new(applied.get()),
            fresh_as_of_us: AtomicU64::new(0),
        }
    }

    /// The applied LSN, unless the state is still between a checkpoint and its consistency point.
    pub fn consistent(&self) -> Option<Lsn> {
        Some(self.applied.get()).filter(|applied| self.is_consistent_at(*applied))
    }

    /// Whether `applied` has reached the consistency point.
    pub fn is_consistent_at(&self, applied: Lsn) -> bool {
        applied.get() >= self.consistency_point.load(Ordering::Acquire)
    }
}
