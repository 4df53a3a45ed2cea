//! The RO's read lease on one link. `docs/internals/rules.md` lists the rules.
//!
//! The apply pipeline fills the [`table`], the follower thread runs the [`requester`], and reads use both.
//!
//! The response to a read under the lease names the timestamp level that sufficed, so every client can decode
//! it. Only the node's counters say `lease` (L13).

pub(crate) mod requester;
pub(crate) mod table;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_protocol::regions::log;
use headwater_protocol::status::ReadLeaseState;
use headwater_rdma::Region;

use requester::Offer;
use table::ReceivedTable;

/// Invariant: before `until_us`, the table covers every record that this link's RW has committed.
pub(crate) struct ReadLease {
    log_region: Arc<Region>,
    table: Arc<ReceivedTable>,
    until_us: AtomicU64,
}

impl ReadLease {
    pub(crate) fn new(log_region: Arc<Region>, table: Arc<ReceivedTable>) -> ReadLease {
        ReadLease { log_region, table, until_us: AtomicU64::new(0) }
    }

    /// The table, if the lease is valid. This forces reads to check the lease before they load a timestamp (L9). In the
    /// other order, a new grant could validate a stale timestamp that was loaded before it.
    pub(crate) fn table(&self, now_us: u64) -> Option<&ReceivedTable> {
        (self.remaining_us(now_us) > 0).then_some(&self.table)
    }

    pub(crate) fn remaining_us(&self, now_us: u64) -> u64 {
        self.until_us.load(Ordering::SeqCst).saturating_sub(now_us)
    }

    /// Only the follower thread calls this. `SeqCst` makes a release visible here before the RW receives it (L7).
    pub(crate) fn set_expiry(&self, until_us: u64) {
        if self.until_us.load(Ordering::Relaxed) != until_us {
            self.until_us.store(until_us, Ordering::SeqCst);
        }
    }

    /// The RW's lease words.
    pub(crate) fn offer(&self) -> Offer {
        Offer {
            duration_us: self.word(log::READ_LEASE_US),
            grant: self.word(log::GRANT),
            suspended_until: self.word(log::SUSPENDED_UNTIL),
        }
    }

    /// Why the RO holds no lease, given that it holds none.
    pub(crate) fn why_not_held(&self, now_us: u64) -> ReadLeaseState {
        if crate::control::lacks_read_leases(|at| self.word(at)) {
            ReadLeaseState::Unsupported
        } else if now_us < self.word(log::SUSPENDED_UNTIL) {
            ReadLeaseState::Suspended
        } else {
            ReadLeaseState::Waiting
        }
    }

    fn word(&self, word: usize) -> u64 {
        self.log_region.words()[word].load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;
    use headwater_timestamp::Layout;

    use super::*;

    #[test]
    fn the_state_follows_the_words_of_the_rw() {
        let region = Region::create("test", log::RING).unwrap();
        let table = ReceivedTable::new(Layout { shard_slots: 1, page_slots: 1, page_entries: 1 }, Lsn::ZERO);
        let lease = ReadLease::new(region.clone(), Arc::new(table));
        for (word, value, state) in [
            (log::EPOCH, 0, ReadLeaseState::Waiting),
            (log::EPOCH, 1, ReadLeaseState::Unsupported),
            (log::AWAITED, log::READ_LEASES, ReadLeaseState::Waiting),
            (log::SUSPENDED_UNTIL, 1000, ReadLeaseState::Waiting),
            (log::SUSPENDED_UNTIL, 1001, ReadLeaseState::Suspended),
        ] {
            region.words()[word].store(value, Ordering::Release);
            assert_eq!(lease.why_not_held(1000), state);
        }
    }
}
