//! What an RW may do, and on which conditions (E3, F25, W4).
//!
//! [`Act::conditions`] is the whole policy. The RW and the models supply only the truth of each [`Condition`].

/// A fact about a running RW.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// Its epoch is not ending. Afterwards, another node may already be the RW.
    Running,
    /// It has not begun to step down or to stop.
    AcceptsWrites,
    /// The log with which it started has committed. Until then, a failover could still lose a part of it.
    LogConfirmed,
    /// *k* ROs have confirmed it within one lease. This always holds with `local`.
    QuorumLease,
    /// *k* ROs have confirmed it since the request arrived, which depends on no clock. This always holds with `local`.
    Confirmed,
    /// It has the etcd leader lease, or every member confirms it. This always holds without etcd.
    LeaderLease,
}

/// What keeps a superseded RW from acknowledging a write, apart from etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FencedBy {
    /// The write's commit: every promotion quorum includes one of the ROs that have it (E4).
    Commit,
    /// The quorum lease, because the write waits for too few ROs (F25).
    Lease,
}

impl FencedBy {
    /// For a write that waits for `awaited` ROs, where the default mode waits for `default`.
    ///
    /// Without elections, an operator answers for the writes in weaker modes. They can then continue while all ROs are down.
    pub const fn of(awaited: u8, default: u8, permits_elections: bool) -> FencedBy {
        if permits_elections && awaited < default { FencedBy::Lease } else { FencedBy::Commit }
    }
}

/// Something that a superseded RW must not do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Act {
    /// Serve committed state of any age: a weak read or a watch.
    ReadCommitted,
    /// Serve state of a limited age: a bounded read. Only a clock can measure that.
    ReadRecent,
    /// Serve the newest state: a strong read.
    ReadLatest,
    /// Append a client's write.
    Append(FencedBy),
    /// Report that a write has committed.
    Acknowledge(FencedBy),
    /// Report a result that depends on the newest state, such as a mismatch or an earlier attempt's receipt.
    ReportState,
    /// Reject a write for a reason that does not depend on the state.
    Reject,
    /// Renew a replica's epoch lease, under which it serves strong reads.
    Renew,
}

impl Act {
    /// What must hold, in the order of the checks. [`Condition::Confirmed`] is last, because only it is worth a wait.
    #[inline]
    pub const fn conditions(self) -> &'static [Condition] {
        use Condition::{AcceptsWrites, Confirmed, LeaderLease, LogConfirmed, QuorumLease, Running};
        match self {
            Act::ReadCommitted => &[LogConfirmed],
            Act::ReadRecent => &[LogConfirmed, Running, QuorumLease, LeaderLease],
            Act::ReadLatest | Act::Renew => &[LogConfirmed, Running, QuorumLease, LeaderLease, Confirmed],
            // An appended write commits and becomes readable, even if its acknowledgement is withheld.
            Act::Append(FencedBy::Commit) => &[LeaderLease, AcceptsWrites],
            Act::Append(FencedBy::Lease) => &[LeaderLease, AcceptsWrites, QuorumLease],
            // No write commits before the recovered log, and the writes in flight complete while the epoch ends.
            Act::Acknowledge(FencedBy::Commit) | Act::Reject => &[LeaderLease],
            Act::Acknowledge(FencedBy::Lease) => &[QuorumLease, LeaderLease],
            Act::ReportState => &[QuorumLease, LeaderLease, Confirmed],
        }
    }

    /// Fails with the first of its conditions that does not hold.
    #[inline(always)]
    pub fn check(self, mut holds: impl FnMut(Condition) -> bool) -> Result<(), Condition> {
        let mut unchecked = self.conditions();
        while let [condition, rest @ ..] = unchecked {
            if !holds(*condition) {
                return Err(*condition);
            }
            unchecked = rest;
        }
        Ok(())
    }
}
