//! Taking the leader key from a holder that has ended or cannot commit (F13, F14).

use std::time::Duration;

use headwater_failover::election::{Fault, Probe, Watchdog, may_preempt, promoted_may_preempt};
use headwater_failover::{NodeRole, NodeView, finds_holder_serving};
use headwater_protocol::Lsn;

use crate::fixtures::{FIRST, NEXT_TERM, changed, cluster, id, log, set_log, start_epoch};

const TTL: Duration = Duration::from_secs(5);

/// The ROs of a cluster, after they have lost their RW.
fn detached(n: usize, k: usize) -> Vec<NodeView> {
    cluster(n, k)[1..]
        .iter()
        .map(|ro| changed(ro, |ro| (ro.attached, ro.staleness) = (false, Some(TTL))))
        .collect()
}

/// Checks once a second for a minute. Returns the first fault, and its second.
fn first_fault<'a>(
    mut watchdog: Watchdog,
    at: impl Fn(u64) -> (NodeView, Probe<'a>),
) -> Option<(Fault, u64)> {
    (0..60).find_map(|second| {
        let ((own, probe), now) = (at(second), Duration::from_secs(second));
        watchdog.must_probe(&own).then(|| Some((watchdog.observe(&own, probe, now, now)?, second)))?
    })
}

fn watchdog() -> Watchdog {
    Watchdog::new(id(0), FIRST, TTL)
}

#[test]
fn f13_only_an_rw_that_has_ended_forfeits_its_ttl() {
    let (rw, ro) = (&cluster(3, 1)[0], &detached(3, 1)[0]);
    let (restarted, other) = (changed(rw, |rw| rw.role = NodeRole::Ro), changed(rw, |rw| rw.id = id(9)));
    for (probe, expected) in [
        (Probe::Refused, Some((Fault::Ended, 0))),
        (Probe::Responded(&restarted), Some((Fault::Ended, 0))),
        (Probe::Responded(&other), Some((Fault::Ended, 0))),
        (Probe::Silent, Some((Fault::Unreachable, 5))),
        (Probe::Responded(rw), None),
    ] {
        assert_eq!(first_fault(watchdog(), |_| (ro.clone(), probe)), expected, "{probe:?}");
    }
}

#[test]
fn f14_the_ttl_runs_from_the_last_contact_rather_than_the_first_probe() {
    let (leased, ro) = (&cluster(3, 1)[1], &detached(3, 1)[0]);
    let at = |second: u64| match second.checked_sub(10) {
        None | Some(0) => (leased.clone(), Probe::Silent),
        Some(silence) => (changed(ro, |ro| ro.staleness = Some(Duration::from_secs(silence))), Probe::Silent),
    };
    assert_eq!(first_fault(watchdog(), at), Some((Fault::Unreachable, 15)));
}

#[test]
fn f14_any_sign_of_life_restarts_the_ttl() {
    let (healthy, ro) = (cluster(3, 1), &detached(3, 1)[0]);
    let rarely = |second| second % 5 == 4;
    let responds =
        |second| (ro.clone(), if rarely(second) { Probe::Responded(&healthy[0]) } else { Probe::Silent });
    let renews = |second| (if rarely(second) { healthy[1].clone() } else { ro.clone() }, Probe::Silent);
    let ships = |second| (changed(ro, |ro| ro.received = Lsn::new(second / 5)), Probe::Silent);
    assert_eq!(first_fault(watchdog(), responds), None);
    assert_eq!(first_fault(watchdog(), renews), None);
    assert_eq!(first_fault(watchdog(), ships), None);
}

#[test]
fn f14_a_leased_ro_probes_only_while_commits_stall() {
    let nodes = cluster(3, 1);
    let hung = changed(&nodes[0], |rw| rw.disk_wait = TTL);
    let slow = changed(&nodes[0], |rw| rw.disk_wait = TTL / 2);
    let at = |committed, end| changed(&nodes[1], |ro| set_log(ro, committed, end));
    assert_eq!(first_fault(watchdog(), |_| (at(100, 100), Probe::Responded(&hung))), None);
    assert_eq!(first_fault(watchdog(), |second| (at(second, 200), Probe::Responded(&hung))), None);
    assert_eq!(first_fault(watchdog(), |_| (at(100, 200), Probe::Responded(&slow))), None);
    assert_eq!(
        first_fault(watchdog(), |_| (at(100, 200), Probe::Responded(&hung))),
        Some((Fault::DiskHung, 1))
    );
}

