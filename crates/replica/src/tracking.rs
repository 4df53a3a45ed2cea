//! Modification timestamps for the prefixes of views (V4).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_protocol::Lsn;
use headwater_rdma::Transport;
use headwater_shard_log::{Change, Step, StepKind};
use headwater_wal::{AnyRecord, Record};

use crate::{ReplicaState, Upstream};

/// A prefix's modification timestamp on one link.
#[non_exhaustive]
pub struct TrackedPrefix {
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
    pub(crate) fn add(&mut self, prefix: &str, received: Lsn) -> Arc<TrackedPrefix> {
        // V5: a view that has not reached this link's epoch may have writes that its RW lacks.
        let touched = received.max(self.epoch_start.advance(1)).get().into();
        let tracked = Arc::new(TrackedPrefix { prefix: prefix.into(), touched });
        self.prefixes.retain(|tracked| Arc::strong_count(tracked) > 1);
        self.prefixes.push(tracked.clone());
        tracked
    }

    /// Stamps a received record, committed or not.
    #[inline]
    pub(crate) fn stamp(&self, record: &AnyRecord, lsn: Lsn) {
        for tracked in self.prefixes.iter().filter(|tracked| touches(record, &tracked.prefix)) {
            tracked.touched.fetch_max(lsn.get(), Ordering::Release);
        }
    }
}

fn touches(record: &AnyRecord, prefix: &str) -> bool {
    // T7: any expiry can fail the prefix conditions with earlier LSNs, so reads must report a later one.
    let is_under = |step: &Step| step.shard.as_str().starts_with(prefix) || step.kind == StepKind::Expire;
    match record.plain() {
        AnyRecord::V1(Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. })) => {
            shard.as_str().starts_with(prefix)
        }
        AnyRecord::Commit(steps) => steps.iter().any(is_under),
        _ => true,
    }
}

impl TrackedPrefix {
    /// The received LSN, if that covers every acknowledged write, and the prefix is unchanged from `since` to there.
    /// `upstream` must be the link that tracks it. It sends no message, other than an RDMA READ.
    pub fn unchanged(&self, state: &ReplicaState, upstream: &Upstream, since: Lsn) -> Option<Lsn> {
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
        (is_current && received >= global && self.touched.load(Ordering::Acquire) <= since.get())
            .then_some(received)
    }
}
