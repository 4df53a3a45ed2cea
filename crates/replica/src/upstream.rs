//! State tied to one link to the RW: cached modification timestamps, waiting reads, leases and the apply pipeline.

use std::cell::RefCell;
use std::num::NonZero;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};

use crossbeam::utils::CachePadded;
use headwater_attach::{Attached, layout};
use headwater_protocol::Lsn;
use headwater_protocol::regions::region;
use headwater_protocol::status::ReadLeaseState;
use headwater_rdma::{Link, ReadPolling, Transport};
use headwater_timestamp::{LamportTimestamp, Layout, Nanos, Stamp, lease_clock_us};
use thread_local::ThreadLocal;
use tokio::sync::Notify;

use crate::apply::Applier;
use crate::lease::ReadLease;
use crate::lease::table::ReceivedTable;
use crate::pipeline::ApplyPipeline;
use crate::read::queue::{FETCH_WORDS_MAX, ReadQueue};

/// RDMA READs that a queue pair has in flight at most. More would take another round trip.
const VERBS_READS_MAX: usize = 16;
/// After this many consecutive fetches whose global timestamp sufficed, a tcp link stops prefetching other timestamps.
const CURRENT_FETCHES_MAX: u64 = 256;

/// One link's timestamps and lease.
///
/// - Everything cached here was fetched over this link, and so in its epoch. It is dropped with the link (R6).
/// - A stamp is returned only if the epoch lease is valid *after* its word was sampled. A later RW acknowledges
///   nothing before the lease expires, so the word then covered every acknowledged write (E3).
pub struct Upstream {
    /// The link.
    pub link: Arc<dyn Link>,
    pub(crate) layout: Layout,
    /// Applies the link's records.
    pub pipeline: ApplyPipeline,
    pub(crate) queue: ReadQueue,
    /// Set if the RO requests a read lease on this link.
    pub(crate) read_lease: Option<ReadLease>,
    /// The number of consecutive fetches whose global timestamp was applied, up to [`CURRENT_FETCHES_MAX`].
    current_fetches: AtomicU64,
    pub(crate) transport: Transport,
    /// The last fetched value of each word of the timestamp table. Empty over shared memory.
    lamports: Box<[LamportTimestamp]>,
    /// For each of those, the number of its fetch. It is stored after the value, and fetches complete in order.
    fetch_numbers: Box<[AtomicU64]>,
    /// If the link has direct reads: whether they are fast enough for each thread.
    direct: Option<ThreadLocal<CachePadded<RefCell<ReadPolling>>>>,
    reported_slow: Once,
    /// Over shared memory: the global timestamp that each thread has loaded last.
    loaded: ThreadLocal<CachePadded<LamportTimestamp>>,
    /// The duration of the epoch lease.
    pub lease_us: u64,
    lease_until_us: AtomicU64,
    renewed: Notify,
}

impl Upstream {
    /// Starts to use a new link. Over shared memory, `read_lease` is unnecessary and has no effect.
    pub fn open(attached: &Attached, mut applier: Applier, read_lease: bool) -> Arc<Upstream> {
        let Attached { link, log_region, welcome, .. } = attached;
        let read_lease = (read_lease && link.transport() != Transport::Shm)
            .then(|| ReadLease::new(log_region.clone(), applier.track_received(layout(welcome))));
        let pipeline = ApplyPipeline::new(log_region.clone(), welcome.history.epoch(), applier);
        let lease_us = u64::try_from(welcome.lease().as_micros()).unwrap_or(u64::MAX);
        Arc::new(Upstream::new(link.clone(), layout(welcome), lease_us, pipeline, read_lease))
    }

    pub(crate) fn new(
        link: Arc<dyn Link>,
        layout: Layout,
        lease_us: u64,
        pipeline: ApplyPipeline,
        read_lease: Option<ReadLease>,
    ) -> Upstream {
        let transport = link.transport();
        let cached_words = if transport == Transport::Shm { 0 } else { layout.words() };
        Upstream {
            transport,
            reported_slow: Once::new(),
            loaded: ThreadLocal::new(),
            direct: (link.direct_readers() > 0).then(ThreadLocal::new),
            fetch_numbers: (0..cached_words).map(|_| AtomicU64::new(0)).collect(),
            link,
            pipeline,
            queue: ReadQueue::new(&layout),
            read_lease,
            current_fetches: AtomicU64::new(1),
            lamports: (0..cached_words).map(|_| LamportTimestamp::new()).collect(),
            layout,
            lease_us,
            lease_until_us: AtomicU64::new(0),
            renewed: Notify::new(),
        }
    }

    /// Extends the epoch lease from `echo_us`, this RO's clock as the RW echoed it; 0 means no echo yet.
    pub(crate) fn renew(&self, echo_us: u64) {
        if echo_us == 0 {
            return;
        }
        let until = echo_us + self.lease_us;
        if self.lease_until_us.fetch_max(until, Ordering::AcqRel) < until {
            self.renewed.notify_waiters();
        }
    }

    /// The remaining time of the epoch lease.
    #[inline]
    pub fn lease_left_us(&self) -> u64 {
        self.lease_until_us.load(Ordering::Acquire).saturating_sub(lease_clock_us())
    }

