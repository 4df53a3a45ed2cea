//! When a replica last heard from an RW. A voter's silence counts toward the next RW's lease wait (E3).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headwater_timestamp::lease_clock_us;

use crate::ReplicaState;

/// The time of the last contact.
///
/// Since then, this node has echoed no new clock value, has learnt no member list or commit mode, and has not been the RW. So it
/// has behaved as if it had promised at that time.
pub struct Contact(AtomicU64);

impl Contact {
    /// Starts at the current time, because nothing is known about this node's previous role or process.
    pub(crate) fn new() -> Contact {
        Contact(AtomicU64::new(lease_clock_us()))
    }

    /// That of a replica.
    pub fn of(state: &ReplicaState) -> &Contact {
        &state.contact
    }

    /// Call this after a message has arrived, and before it has any effect.
    pub fn note(&self) {
        self.0.fetch_max(lease_clock_us(), Ordering::SeqCst);
    }

    /// The time since the last contact.
    pub fn silence(&self) -> Duration {
        // The clock is read first, so that a pause between the two reads cannot hide a contact.
        let now = lease_clock_us();
        Duration::from_micros(now.saturating_sub(self.0.load(Ordering::SeqCst)))
    }
}
