//! The state shared by the follower thread and the application's threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use headwater_protocol::embedded::Selection;
use headwater_protocol::status::ReadLeaseState;
use headwater_replica::{ReplicaState, Upstream};
use headwater_stats::Counts;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{OpenError, ReplicaOptions, ReplicaStatus};

pub(crate) const LOCAL_READS: usize = 0;
pub(crate) const REMOTE_READS: usize = 1;

/// A replica lags once it cannot show that it was current this many leases ago.
const LAG_LEASES: u64 = 2;

pub(crate) struct Shared {
    pub(crate) options: ReplicaOptions,
    pub(crate) selection: Selection,
    /// The client's time limit for one operation.
    pub(crate) deadline: Duration,
    /// `None` without a copy of the shards. A new copy replaces the whole state, so no read sees two histories.
    pub(crate) state: ArcSwapOption<ReplicaState>,
    pub(crate) counts: Counts<2>,
    /// The number of copies that have started, and their bytes so far.
    pub(crate) copies: AtomicU64,
    pub(crate) copied_bytes: AtomicU64,
    /// The latest epoch of an RW that the client has seen.
    pub(crate) latest_epoch: AtomicU64,
    pub(crate) rw: Mutex<String>,
    /// Why the current link has no faster transport.
    pub(crate) transport_reason: Mutex<String>,
    /// Why the follower is not attached.
    pub(crate) failure: Mutex<Option<OpenError>>,
    /// With `offline_reads`: whether no node responded to the last status request.
    pub(crate) is_offline: watch::Sender<bool>,
    pub(crate) is_stopped: AtomicBool,
}

impl Shared {
    pub(crate) fn new(options: ReplicaOptions, deadline: Duration) -> Result<Shared, OpenError> {
        let selection = options.selection()?;
        let (state, counts, copies, copied_bytes, latest_epoch, rw, failure, is_stopped) = Default::default();
        Ok(Shared {
            options,
            selection,
            deadline,
            state,
            counts,
            copies,
            copied_bytes,
            latest_epoch,
            rw,
            transport_reason: Mutex::default(),
            failure,
            is_offline: watch::Sender::default(),
            is_stopped,
        })
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    pub(crate) fn status(&self) -> ReplicaStatus {
        let failure = self.failure.lock().as_ref().map(OpenError::to_string);
        let mut status = ReplicaStatus {
            problem: Some(failure.unwrap_or_else(|| "waiting for the RW".into())),
            rw: self.rw.lock().clone(),
            read_lease: if self.options.read_lease { ReadLeaseState::Waiting } else { ReadLeaseState::Off },
            local_reads: self.counts.get(LOCAL_READS),
            remote_reads: self.counts.get(REMOTE_READS),
            ..ReplicaStatus::default()
        };
        let Some(state) = self.state.load_full() else { return status };
        (status.applied, status.memory_bytes) = (state.positions.applied.get(), state.log.memory_bytes());
        if let Some(upstream) = &*state.current() {
            status.problem = check_current(&state, upstream).err().map(str::to_owned);
            status.transport = upstream.link.transport().to_string();
            status.why.clone_from(&self.transport_reason.lock());
            if self.options.read_lease {
                status.read_lease = upstream.read_lease_status().0;
            }
        }
        status
    }
}

/// Checks that the replica follows a live RW closely, and returns a bound on its staleness (M3).
#[inline]
pub(crate) fn check_current(state: &ReplicaState, upstream: &Upstream) -> Result<Duration, &'static str> {
    match state.age_us() {
        _ if upstream.lease_left_us() == 0 => Err("the RW has not renewed the replica's lease"),
        Some(age) if age <= LAG_LEASES * upstream.lease_us => Ok(Duration::from_micros(age)),
        _ => Err("the replica is catching up"),
    }
}