#[test]
fn f14_a_holder_that_has_not_served_gets_longer_after_each_election() {
    let ros = detached(3, 1);
    for (epoch, second) in [(NEXT_TERM, 15), (NEXT_TERM.next_term(), 25)] {
        let watchdog = || Watchdog::new(id(2), epoch, TTL);
        let fault = first_fault(watchdog(), |_| (ros[0].clone(), Probe::Refused));
        assert_eq!(fault, Some((Fault::Unreachable, second)));
        assert_eq!(first_fault(watchdog(), |_| (ros[0].clone(), Probe::Responded(&ros[1]))), None);
    }
}

#[test]
fn f14_preemption_needs_a_quorum_that_has_every_write_and_can_commit() {
    for fault in [Fault::Ended, Fault::Unreachable] {
        let ros = detached(3, 1);
        assert!(may_preempt(fault, FIRST, TTL, &ros));
        assert!(!may_preempt(fault, FIRST, TTL, &ros[..1]), "one RO is down");
        assert!(
            !may_preempt(fault, FIRST, TTL, &[ros[0].clone(), cluster(3, 1).remove(2)]),
            "one RO follows"
        );
        assert!(!may_preempt(fault, FIRST, TTL, &detached(3, 0)), "`local`");
        assert!(!may_preempt(fault, FIRST, TTL, &detached(2, 1)), "the next RW could not commit");
    }
    let mut ros = detached(3, 1);
    log(&mut ros[1]).catching_up = true;
    assert!(!may_preempt(Fault::Unreachable, FIRST, TTL, &ros), "a restarted RO");
}

/// Node 2 has won a switchover, and hangs with the key.
#[test]
fn f14_restarted_ros_preempt_if_the_last_rw_is_among_them_with_its_whole_log() {
    let mut ros = cluster(3, 1)[..2].to_vec();
    for ro in &mut ros {
        ro.role = NodeRole::Ro;
        ro.attached = false;
        ro.uptime = TTL;
        ro.promised = NEXT_TERM;
        log(ro).catching_up = true;
    }
    assert!(may_preempt(Fault::Unreachable, NEXT_TERM, TTL, &ros));

    let flaws: [fn(&mut NodeView); 3] =
        [|rw| log(rw).doubt = Some(FIRST), |rw| rw.fsync_off = true, |rw| set_log(rw, 50, 50)];
    for flaw in flaws {
        assert!(!may_preempt(Fault::Unreachable, NEXT_TERM, TTL, &[changed(&ros[0], flaw), ros[1].clone()]));
    }
    for follower in 0..2 {
        let mut ros = ros.clone();
        ros[follower].members.epoch = NEXT_TERM;
        assert!(
            !may_preempt(Fault::Unreachable, NEXT_TERM, TTL, &ros),
            "it may have confirmed the holder's writes"
        );
    }
}

#[test]
fn f14_an_ro_that_is_catching_up_is_no_witness_that_the_rw_is_unreachable() {
    let mut ros = detached(3, 1);
    ros[1].attached = true;
    ros[1].lease_expired = true;
    assert!(may_preempt(Fault::Unreachable, FIRST, TTL, &ros), "a link outlasts a frozen RW");
    ros[1].reached_epoch = Some(FIRST);
    assert!(!may_preempt(Fault::Unreachable, FIRST, TTL, &ros));
    assert!(may_preempt(Fault::Unreachable, NEXT_TERM, TTL, &ros), "it reached an earlier holder");
}

#[test]
fn f14_a_holder_is_serving_only_as_the_rw_with_enough_ros() {
    let ro = &detached(3, 1)[0];
    let rw = changed(&cluster(3, 1)[0], |rw| {
        rw.followers = 1;
        rw.silent_followers = 1;
    });
    assert!(finds_holder_serving(ro, id(0), Probe::Responded(&rw)));
    assert!(!finds_holder_serving(ro, id(0), Probe::Silent));
    assert!(!finds_holder_serving(&changed(ro, |ro| ro.promised = NEXT_TERM), id(0), Probe::Responded(&rw)));
    let flaws: [fn(&mut NodeView); 3] =
        [|rw| rw.followers = 0, |rw| rw.role = NodeRole::Ro, |rw| rw.id = id(9)];
    for flaw in flaws {
        assert!(!finds_holder_serving(ro, id(0), Probe::Responded(&changed(&rw, flaw))));
    }
}

