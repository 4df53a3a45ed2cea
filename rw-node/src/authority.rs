//! Decides whether this RW may answer (E3).
//!
//! [`headwater_failover::authority`] has the table of what each act needs. This module evaluates its conditions, and words
//! the errors. The callers choose the moment:
//!
//! | Check | Moment | Otherwise |
//! | --- | --- | --- |
//! | [`Authority::may_read`] | After the lookup | A thread that pauses in between could read a stale state. |
//! | [`Authority::may_append`] | Before the append | The write would commit, and be readable. |
//! | [`Authority::may_acknowledge`] | After the commit | A lease could end while the write waits. |
//! | [`Authority::may_renew`] | After the clock was read | The renewed lease could outlast the RW's own. |
//!
//! A request that lacks only its confirmation first [waits for that](Authority::confirm) (E7).
//!
//! A thread that stalls after a check still sends what was true at some moment between the request and the response.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_failover::authority::{Act, Condition, FencedBy};
use headwater_node::{Reply, Stop};
use headwater_protocol::commit::{Effect, Outcome};
use headwater_protocol::{CommitMode, Consistency, Error, Lsn};

use crate::lease::confirmation::Confirmations;
use crate::lease::leader::Fence;
use crate::lease::quorum::QuorumLease;
use crate::lease::renewal::Renewal;
use crate::write::commit::Committer;
use crate::write::condition::ros;
use crate::write::writer::{Basis, Writer};

/// An epoch lease that the RW may grant to a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    /// The value of the replica's clock from which it runs.
    pub(crate) echo_us: u64,
    /// The value of the RW's clock until which the link serves the replica's fetches (E8).
    pub(crate) fetches_until_us: u64,
}

/// The conditions under which one epoch's RW answers.
pub(crate) struct Authority {
    committer: Arc<Committer>,
    writer: Arc<Writer>,
    quorum_lease: QuorumLease,
    confirmations: Arc<Confirmations>,
    /// `None` without etcd.
    leader_lease: Option<Arc<Fence>>,
    /// Whether voters may replace this RW without any fence but the quorum lease (F25).
    permits_elections: bool,
    /// Ends the epoch.
    stop: Stop,
}

impl Authority {
    pub(crate) fn new(
        committer: Arc<Committer>,
        writer: Arc<Writer>,
        quorum_lease: QuorumLease,
        confirmations: Confirmations,
        leader_lease: Option<Arc<Fence>>,
        permits_elections: bool,
        stop: Stop,
    ) -> Authority {
        let confirmations = Arc::new(confirmations);
        Authority { committer, writer, quorum_lease, confirmations, leader_lease, permits_elections, stop }
    }

    /// `age` is how stale the answer may be. `arrival` is that of the request, if `act` needs a confirmation.
    #[inline(always)]
    fn check(&self, act: Act, age: Duration, arrival: Option<Instant>) -> Result<(), Condition> {
        // Inlined, so that each act compiles to the sequence of its conditions.
        act.check(
            #[inline(always)]
            |condition| match condition {
                Condition::Running => !self.stop.is_stopped(),
                Condition::AcceptsWrites => self.writer.accepts_writes(),
                Condition::LogConfirmed => self.committer.is_confirmed(),
                Condition::QuorumLease => self.quorum_lease.holds(age),
                Condition::Confirmed => arrival.is_some_and(|arrival| self.confirmations.hold(arrival)),
                Condition::LeaderLease => self.leader_lease.as_ref().is_none_or(|lease| lease.holds()),
            },
        )
    }

    /// Whether state of any age may be served.
    #[inline]
    pub(crate) fn may_read_committed(&self) -> Result<(), Condition> {
        self.check(Act::ReadCommitted, Duration::ZERO, None)
    }

    /// Whether the state that was read since `arrival` may be served at `consistency`.
    #[inline]
    pub(crate) fn may_read(&self, consistency: Consistency, arrival: Instant) -> Result<(), Condition> {
        match consistency {
            Consistency::Strong => self.check(Act::ReadLatest, Duration::ZERO, Some(arrival)),
            Consistency::Bounded(age) => self.check(Act::ReadRecent, age, None),
            Consistency::AtLeast(_) | Consistency::Eventual => self.may_read_committed(),
        }
    }

