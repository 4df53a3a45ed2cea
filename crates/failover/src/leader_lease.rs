//! When the RW may serve without the etcd leader lease, and when a promoted node may serve with it (E3).
//!
//! The leader lease fences more than a promotion quorum does: also writes that wait for fewer ROs than the default,
//! and a forced promotion. A forced promotion needs only its candidate's promise. So the RW serves without the lease
//! only while *every* other member confirms it. No weaker rule is safe: the RW cannot tell an etcd outage with a dead
//! member from a partition behind which that member has etcd.
//!
//! Times are durations since any fixed instant on one node's clock.

use std::time::Duration;

/// When every other member had last confirmed the RW, given each one's latest confirmation. `None` if one never has,
/// or if the default commit mode does not wait for `replicas` of them.
pub fn confirmed_at(replicas: usize, confirmations: &[Option<Duration>]) -> Option<Duration> {
    let is_fenced_by_ros = (1..=confirmations.len()).contains(&replicas);
    confirmations.iter().copied().min().flatten().filter(|_| is_fenced_by_ros)
}

/// Whether no member can be serving a later epoch: it would have stopped confirming, and then waited for a `lease`.
pub fn is_confirmed(confirmed_at: Option<Duration>, now: Duration, lease: Duration) -> bool {
    confirmed_at.is_some_and(|at| now < at + lease)
}

/// How much longer an RW without the leader lease keeps its role; zero if it steps down. It responds to nothing while
/// it is unconfirmed, but a silent member gets the `ttl`, because no other node can take over during an etcd outage.
pub fn step_down_in(
    confirmed_at: Option<Duration>,
    now: Duration,
    lease: Duration,
    ttl: Duration,
) -> Duration {
    confirmed_at.map_or(Duration::ZERO, |at| (at + lease.max(ttl)).saturating_sub(now))
}

/// From when a promoted node waits for the previous epoch's leases. The previous RW may have renewed them until it
/// lost the key: a forced promotion leaves it ROs, and a preemption leaves no margin.
pub fn lease_wait_start<T: Ord>(promised: T, previous_holder_fenced: T) -> T {
    promised.max(previous_holder_fenced)
}