#[test]
fn f14_an_ro_that_has_only_just_lost_the_rw_is_no_witness() {
    for staleness in [Some(TTL / 5), None] {
        let mut ros = detached(3, 1);
        (ros[1].staleness, ros[1].uptime) = (staleness, TTL / 5);
        assert!(!may_preempt(Fault::Unreachable, FIRST, TTL, &ros), "{staleness:?}");
        ros[1].uptime = TTL;
        assert_eq!(may_preempt(Fault::Unreachable, FIRST, TTL, &ros), staleness.is_none());
    }
}

#[test]
fn f14_one_ro_with_a_good_disk_suffices_to_replace_a_hung_rw() {
    let mut nodes = cluster(3, 1);
    nodes[1].disk_full = true;
    assert!(may_preempt(Fault::DiskHung, FIRST, TTL, &nodes));
    nodes[2].disk_wait = TTL;
    assert!(!may_preempt(Fault::DiskHung, FIRST, TTL, &nodes));
}

#[test]
fn f14_a_hung_rw_stays_if_the_next_one_would_need_its_disk() {
    assert!(!may_preempt(Fault::DiskHung, FIRST, TTL, &cluster(3, 2)));
    assert!(may_preempt(Fault::DiskHung, FIRST, TTL, &cluster(4, 2)));
}

#[test]
fn f14_promises_to_a_later_epoch_end_the_rw_but_leave_a_switchover_alone() {
    let (rw, mut ros) = (&cluster(3, 1)[0], detached(3, 1));
    ros[0].promised = NEXT_TERM;
    assert_eq!(
        first_fault(watchdog(), |_| (ros[0].clone(), Probe::Responded(rw))),
        Some((Fault::Superseded, 5))
    );
    assert!(!may_preempt(Fault::Superseded, FIRST, TTL, &ros));
    ros[1].promised = NEXT_TERM;
    assert!(may_preempt(Fault::Superseded, FIRST, TTL, &ros));
    assert!(!may_preempt(Fault::Ended, FIRST, TTL, &ros));

    assert!(promoted_may_preempt(FIRST, FIRST, TTL));
    assert!(!promoted_may_preempt(FIRST, FIRST, Duration::ZERO));
    assert!(!promoted_may_preempt(FIRST, NEXT_TERM, TTL));
}

#[test]
fn f14_restarted_ros_preempt_a_superseded_rw_if_they_have_its_commits() {
    let mut nodes = cluster(3, 1);
    for ro in &mut nodes[1..] {
        (ro.attached, ro.promised, log(ro).catching_up) = (false, NEXT_TERM, true);
    }
    assert!(may_preempt(Fault::Superseded, FIRST, TTL, &nodes));
    assert!(!may_preempt(Fault::Superseded, FIRST, TTL, &nodes[1..]), "the RW's commits are unknown");
    set_log(&mut nodes[0], 150, 150);
    assert!(!may_preempt(Fault::Superseded, FIRST, TTL, &nodes), "only the RW has an acknowledged write");
}

/// Its promises keep the RW from counting as ended, so only the TTL can end the outage.
#[test]
fn f14_an_rw_that_refuses_connections_for_a_ttl_is_unreachable() {
    let (mut watchdog, mut ros) = (watchdog(), detached(3, 1));
    ros.iter_mut().for_each(|ro| ro.promised = NEXT_TERM);
    let preempted = (0..60).find(|second| {
        let now = Duration::from_secs(*second);
        let fault = watchdog.observe(&ros[0], Probe::Refused, now, now).unwrap();
        may_preempt(fault, FIRST, TTL, &ros)
    });
    assert_eq!(preempted, Some(5));
}

