//! The quorum lease: proves, without etcd, that this RW has not been superseded (E3).
//!
//! If the default commit mode requires *k* ROs, at least *k* must have confirmed this RW within one lease.
//! An RO confirms by echoing the RW's clock in its progress reports:
//!
//! ```text
//! RW    clock c -->           reads state, checks lease, responds       valid until c + lease
//! RO                echoes c                                promises
//! next RW                                                   1.25 leases --> serves
//! ```
//!
//! A promotion quorum leaves fewer than *k* ROs following the previous RW. An RO echoes no later clock after
//! its promise, so the lease expires at most one lease after the last required promise, even if the previous
//! RW was paused. The next RW serves nothing before then. Clocks of different nodes are never compared.
//! In an election without etcd, the wait runs from the last new clock value that any voter has echoed.
//!
//! The RW checks the lease *after* reading the state, because it could be paused between the two steps.
//!
//! Only voters count. The others cannot be promoted and are not asked for a promise.
//!
//! Without the lease, the RW returns `ReplicaBehind` for every result that must reflect the latest state:
//! strong reads, mismatches and commit conflicts, rejected and no-op truncates, `NotEmpty`, and writes to
//! a deleted shard. A bounded read fails once the lease has been expired for longer than its bound.
//!
//! The lease trusts this host's clock, so those results also need a [confirmation](super::confirmation), unless
//! `read_lease` is on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use headwater_node::lease_clock_us;
use headwater_protocol::{CommitMode, Lsn};
use tracing::{info, warn};

use crate::replication::replicas::Replicas;
use crate::write::condition::{position_word, ros};

/// The lease under which the RW serves strong reads.
pub(crate) struct QuorumLease {
    default: CommitMode,
    replicas: Arc<Replicas>,
    lease: Duration,
    /// The end of the recovered log. An RO's echo counts only once it has reached this LSN. Otherwise a read could
    /// return recovered records that a promotion quorum lacks.
    recovered: Lsn,
    /// The highest result of [`QuorumLease::as_of_us`] so far.
    as_of_us: AtomicU64,
    /// The result of the last check, so that each change is logged once.
    is_lost: AtomicBool,
}

impl QuorumLease {
    pub(crate) fn new(
        default: CommitMode,
        replicas: Arc<Replicas>,
        lease: Duration,
        recovered: Lsn,
    ) -> QuorumLease {
        let (as_of_us, is_lost) = (AtomicU64::new(0), AtomicBool::new(false));
        QuorumLease { default, replicas, lease, recovered, as_of_us, is_lost }
    }

    /// The latest lease clock value that *k* ROs have confirmed; 0 if none. With `local`, it is the current time, so
    /// this lease fences nothing.
    pub(crate) fn as_of_us(&self) -> u64 {
        let now = lease_clock_us();
        let Some(word) = position_word(self.default) else { return now };
        let needed = usize::from(self.default.replicas());
        // An echo from the future is capped at the current time.
        let as_of = self.replicas.quorum_echo_us(needed, word, self.recovered).min(now);
        self.as_of_us.fetch_max(as_of, Ordering::AcqRel).max(as_of)
    }

    pub(crate) fn duration(&self) -> Duration {
        self.lease
    }

    /// For monitoring only: reads must use [`QuorumLease::holds`].
    pub(crate) fn is_expired(&self) -> bool {
        let now = lease_clock_us();
        Duration::from_micros(now.saturating_sub(self.as_of_us())) >= self.lease
    }

    /// Whether state that was read before this call is at most `age` stale.
    #[inline]
    pub(crate) fn holds(&self, age: Duration) -> bool {
        let needed = self.default.replicas();
        if needed == 0 {
            return true;
        }
        let bound = u64::try_from((self.lease + age).as_micros()).unwrap_or(u64::MAX);
        let now = lease_clock_us();
        let is_within = |as_of: u64| as_of > 0 && now < as_of.saturating_add(bound);
        if is_within(self.as_of_us.load(Ordering::Acquire)) {
            return true;
        }
        let is_lost = !is_within(self.as_of_us());
        // A bounded read can succeed after the lease has expired, so only strong reads log a change.
        if age.is_zero() && is_lost != self.is_lost.swap(is_lost, Ordering::Relaxed) {
            if is_lost {
                warn!(
                    %needed,
                    "quorum lease expired; rejecting strong reads"
                );
            } else {
                info!("quorum lease renewed");
            }
        }
        !is_lost
    }

    /// Why the lease does not hold, for errors.
    pub(crate) fn describe_expiry(&self) -> String {
        format!(
            "the quorum lease ({:?}) expired: this RW needs confirmation from {}, and may have been superseded; check \
             `headwater status`",
            self.lease,
            ros(self.default.replicas())
        )
    }
}

#[cfg(test)]
mod tests;
