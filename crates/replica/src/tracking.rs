//! Modification timestamps for the prefixes of views (V4).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use headwater_protocol::Lsn;
use headwater_rdma::Transport;
use headwater_shard_log::{Change, Step, StepKind};
use headwater_wal::Record;
use parking_lot::RwLock;

use crate::{ReplicaState, Upstream};

/// The most prefixes of one link, because each record is compared with all. Views of others do without V4.
const PREFIXES_MAX: usize = 64;

/// A prefix's modification timestamp on one link.
pub(crate) struct TrackedPrefix {
    prefix: String,
    /// Invariant: no record under the prefix ends between this and the published received LSN.
    touched: AtomicU64,
}

/// The prefixes that one link tracks.
#[derive(Default)]
pub(crate) struct Tracking {
    prefixes: Vec<Arc<TrackedPrefix>>,
    pub(crate) epoch_start: Lsn,
}

impl Tracking {
    pub(crate) fn add(&mut self, prefix: &str, received: Lsn) -> Option<Arc<TrackedPrefix>> {
        self.prefixes.retain(|tracked| Arc::strong_count(tracked) > 1);
        let known = self.prefixes.iter().find(|tracked| tracked.prefix == prefix);
        if known.is_some() || self.prefixes.len() == PREFIXES_MAX {
            return known.cloned();
        }
        // V5: a view that has not reached this link's epoch may have writes that its RW lacks.
        let touched = received.max(self.epoch_start.advance(1)).get().into();
        self.prefixes.push(Arc::new(TrackedPrefix { prefix: prefix.into(), touched }));
        self.prefixes.last().cloned()
    }

    /// Stamps a received record, committed or not.
    #[inline]
    pub(crate) fn stamp(&self, record: &Record, lsn: Lsn) {
        for tracked in self.prefixes.iter().filter(|tracked| touches(record, &tracked.prefix)) {
            tracked.touched.fetch_max(lsn.get(), Ordering::Release);
        }
    }
}

fn touches(record: &Record, prefix: &str) -> bool {
    // T7: any expiry can fail the prefix conditions with earlier LSNs, so reads must report a later one.
    let is_under = |step: &Step| step.shard.as_str().starts_with(prefix) || step.kind == StepKind::Expire;
    match record.plain() {
        Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. }) => {
            shard.as_str().starts_with(prefix)
        }
        Record::Commit(steps) => steps.iter().any(is_under),
        _ => true,
    }
}

/// Shows that a prefix is unchanged, on whichever link the replica has.
pub struct PrefixBarrier {
    prefix: String,
    link: RwLock<Option<Link>>,
}

struct Link {
    number: u64,
    upstream: Weak<Upstream>,
    tracked: Arc<TrackedPrefix>,
}

impl PrefixBarrier {
    /// A barrier that no link tracks yet.
    pub fn new(prefix: &str) -> PrefixBarrier {
        PrefixBarrier { prefix: prefix.into(), link: RwLock::default() }
    }

    /// Has the current link track the prefix. Returns a number that differs for each link.
    pub fn track(&self, state: &ReplicaState) -> Option<u64> {
        let (current, mut link) = (state.current(), self.link.write());
        let upstream = current.as_ref()?;
        if link.as_ref().is_none_or(|link| link.upstream.as_ptr() != Arc::as_ptr(upstream)) {
            let tracked = upstream.pipeline.try_track(&self.prefix, &state.positions)?;
            let number = link.as_ref().map_or(0, |link| link.number + 1);
            *link = Some(Link { number, upstream: Arc::downgrade(upstream), tracked });
        }
        link.as_ref().map(|link| link.number)
    }

    /// The received LSN of the link with this number, if that covers every acknowledged write, and the prefix is
    /// unchanged from `since` to there. It sends no message, other than an RDMA READ.
    pub fn unchanged(&self, state: &ReplicaState, number: u64, since: Lsn) -> Option<Lsn> {
        let link = self.link.read();
        let link = link.as_ref().filter(|link| link.number == number)?;
        let upstream = &*link.upstream.upgrade()?;
        let received = || Lsn::new(state.positions.received.load(Ordering::Acquire));
        // L9: a lease holder has received every committed record.
        let global = match upstream.transport {
            _ if upstream.leased_table().is_some() => Lsn::ZERO,
            Transport::Shm => upstream.validate(Lsn::new(upstream.load(upstream.layout.global()).ok()?))?,
            _ => upstream.read_directly(upstream.layout.global())?,
        };
        if received() < global {
            state.catch_up(upstream, global);
        }
        let received = received();
        // The next link advances the received LSN too, without stamping this prefix.
        let is_current = state.current().as_deref().is_some_and(|current| std::ptr::eq(current, upstream));
        (is_current && received >= global && link.tracked.touched.load(Ordering::Acquire) <= since.get())
            .then_some(received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v5_tracking_starts_within_the_links_epoch_and_is_bounded() {
        let mut tracking = Tracking { epoch_start: Lsn::new(10), ..Tracking::default() };
        let mut add = |number: usize| tracking.add(&number.to_string(), Lsn::new(number as u64));
        let mut all = Vec::from_iter((0..PREFIXES_MAX).flat_map(&mut add));
        assert_eq!([5, 20].map(|index| all[index].touched.load(Ordering::Relaxed)), [11, 20]);
        assert!(add(PREFIXES_MAX).is_none() && Arc::ptr_eq(&add(5).unwrap(), &all[5]));
        all.pop();
        assert!(add(PREFIXES_MAX).is_some());
    }
}
