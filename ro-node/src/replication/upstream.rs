//! State tied to one link to the RW: cached modification timestamps, waiting reads, leases and the apply pipeline.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use headwater_node::lease_clock_us;
use headwater_protocol::Lsn;
use headwater_protocol::status::ReadLeaseState;
use headwater_rdma::{Link, LinkError, Read, Transport};
use headwater_timestamp::{Lamport, Layout, Nanos, Stamp};
use tokio::sync::Notify;

use crate::lease::ReadLease;
use crate::lease::table::ReceivedTable;
use crate::read::queue::{FETCH_WORDS_MAX, ReadQueue};
use crate::replication::pipeline::ApplyPipeline;

/// RDMA READs that a queue pair has in flight at most. More would take another round trip.
const VERBS_READS_MAX: usize = 16;

/// One link's timestamps and lease.
///
/// - Everything cached here was fetched over this link, so under this epoch (R6): with the link, the caches go.
/// - A stamp is returned only while the lease holds *after* its word was sampled: no RW that follows has acknowledged
///   anything before the lease's end, so at that moment this RW's table was the truth (E3).
pub(crate) struct Upstream {
    pub(crate) link: Arc<dyn Link>,
    pub(crate) layout: Layout,
    /// Where its log comes in.
    pub(crate) pipeline: ApplyPipeline,
    pub(crate) queue: ReadQueue,
    /// Set if the RO requests a read lease on this link.
    pub(crate) read_lease: Option<ReadLease>,
    /// Whether the last fetch returned a global timestamp that was not applied.
    pub(crate) is_behind: AtomicBool,
    lamports: Box<[Lamport<Read>]>,
    lease_us: u64,
    lease_until_us: AtomicU64,
    renewed: Notify,
}

impl Upstream {
    pub(crate) fn new(
        link: Arc<dyn Link>,
        layout: Layout,
        lease_us: u64,
        pipeline: ApplyPipeline,
        read_lease: Option<ReadLease>,
    ) -> Upstream {
        Upstream {
            link,
            pipeline,
            queue: ReadQueue::new(&layout),
            read_lease,
            is_behind: AtomicBool::new(false),
            lamports: (0..layout.words()).map(|_| Lamport::new()).collect(),
            layout,
            lease_us,
            lease_until_us: AtomicU64::new(0),
            renewed: Notify::new(),
        }
    }

    /// The RW gave back the clock `echo_us` of this RO; 0 is none.
    pub(crate) fn renew(&self, echo_us: u64) {
        if echo_us == 0 {
            return;
        }
        let until = echo_us + self.lease_us;
        if self.lease_until_us.fetch_max(until, Ordering::AcqRel) < until {
            self.renewed.notify_waiters();
        }
    }

    /// µs for which the RO may still read strongly.
    pub(crate) fn lease_left_us(&self) -> u64 {
        self.lease_until_us.load(Ordering::Acquire).saturating_sub(lease_clock_us())
    }

    /// Returns at the next renewal; at once if the lease holds.
    pub(crate) async fn renewed(&self) {
        let renewal = self.renewed.notified();
        tokio::pin!(renewal);
        // Listening before looking, so that no renewal falls between.
        renewal.as_mut().enable();
        if self.lease_left_us() == 0 {
            renewal.await;
        }
    }

    /// The newest LSN that reads have learnt to be visible on the RW.
    pub(crate) fn known(&self) -> Lsn {
        self.lamports[self.layout.global()].cached().map(|stamp| stamp.lsn).unwrap_or_default()
    }

    /// The read lease's table, if the read lease and the epoch lease are both valid now (L9, L11).
    pub(crate) fn leased_table(&self) -> Option<&ReceivedTable> {
        let read_lease = self.read_lease.as_ref()?;
        let now = lease_clock_us();
        read_lease.table(now).filter(|_| now < self.lease_until_us.load(Ordering::Acquire))
    }

    /// The read lease's state and remaining ms, given that the setting is on.
    pub(crate) fn read_lease_status(&self) -> (ReadLeaseState, u64) {
        let Some(read_lease) = &self.read_lease else { return (ReadLeaseState::Unneeded, 0) };
        let now = lease_clock_us();
        match read_lease.remaining_us(now) {
            us if us > 0 && self.lease_left_us() > 0 => (ReadLeaseState::Held, us.div_ceil(1000)),
            _ => (read_lease.why_not_held(now), 0),
        }
    }

    /// How many words a fetch may carry before reads know that they need more than the global one. Over tcp a
    /// word adds 24 bytes to the exchange. Over verbs it is a READ of its own, worthwhile only for a lagging RO.
    pub(crate) fn speculative_words_max(&self) -> usize {
        match self.link.transport() {
            Transport::Verbs if self.is_behind.load(Ordering::Relaxed) => VERBS_READS_MAX,
            Transport::Verbs => 1,
            Transport::Tcp | Transport::Shm => FETCH_WORDS_MAX,
        }
    }

    /// Caches a fetched word.
    pub(crate) fn publish(&self, word: usize, stamp: Stamp) {
        self.lamports[word].publish(stamp);
    }

    /// The timestamp in `word` from a fetch sent at or after `arrival` (R1), and whether it was cached. Over
    /// shared memory a fetch is a load, which this call performs by `load`.
    pub(crate) fn timestamp(
        &self,
        word: usize,
        arrival: Nanos,
        now: impl Fn() -> Nanos,
        load: impl FnOnce() -> Result<u64, LinkError>,
    ) -> Option<(Lsn, bool)> {
        let (stamp, is_cached) = if self.link.transport() == Transport::Shm {
            self.lamports[word].load(arrival, now, load).ok()?
        } else {
            (self.lamports[word].cached_since(arrival)?, true)
        };
        // After the sample, never before.
        (self.lease_left_us() > 0).then_some((stamp.lsn, is_cached))
    }
}