    /// The error of a read for which the condition `unmet` does not hold.
    #[cold]
    pub(crate) fn refusal(&self, unmet: Condition) -> Error {
        match unmet {
            Condition::Running => Error::Stopping,
            _ => self.behind(unmet),
        }
    }

    /// Whether a strong read that arrived at `arrival` lacks nothing but its confirmation.
    #[inline]
    pub(crate) fn awaits_confirmation(&self, arrival: Instant) -> bool {
        // The first test only spares most reads the others.
        !self.confirmations.hold(arrival)
            && self.may_read(Consistency::Strong, arrival) == Err(Condition::Confirmed)
    }

    /// Waits for the confirmation of a request that arrived at `arrival`. It gives up at `deadline`, or after one lease, so
    /// that the client can try another node.
    pub(crate) async fn confirm(&self, arrival: Instant, deadline: Instant) {
        let lease_end = Instant::now() + self.quorum_lease.duration();
        self.confirmations.obtain(arrival, deadline.min(lease_end)).await;
    }

    pub(crate) fn confirmations(&self) -> &Arc<Confirmations> {
        &self.confirmations
    }

    /// Whether a write in `mode` may enter the log. The writer checks again under its lock that it accepts writes.
    #[inline]
    pub(crate) fn may_append(&self, mode: CommitMode) -> Result<(), Error> {
        self.check(Act::Append(self.fence_of(mode)), Duration::ZERO, None).map_err(|unmet| match unmet {
            Condition::QuorumLease => self.behind(unmet),
            _ => not_writable(),
        })
    }

    /// Whether the reply to a write in `mode` may be sent, now that its `basis` has committed. `began` precedes its decision;
    /// a logged write needs none.
    #[inline]
    pub(crate) fn may_acknowledge(
        &self,
        basis: Basis,
        mode: CommitMode,
        began: Option<Instant>,
    ) -> Result<(), Condition> {
        let act = match basis {
            Basis::Record => Act::Acknowledge(self.fence_of(mode)),
            // The ROs that have acknowledged the receipt have thereby confirmed this RW.
            Basis::Receipt if mode.replicas() >= self.committer.default_mode().replicas() => {
                Act::Acknowledge(FencedBy::Lease)
            }
            Basis::State | Basis::Receipt | Basis::Repetition => Act::ReportState,
            Basis::Request => Act::Reject,
        };
        self.check(act, Duration::ZERO, began)
    }

    /// Returns `reply` if it [may be sent](Authority::may_acknowledge), and otherwise the error that replaces it.
    #[inline]
    pub(crate) fn vouch_for(
        &self,
        reply: Reply,
        basis: Basis,
        mode: CommitMode,
        began: Option<Instant>,
    ) -> Reply {
        match self.may_acknowledge(basis, mode, began) {
            Ok(()) => reply,
            Err(unmet) => self.withhold(reply, basis, unmet).into(),
        }
    }

    /// The renewal of a replica's epoch lease, if this RW may grant one. The replica's `clock_us` and then
    /// `now_us` were read before this call, and the renewal is sent with the commit LSN `committed`.
    pub(crate) fn may_renew(
        &self,
        renewal: &mut Renewal,
        clock_us: u64,
        now_us: u64,
        committed: Lsn,
    ) -> Option<Grant> {
        // With `local`, even this instant counts as confirmed.
        let has_quorum = self.committer.default_mode().replicas() > 0;
        let confirmed_us = if has_quorum { self.quorum_lease.as_of_us().min(now_us) } else { now_us + 1 };
        renewal.observe(clock_us, now_us, confirmed_us);
        let leader_us = self.leader_lease.as_ref().map_or(now_us, |lease| lease.as_of_us(now_us));
        // The replica's lease must not outlast either of the RW's, so it starts with the earlier one.
        let start_us = confirmed_us.min(leader_us);
        let echo_us = renewal.echo_us(now_us, confirmed_us, start_us);
        let checked = Act::Renew.check(|condition| match condition {
            Condition::Running => !self.stop.is_stopped(),
            Condition::AcceptsWrites => self.writer.accepts_writes(),
            // A commit LSN that does not cover the recovered log proves no freshness.
            Condition::LogConfirmed => self.committer.covers_recovered_log(committed),
            Condition::QuorumLease => confirmed_us > 0,
            Condition::Confirmed => echo_us.is_some(),
            Condition::LeaderLease => leader_us > 0,
        });
        let echo_us = checked.ok().and(echo_us)?;
        let lease_us = u64::try_from(self.quorum_lease.duration().as_micros()).expect("a lease is short");
        // An eighth more than the lease lets the replica's last fetch arrive. A successor waits a quarter more (E3).
        let fetches_until_us = start_us + lease_us + lease_us / 8;
        Some(Grant { echo_us, fetches_until_us })
    }

