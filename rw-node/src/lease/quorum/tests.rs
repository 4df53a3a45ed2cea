use headwater_protocol::regions::progress;

use super::*;
use crate::replication::replicas::Replica;

/// Far longer than anything here takes.
const LEASE: Duration = Duration::from_secs(60);
const RECOVERED: Lsn = Lsn::new(80);

/// One that has come to there on all counts, and has given back that clock.
fn ro(quorum_lease: &QuorumLease, counts: bool, lsn: Lsn, clock_us: u64) -> Arc<Replica> {
    let replica = quorum_lease.replicas.add_fake(counts);
    for word in [progress::RECEIVED, progress::APPLIED, progress::PERSISTED] {
        replica.says(word, lsn.get());
    }
    replica.says(progress::CLOCK_ECHO, clock_us);
    replica
}

fn quorum_lease(mode: CommitMode) -> QuorumLease {
    QuorumLease::new(mode, Arc::default(), LEASE, RECOVERED)
}

fn holds(quorum_lease: &QuorumLease) -> bool {
    quorum_lease.lacks(Duration::ZERO).is_none()
}

#[test]
fn it_counts_from_the_kth_latest_clock_that_ros_have_given_back() {
    let now = lease_clock_us();
    for (k, expected) in [(1, now - 1), (2, now - 5), (3, now - 9), (4, 0)] {
        let quorum_lease = quorum_lease(CommitMode::Received(k));
        for age in [5, 1, 9] {
            ro(&quorum_lease, true, RECOVERED, now - age);
        }
        assert_eq!(quorum_lease.as_of_us(), expected, "{k}");
        assert_eq!(holds(&quorum_lease), k < 4, "{k}");
    }
}

#[test]
fn without_ros_to_wait_for_there_is_no_such_right_and_nothing_is_refused() {
    let quorum_lease = quorum_lease(CommitMode::Local);
    assert!(holds(&quorum_lease));
    let before = lease_clock_us();
    assert!(quorum_lease.as_of_us() >= before);
}

#[test]
fn only_an_ro_that_counts_gives_it_and_only_with_all_that_was_recovered() {
    let quorum_lease = quorum_lease(CommitMode::Flushed(1));
    let now = lease_clock_us();
    ro(&quorum_lease, false, RECOVERED, now);
    let behind = ro(&quorum_lease, true, Lsn::new(RECOVERED.get() - 8), now);
    behind.says(progress::RECEIVED, RECOVERED.get());
    assert!(!holds(&quorum_lease), "one does not count, the other has not persisted what was recovered");
    assert_eq!(quorum_lease.replicas.attached(), 1);
    behind.says(progress::PERSISTED, RECOVERED.get());
    assert!(holds(&quorum_lease));
}

#[test]
fn it_runs_out_a_lease_after_the_clock_and_comes_back_with_a_later_one() {
    let quorum_lease = quorum_lease(CommitMode::Received(1));
    assert!(!holds(&quorum_lease), "nobody has ever followed");
    let lease_us = LEASE.as_micros() as u64;
    let long_ago = lease_clock_us().checked_sub(lease_us + 1).expect("this machine was not started just now");
    let ro = ro(&quorum_lease, true, RECOVERED, long_ago);
    let why = quorum_lease.lacks(Duration::ZERO).expect("it has run out");
    assert!(why.contains("one RO") && why.contains("lease"), "{why}");
    assert_eq!(quorum_lease.lacks(Duration::from_secs(60)), None, "so old an answer may be");
    ro.says(progress::CLOCK_ECHO, lease_clock_us());
    assert!(holds(&quorum_lease));
}

/// Its last word is true whether or not it is still there.
#[test]
fn an_ro_that_leaves_takes_nothing_back() {
    let quorum_lease = quorum_lease(CommitMode::Received(1));
    let ro = ro(&quorum_lease, true, RECOVERED, lease_clock_us());
    assert!(holds(&quorum_lease));
    quorum_lease.replicas.remove(&ro);
    assert!(holds(&quorum_lease));
}

#[test]
fn a_clock_of_the_future_is_not_believed() {
    let quorum_lease = quorum_lease(CommitMode::Received(1));
    ro(&quorum_lease, true, RECOVERED, u64::MAX);
    let as_of = quorum_lease.as_of_us();
    assert!(as_of <= lease_clock_us());
}

/// On one timeline: the RO's lease from what it is given back ends no later than the RW's right.
#[test]
fn no_lease_outlasts_the_right() {
    const LEASE_US: u64 = 100;
    // The RO's clock runs this much ahead of the RW's.
    for ahead in [0, 7, 1_000_000] {
        for (wrote, seen, as_of) in [(500, 500, 500), (500, 510, 505), (500, 510, 430), (500, 560, 300)] {
            let lease_ends = echo_us(wrote + ahead, seen, as_of) + LEASE_US - ahead;
            assert!(lease_ends <= as_of + LEASE_US, "{ahead} {wrote} {seen} {as_of}");
        }
    }
    assert_eq!(echo_us(500, 510, 0), 0, "no right, no lease");
    assert_eq!(echo_us(510, 500, 0), 0, "whose clock is ahead has none either");
    assert_eq!(echo_us(500, 510, 520), 500, "with nobody to wait for the lease is the RO's own");
}
