//! The faults that the checker must find.

use clap::ValueEnum;

/// A broken rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// L1: a record becomes visible on the RW at once; only its publication and acknowledgement wait for holders.
    OnlyResponseGated,
    /// L2: the gate skips holders outside the commit quorum.
    OnlyQuorumGated,
    /// L2, L6: the RW drops a holder entry with its link.
    EntryEndsWithLink,
    /// L3: an RO gates commits only from its first grant.
    NoJoinPhase,
    /// L4: the RW echoes a request at any lag.
    EchoAsGrant,
    /// L4: the RW grants without the commit lock.
    GrantOutsideLock,
    /// L4: the RW grants before its recovered log is committed.
    GrantBeforeRecovery,
    /// L4: a holder entry lasts D instead of 1.25 D.
    NoDriftMargin,
    /// L5: the RW renews the lease of a holder that has stopped receiving.
    NoSuspension,
    /// L6: a holder entry expires only while its link works.
    ExpiryNeedsLink,
    /// L6: the release of an earlier grant ends the entry of a later one.
    AnyReleaseEndsEntry,
    /// L7: a release does not void grants in transit.
    GrantSurvivesRelease,
    /// L8: the table of a new link omits inherited pending records.
    InheritedNotStamped,
    /// L8: the RO reports a record before it stamps it.
    ReportedBeforeStamped,
    /// L9: the reader loads the slot before it checks the lease.
    SlotBeforeLease,
    /// L9: a lease runs from the arrival of its grant.
    LeaseFromArrival,
    /// L10: a pending read does not fetch.
    PendingWithoutFetch,
    /// L11: the reader does not check the epoch lease.
    NoEpochLease,
    /// L11: the RO keeps its grant on a new link.
    GrantSurvivesLink,
    /// L12: the RW does not retry commits when `RECEIVED` advances.
    NoWakeUp,
}