    /// Whether this RW could start another epoch. With etcd, that takes the leader key itself.
    pub(crate) fn may_start_epoch(&self) -> bool {
        self.leader_lease.as_ref().is_none_or(|lease| lease.has_key())
    }

    /// Whether the epoch is ending.
    pub(crate) fn is_ending(&self) -> bool {
        self.stop.is_stopped()
    }

    /// Whether this epoch has started with a permit for elections.
    pub(crate) fn permits_elections(&self) -> bool {
        self.permits_elections
    }

    /// For monitoring only.
    pub(crate) fn is_quorum_lease_expired(&self) -> bool {
        self.quorum_lease.is_expired()
    }

    /// Rejects every later write. Those in flight still commit.
    pub(crate) fn refuse_writes(&self) {
        self.writer.refuse();
    }

    /// Also gives up on the writes in flight, whose outcome is then unknown.
    pub(crate) fn abandon_writes(&self) {
        self.refuse_writes();
        self.committer.abort_waits();
    }

    /// Ends the epoch without waiting for the writes in flight.
    pub(crate) fn step_down(&self) {
        self.abandon_writes();
        self.stop.stop();
    }

    #[inline]
    fn fence_of(&self, mode: CommitMode) -> FencedBy {
        FencedBy::of(mode.replicas(), self.committer.default_mode().replicas(), self.permits_elections)
    }

    fn explain(&self, unmet: Condition) -> String {
        match unmet {
            Condition::Running | Condition::AcceptsWrites => "this RW is stepping down".into(),
            Condition::LogConfirmed => {
                let needed = ros(self.committer.default_mode().replicas());
                format!("this RW has just started, and needs {needed} to confirm its log")
            }
            Condition::QuorumLease => self.quorum_lease.describe_expiry(),
            Condition::Confirmed => {
                let needed = ros(self.committer.default_mode().replicas());
                format!(
                    "this RW needs confirmation from {needed}, and may have been superseded; check `headwater status`"
                )
            }
            Condition::LeaderLease => "this node lost its etcd leader lease".into(),
        }
    }

    #[cold]
    fn behind(&self, unmet: Condition) -> Error {
        Error::ReplicaBehind { applied: self.committer.visible().get(), why: self.explain(unmet) }
    }

    /// The outcome is unknown wherever the request is in this log, because the next RW's log may or may not contain it.
    #[cold]
    fn withhold(&self, reply: Reply, basis: Basis, unmet: Condition) -> Error {
        let why = self.explain(unmet);
        if matches!(unmet, Condition::QuorumLease | Condition::Confirmed) {
            return match basis {
                Basis::Record => Error::Unknown(format!("the write is in this RW's log, but {why}")),
                Basis::Repetition => {
                    Error::Unknown(format!("an earlier attempt is in this RW's log, but {why}"))
                }
                Basis::State | Basis::Receipt | Basis::Request => self.behind(unmet),
            };
        }
        let unknown = |lsn: Lsn| Error::Unknown(format!("the write is in the log at LSN {lsn}, but {why}"));
        match reply {
            Reply::Committed { lsn, .. } | Reply::Truncated { lsn, .. } => unknown(lsn),
            Reply::Commit(Outcome::Committed { lsn, effects })
                if effects.iter().any(|effect| *effect != Effect::Removed(0)) =>
            {
                unknown(lsn)
            }
            Reply::Recorded { .. } => Error::Unknown(format!("the write's receipt is in the log, but {why}")),
            Reply::Error(
                error @ (Error::Unknown(_)
                | Error::IdExpired
                | Error::ReplicaBehind { .. }
                | Error::HistoryUnreadable { .. }),
            ) => error,
            _ => not_writable(),
        }
    }
}

fn not_writable() -> Error {
    Error::NotWritable { rw: String::new() }
}