    /// Returns at the next renewal; at once if the lease holds.
    pub(crate) async fn renewed(&self) {
        let renewal = self.renewed.notified();
        tokio::pin!(renewal);
        // Register before checking the lease, so that a concurrent renewal is not missed.
        renewal.as_mut().enable();
        if self.lease_left_us() == 0 {
            renewal.await;
        }
    }

    /// The newest LSN that reads have learnt to be visible on the RW.
    pub fn known(&self) -> Lsn {
        let globals =
            self.loaded.iter().map(|loaded| &**loaded).chain(self.lamports.get(self.layout.global()));
        globals.filter_map(LamportTimestamp::cached).map(|stamp| stamp.lsn).max().unwrap_or_default()
    }

    /// The read lease's table, if the read lease and the epoch lease are both valid now (L9, L11).
    #[inline]
    pub(crate) fn leased_table(&self) -> Option<&ReceivedTable> {
        let read_lease = self.read_lease.as_ref()?;
        let now = lease_clock_us();
        read_lease.table(now).filter(|_| now < self.lease_until_us.load(Ordering::Acquire))
    }

    /// The read lease's state and remaining ms, given that the setting is on.
    pub fn read_lease_status(&self) -> (ReadLeaseState, u64) {
        let Some(read_lease) = &self.read_lease else { return (ReadLeaseState::Unneeded, 0) };
        let now = lease_clock_us();
        match read_lease.remaining_us(now) {
            us if us > 0 && self.lease_left_us() > 0 => (ReadLeaseState::Held, us.div_ceil(1000)),
            _ => (read_lease.why_not_held(now), 0),
        }
    }

    /// How many words a fetch may carry before reads know that they need more than the global one. Mostly a lagging
    /// replica needs them. Over tcp a word adds 24 bytes to the exchange, and over verbs it is a READ of its own.
    pub(crate) fn speculative_words_max(&self) -> usize {
        match (self.transport, self.current_fetches.load(Ordering::Relaxed)) {
            (Transport::Verbs, 0) => VERBS_READS_MAX,
            (_, 0) | (Transport::Tcp, ..CURRENT_FETCHES_MAX) => FETCH_WORDS_MAX,
            _ => 1,
        }
    }

    /// Whether the last fetch's global timestamp was ahead of the applied LSN.
    pub(crate) fn is_behind(&self) -> bool {
        self.current_fetches.load(Ordering::Relaxed) == 0
    }

    /// Records whether a fetch's global timestamp was applied. Only the fetcher calls this.
    pub(crate) fn note_fetch(&self, is_current: bool) {
        let before = self.current_fetches.load(Ordering::Relaxed);
        if !is_current || before < CURRENT_FETCHES_MAX {
            self.current_fetches.store(if is_current { before + 1 } else { 0 }, Ordering::Relaxed);
        }
    }

    /// Caches a fetched word.
    pub(crate) fn publish(&self, word: usize, stamp: Stamp, fetch: u64) {
        self.lamports[word].publish(stamp);
        self.fetch_numbers[word].store(fetch, Ordering::Release);
    }

    /// The timestamp in `word` from the network fetch with this number, or from a later one (R1).
    #[inline]
    pub(crate) fn fetched_by(&self, word: usize, fetch: NonZero<u64>) -> Option<Lsn> {
        if self.fetch_numbers[word].load(Ordering::Acquire) < fetch.get() {
            return None;
        }
        self.validate(self.lamports[word].cached()?.lsn)
    }

    #[inline]
    pub(crate) fn reads_directly(&self) -> bool {
        self.direct.is_some()
    }

    /// A valid timestamp from a READ of this thread's own, unless the link is too slow to poll for it.
    pub(crate) fn read_directly(&self, word: usize) -> Option<Lsn> {
        let mut polling = self.direct.as_ref()?.get_or_default().borrow_mut();
        // The RW refuses a READ after the epoch lease, which would cost this queue pair (E8).
        if self.lease_left_us() == 0 || !polling.sent() {
            return None;
        }
        let Some(value) = self.link.read_directly(region::TIMESTAMPS, word) else {
            polling.timed_out();
            if polling.has_given_up() {
                self.reported_slow
                    .call_once(|| tracing::info!("RDMA READs are slow; strong reads share fetches"));
            }
            return None;
        };
        polling.succeeded();
        self.validate(Lsn::new(value))
    }

    /// The timestamp in `word` from a network fetch that was sent after `arrival` (R1).
    #[inline]
    pub(crate) fn fetched_since(&self, word: usize, arrival: Nanos) -> Option<Lsn> {
        self.validate(self.lamports[word].sent_after(arrival)?.lsn)
    }

    /// Over shared memory: the calling thread's cache of the global timestamp.
    pub(crate) fn loaded_global(&self) -> &LamportTimestamp {
        self.loaded.get_or_default()
    }

    /// Fetches a word over shared memory. A failure closes the link.
    #[inline]
    pub(crate) fn load(&self, word: usize) -> Result<u64, ()> {
        self.link.load(region::TIMESTAMPS, word).ok_or_else(|| self.link.close())
    }

    /// Returns a timestamp that has been sampled, if the epoch lease is still valid (R6).
    #[inline]
    pub(crate) fn validate(&self, sampled: Lsn) -> Option<Lsn> {
        (self.lease_left_us() > 0).then_some(sampled)
    }
}
