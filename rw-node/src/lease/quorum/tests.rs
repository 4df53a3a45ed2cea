use headwater_protocol::regions::progress;

use super::*;
use crate::replication::replicas::Replica;

/// Far longer than anything here takes.
const LEASE: Duration = Duration::from_secs(60);
const RECOVERED: Lsn = Lsn::new(80);

/// An RO that reports `lsn` for all its positions, and has echoed `clock_us`.
fn ro(quorum_lease: &QuorumLease, counts: bool, lsn: Lsn, clock_us: u64) -> Arc<Replica> {
    let replica = quorum_lease.replicas.add_fake(counts);
    for word in [progress::RECEIVED, progress::APPLIED, progress::PERSISTED] {
        replica.set_word(word, lsn.get());
    }
    replica.set_word(progress::CLOCK_ECHO, clock_us);
    replica
}

fn quorum_lease(mode: CommitMode) -> QuorumLease {
    QuorumLease::new(mode, Arc::default(), LEASE, RECOVERED)
}

fn holds(quorum_lease: &QuorumLease) -> bool {
    quorum_lease.holds(Duration::ZERO)
}

#[test]
fn the_lease_starts_at_the_kth_latest_echo() {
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
fn local_mode_needs_no_quorum_lease() {
    let quorum_lease = quorum_lease(CommitMode::Local);
    assert!(holds(&quorum_lease));
    let before = lease_clock_us();
    assert!(quorum_lease.as_of_us() >= before);
}

#[test]
fn only_a_counted_ro_with_the_recovered_log_confirms() {
    let quorum_lease = quorum_lease(CommitMode::Flushed(1));
    let now = lease_clock_us();
    ro(&quorum_lease, false, RECOVERED, now);
    let behind = ro(&quorum_lease, true, Lsn::new(RECOVERED.get() - 8), now);
    behind.set_word(progress::RECEIVED, RECOVERED.get());
    assert!(!holds(&quorum_lease), "one does not count, the other has not persisted what was recovered");
    assert_eq!(quorum_lease.replicas.attached(), 1);
    behind.set_word(progress::PERSISTED, RECOVERED.get());
    assert!(holds(&quorum_lease));
}

#[test]
fn the_lease_expires_and_a_later_echo_renews_it() {
    let quorum_lease = quorum_lease(CommitMode::Received(1));
    assert!(!holds(&quorum_lease), "no RO has confirmed yet");
    let lease_us = LEASE.as_micros() as u64;
    let long_ago = lease_clock_us().checked_sub(lease_us + 1).expect("this machine was not started just now");
    let ro = ro(&quorum_lease, true, RECOVERED, long_ago);
    assert!(!holds(&quorum_lease));
    let why = quorum_lease.describe_expiry();
    assert!(why.contains("one RO") && why.contains("lease"), "{why}");
    assert!(quorum_lease.holds(Duration::from_secs(60)), "a bounded read tolerates it");
    ro.set_word(progress::CLOCK_ECHO, lease_clock_us());
    assert!(holds(&quorum_lease));
}

#[test]
fn a_confirmation_outlasts_its_link() {
    let quorum_lease = quorum_lease(CommitMode::Received(1));
    let ro = ro(&quorum_lease, true, RECOVERED, lease_clock_us());
    assert!(holds(&quorum_lease));
    quorum_lease.replicas.remove(&ro);
    assert!(holds(&quorum_lease));
}

#[test]
fn an_echo_from_the_future_is_capped() {
    let quorum_lease = quorum_lease(CommitMode::Received(1));
    ro(&quorum_lease, true, RECOVERED, u64::MAX);
    let as_of = quorum_lease.as_of_us();
    assert!(as_of <= lease_clock_us());
}
