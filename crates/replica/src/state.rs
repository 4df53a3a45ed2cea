//! The state shared by a replica's follower thread and its reads.

use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwapOption, Guard};
use headwater_shard_log::ShardLog;
use headwater_timestamp::{Nanos, lease_clock_us};
use tokio::sync::watch;

use crate::awake::{Awake, Moment};
use crate::contact::Contact;
use crate::{Positions, ReadStats, Upstream};

/// A replica's shards, its positions and its link.
pub struct ReplicaState {
    /// The shards.
    pub log: Arc<ShardLog>,
    /// The replication positions.
    pub positions: Positions,
    /// Counts and latencies of reads.
    pub stats: ReadStats,
    /// The link, for tasks that wait for a change. Only [`ReplicaState::set_upstream`] changes it.
    pub upstream: watch::Sender<Option<Arc<Upstream>>>,
    /// The same link, for reads: loading it takes no lock and no reference count.
    current: ArcSwapOption<Upstream>,
    started: Instant,
    awake: Awake,
    /// The number of the last shared fetch, on any link.
    last_fetch: AtomicU64,
    pub(crate) contact: Contact,
}

impl ReplicaState {
    /// A replica without a link.
    pub fn new(log: Arc<ShardLog>, positions: Positions) -> ReplicaState {
        ReplicaState {
            log,
            positions,
            stats: Default::default(),
            upstream: Default::default(),
            current: Default::default(),
            started: Instant::now(),
            awake: Awake::since(Moment::now()),
            last_fetch: Default::default(),
            contact: Contact::new(),
        }
    }

    /// The link, if the replica is attached. Do not hold the guard while waiting.
    #[inline]
    pub fn current(&self) -> Guard<Option<Arc<Upstream>>> {
        self.current.load()
    }

    /// Replaces the link, and interrupts the reads that wait on the previous one.
    pub fn set_upstream(&self, upstream: Option<Arc<Upstream>>) {
        self.current.store(upstream.clone());
        if let Some(previous) = self.upstream.send_replace(upstream) {
            previous.queue.close();
        }
    }

    /// `at` on the clock that orders reads and fetches (R1).
    #[inline]
    pub fn nanos(&self, at: Instant) -> Nanos {
        Nanos(u64::try_from(at.saturating_duration_since(self.started).as_nanos()).unwrap_or(u64::MAX))
    }

    /// A `bounded` read is served as a strong one that arrived `age` earlier. Returns that time, for [`ReplicaState::strong`].
    pub fn backdate(&self, arrival: Instant, age: Duration) -> Nanos {
        self.nanos(self.awake.backdate(arrival, age, Moment::now))
    }

    /// Every fetch with this number or a higher one is sent after this call (R1).
    #[inline]
    pub fn next_fetch(&self) -> NonZero<u64> {
        NonZero::<u64>::MIN.saturating_add(self.last_fetch.load(Ordering::SeqCst))
    }

    /// Numbers a fetch, before it is sent.
    pub(crate) fn number_fetch(&self) -> u64 {
        self.last_fetch.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Waits for a link to the RW.
    pub(crate) async fn attached(&self) -> Arc<Upstream> {
        let mut upstreams = self.upstream.subscribe();
        let upstream = upstreams.wait_for(Option::is_some).await.ok().and_then(|upstream| upstream.clone());
        upstream.expect("`self` owns the sender")
    }

    /// Returns when the RO is no longer attached by `upstream`.
    pub(crate) async fn replaced(&self, upstream: &Arc<Upstream>) {
        let other = |now: &Option<Arc<Upstream>>| now.as_ref().is_none_or(|now| !Arc::ptr_eq(now, upstream));
        // It fails only without a sender, which is `self`.
        let _ = self.upstream.subscribe().wait_for(other).await;
    }

    /// How old the state may be: µs since it was certainly the RW's; none if it never was.
    pub fn age_us(&self) -> Option<u64> {
        match self.positions.fresh_as_of_us.load(Ordering::Acquire) {
            0 => None,
            as_of => Some(lease_clock_us().saturating_sub(as_of)),
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;

    use super::*;

    #[test]
    fn a_bounded_read_is_backdated_by_no_more_than_its_age() {
        let state = ReplicaState::new(Arc::default(), Positions::new(Lsn::ZERO, Lsn::ZERO, Lsn::ZERO));
        let arrival = Instant::now() + Duration::from_hours(2);
        let before = |minutes| state.nanos(arrival - Duration::from_mins(minutes));
        assert!((before(60)..before(30)).contains(&state.backdate(arrival, Duration::from_hours(1))));
        assert_eq!(state.backdate(arrival, Duration::ZERO), before(0));
    }
}