/// A cluster whose RW responds, and whose ROs from `first` on cannot attach to it.
fn shut_out(n: usize, k: usize, first: usize) -> Vec<NodeView> {
    let mut nodes = cluster(n, k);
    nodes[0].followers = first - 1;
    for (index, ro) in nodes.iter_mut().enumerate().skip(1) {
        (ro.attached, ro.lease_expired, ro.staleness) = (index < first, true, Some(TTL));
        log(ro).attach_failing = index >= first;
    }
    nodes
}

#[test]
fn f14_an_rw_that_too_few_ros_can_attach_to_loses_the_key() {
    for nodes in [shut_out(3, 1, 1), shut_out(3, 2, 2)] {
        // Records that the RW cannot commit are no sign of progress.
        let at =
            |second| (changed(&nodes[1], |ro| ro.received = Lsn::new(second)), Probe::Responded(&nodes[0]));
        assert_eq!(first_fault(watchdog(), at), Some((Fault::TooFewFollowers, 3)));
        assert!(may_preempt(Fault::TooFewFollowers, FIRST, TTL, &nodes));
    }
}

#[test]
fn f14_a_silent_follower_is_missed_before_its_link_times_out() {
    let mut nodes = shut_out(3, 2, 3);
    for (silent, expected) in [(0, None), (1, Some((Fault::TooFewFollowers, 3)))] {
        nodes[0].silent_followers = silent;
        assert_eq!(first_fault(watchdog(), |_| (nodes[1].clone(), Probe::Responded(&nodes[0]))), expected);
    }
    assert!(
        !may_preempt(Fault::TooFewFollowers, FIRST, TTL, &nodes),
        "that RO has not tried to attach again"
    );
}

#[test]
fn f14_an_ro_that_comes_back_within_reach_gets_time_to_attach() {
    let (nodes, mut watchdog) = (shut_out(3, 2, 2), watchdog());
    let preempted = (0..60).find(|second| {
        let (reached, now) = (if *second < 20 { 2 } else { 3 }, Duration::from_secs(*second));
        let fault = watchdog.observe(&nodes[1], Probe::Responded(&nodes[0]), now, now);
        fault.is_some_and(|fault| watchdog.observe_survey(fault, &nodes[..reached], now))
    });
    assert_eq!(preempted, Some(23));
}

#[test]
fn f14_an_rw_without_followers_keeps_the_writes_that_it_commits_alone() {
    let mut nodes = shut_out(3, 1, 1);
    set_log(&mut nodes[0], 150, 150);
    assert!(!may_preempt(Fault::TooFewFollowers, FIRST, TTL, &nodes));
}

#[test]
fn f14_an_rw_without_followers_still_gets_a_whole_ttl_of_silence() {
    let nodes = shut_out(3, 1, 1);
    let at =
        |second| (nodes[1].clone(), if second < 2 { Probe::Responded(&nodes[0]) } else { Probe::Silent });
    assert_eq!(first_fault(watchdog(), at), Some((Fault::Unreachable, 7)));
}

#[test]
fn f14_an_rw_keeps_the_key_if_its_ros_could_not_follow_another_either() {
    let changes: [fn(&mut NodeView); 4] = [
        |ro| log(ro).attach_failing = false,
        |ro| ro.disk_full = true,
        |ro| ro.staleness = Some(TTL / 5),
        |ro| ro.attached = true,
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut nodes = shut_out(3, 2, 2);
        change(&mut nodes[2]);
        assert!(!may_preempt(Fault::TooFewFollowers, FIRST, TTL, &nodes), "case {case}");
    }
    assert!(!may_preempt(Fault::TooFewFollowers, FIRST, TTL, &shut_out(3, 2, 2)[..2]), "one RO is down");
}

#[test]
fn f14_an_rw_that_has_never_committed_gets_longer_after_each_election() {
    for (epoch, second) in [(NEXT_TERM, 15), (NEXT_TERM.next_term(), 25)] {
        let mut nodes = shut_out(3, 2, 2);
        nodes.iter_mut().for_each(|node| start_epoch(node, epoch, 0));
        let fault = first_fault(Watchdog::new(id(0), epoch, TTL), |_| {
            (nodes[1].clone(), Probe::Responded(&nodes[0]))
        });
        assert_eq!(fault, Some((Fault::TooFewFollowers, second)));
    }
}
