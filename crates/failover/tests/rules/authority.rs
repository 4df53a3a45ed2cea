//! What an RW may do (E3, F25, W4).

use headwater_failover::authority::Condition::{
    AcceptsWrites, LeaderLease, LogConfirmed, QuorumLease, Running,
};
use headwater_failover::authority::FencedBy::{self, Commit, Lease};
use headwater_failover::authority::{Act, Condition};

/// What an RW can still do if all conditions hold but one.
fn allowed_without(unmet: Condition) -> Vec<Act> {
    let mut acts = vec![Act::ReadCommitted, Act::ReadLatest, Act::Renew, Act::ReportState, Act::Reject];
    acts.extend([Act::Append(Commit), Act::Append(Lease), Act::Acknowledge(Commit), Act::Acknowledge(Lease)]);
    acts.retain(|act| act.check(|condition| condition != unmet).is_ok());
    acts
}

#[test]
fn e3_an_rw_that_may_be_superseded_vouches_only_for_what_has_committed() {
    assert_eq!(allowed_without(LeaderLease), [Act::ReadCommitted]);
    assert_eq!(
        allowed_without(QuorumLease),
        [Act::ReadCommitted, Act::Reject, Act::Append(Commit), Act::Acknowledge(Commit)]
    );
}

#[test]
fn e3_an_rw_that_ends_completes_its_writes_and_renews_no_lease() {
    let stopping = allowed_without(Running);
    assert!(stopping.contains(&Act::Acknowledge(Commit)));
    assert!(!stopping.contains(&Act::Renew) && !stopping.contains(&Act::ReadLatest));
    let refusing = allowed_without(AcceptsWrites);
    assert!(refusing.contains(&Act::Acknowledge(Commit)) && refusing.contains(&Act::ReadLatest));
    assert!(!refusing.iter().any(|act| matches!(act, Act::Append(_))));
}

#[test]
fn w4_an_unconfirmed_log_is_never_read() {
    let allowed = allowed_without(LogConfirmed);
    assert!([Act::ReadCommitted, Act::ReadLatest, Act::Renew].iter().all(|act| !allowed.contains(act)));
}

#[test]
fn f25_a_weaker_write_needs_the_lease_only_with_elections() {
    assert_eq!([0, 1, 2, 3].map(|awaited| FencedBy::of(awaited, 2, true)), [Lease, Lease, Commit, Commit]);
    assert_eq!(FencedBy::of(0, 2, false), Commit);
}
