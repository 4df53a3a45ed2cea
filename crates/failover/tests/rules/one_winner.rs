//! Promises and competing attempts.

use std::collections::HashMap;

use headwater_failover::promise::{Promises, Rejection};
use headwater_failover::promotion::{Contention, Mode, Promise, Refusal, Request, Survey};
use headwater_failover::serving::may_step_down;
use headwater_failover::{NodeRole, NodeView, PromotionAttempt};
use headwater_protocol::Epoch;
use headwater_protocol::order::Pledge;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::fixtures::*;

proptest! {
    #[test]
    fn f5_a_promise_holds_until_its_own_attempt_releases_it(
        requests in vec((any::<bool>(), 1..4u64, 0..2usize), 0..20),
    ) {
        let mut node = Promises::new(Pledge::default());
        let mut held = Vec::<Pledge>::new();
        for (is_release, term, by) in requests {
            let attempt = pledge(term, by);
            if is_release {
                node.release(attempt).unwrap();
                held.retain(|other| *other != attempt);
            } else if node.promise(attempt, FIRST).is_ok() {
                prop_assert!(held.iter().all(|other| *other == attempt || other.epoch < attempt.epoch));
                held.push(attempt);
            }
            prop_assert_eq!(node.current(), held.last().copied().unwrap_or_default());
            prop_assert_eq!(node.may_follow(FIRST), held.is_empty());
        }
    }
}

#[test]
fn f5_a_candidate_keeps_its_promise_and_makes_no_other() {
    let mut node = Promises::new(Pledge::default());
    node.promise(pledge(1, 0), FIRST).unwrap();
    assert_eq!(node.promise(pledge(1, 0), FIRST), Ok(()), "a repeated request");
    assert_eq!(node.accept_promotion(pledge(1, 1), FIRST), Err(Rejection::NotPromised));
    node.accept_promotion(pledge(1, 0), FIRST).unwrap();
    assert_eq!(node.promise(pledge(2, 1), FIRST), Err(Rejection::Candidate));
    assert_eq!(node.release(pledge(1, 0)), Err(Rejection::Candidate));
    assert!(!node.may_follow(pledge(2, 1).epoch));
}

#[test]
fn f5_late_requests_are_rejected() {
    let mut restarted = Promises::new(pledge(1, 0));
    assert_eq!(restarted.release(pledge(1, 0)), Err(Rejection::PreviousUnknown));
    assert_eq!(restarted.promise(pledge(1, 0), NEXT_TERM), Err(Rejection::Outbid(NEXT_TERM)));
    assert_eq!(restarted.accept_promotion(pledge(1, 0), NEXT_TERM), Err(Rejection::Outbid(NEXT_TERM)));
    restarted.release(pledge(2, 1)).unwrap();
    assert_eq!(restarted.promise(pledge(2, 1), FIRST), Err(Rejection::Aborted));
}

#[test]
fn f5_a_restarted_node_is_promoted_only_after_it_has_reported_again() {
    let mut restarted = Promises::new(pledge(1, 0));
    assert!(restarted.accept_promotion(pledge(1, 0), FIRST).is_err());
    restarted.promise(pledge(2, 1), FIRST).unwrap();
    restarted.release(pledge(2, 1)).unwrap();
    assert!(restarted.accept_promotion(pledge(1, 0), FIRST).is_err(), "it reported to another attempt");
    restarted.promise(pledge(1, 0), FIRST).unwrap();
    assert_eq!(restarted.accept_promotion(pledge(1, 0), FIRST), Ok(()));
}

#[test]
fn f5_an_rw_steps_down_for_one_attempt() {
    assert!(may_step_down(FIRST, None, pledge(1, 0)));
    assert!(may_step_down(FIRST, Some(pledge(1, 0)), pledge(1, 0)));
    assert!(!may_step_down(FIRST, Some(pledge(1, 0)), pledge(1, 1)));
    assert!(!may_step_down(NEXT_TERM, None, pledge(1, 0)));
}

#[test]
fn f5_a_command_sees_each_stage_of_another_attempt() {
    let mut ros = cluster(3, 1).split_off(1);
    let attempt = plan(Mode::Failover, None, &ros).unwrap();
    assert_eq!(Survey::new(ros.clone()).contention(FIRST), Contention::Quiet);
    ros[0].promised = NEXT_TERM;
    assert!(attempt.is_outbid_at(&ros[0]) && !attempt.is_outbid_at(&ros[1]));
    assert_eq!(Survey::new(ros.clone()).contention(FIRST), Contention::Promised);
    assert_eq!(Survey::new(ros[..1].into()).contention(FIRST), Contention::CandidateUnknown);
    ros[0].role = NodeRole::Candidate;
    assert_eq!(plan(Mode::Forced, None, &ros), Err(Refusal::Lost("n1".into())));
    (ros[0].role, ros[0].epoch) = (NodeRole::Rw, NEXT_TERM);
    assert_eq!(Survey::new(ros.clone()).contention(FIRST), Contention::Won(&ros[0]));
    assert_eq!(Survey::new(ros).contention(NEXT_TERM), Contention::Quiet);
}

#[test]
fn f5_disjoint_quorums_never_win_the_same_term() {
    for (n, k) in sizes() {
        let mut nodes = cluster(n, k);
        nodes[0].role = NodeRole::Ro;
        let (request, all) = (Request::new(Mode::Failover, None, Epoch::NONE), promises(&nodes));
        let mut winners = HashMap::<Epoch, Vec<u32>>::new();
        for random in 0..n {
            let attempt = PromotionAttempt::plan(&request, Survey::new(nodes.clone()), id(random)).unwrap();
            let quorums = (0..1 << n).filter(|bits| attempt.choose(&subset(&all, *bits)).is_ok());
            winners.entry(attempt.pledge().epoch).or_default().extend(quorums);
        }
        for quorums in winners.values() {
            assert!(!quorums.is_empty());
            assert!(quorums.iter().all(|one| quorums.iter().all(|other| one & other != 0)), "{n}, {k}");
        }
    }
}

/// Every possible plan of `request` in clusters where one promise is a quorum, with the members' promises.
fn plans(request: &Request, prepare: fn(&mut [NodeView])) -> Vec<(PromotionAttempt, Vec<Promise>)> {
    let mut plans = Vec::new();
    for (n, k) in [(2, 1), (3, 2), (4, 3)] {
        let mut nodes = cluster(n, k);
        prepare(&mut nodes);
        for random in 0..n {
            plans.push((
                PromotionAttempt::plan(request, Survey::new(nodes.clone()), id(random)).unwrap(),
                promises(&nodes),
            ));
        }
    }
    plans
}

#[test]
fn f5_a_rollback_does_not_need_the_target_as_the_terms_owner() {
    for mode in [Mode::Switchover, Mode::Failover] {
        for (mut attempt, mut promised) in
            plans(&Request::new(mode, Some(member(1).name), Epoch::NONE), |_| {})
        {
            attempt.stepped_down(promised[0].last);
            promised.remove(1);
            attempt.roll_back();
            assert_eq!(attempt.choose(&promised).unwrap().candidate.node.id, id(0));
        }
    }
}

#[test]
fn f5_a_failover_does_not_need_a_failing_rw_as_the_terms_owner() {
    for (mut attempt, promised) in plans(&Request::new(Mode::Failover, None, Epoch::NONE), |_| {}) {
        // It steps down, but neither ships its last records nor returns as an RO.
        let (mut unshipped, mut end) = (attempt.clone(), promised[0].last);
        end.lsn = end.lsn.advance(100);
        unshipped.stepped_down(end);
        assert!(!unshipped.choose(&promised[1..]).unwrap().lossless);

        let asked = attempt.pledge().epoch;
        attempt.rw_unreachable().unwrap();
        assert!(attempt.pledge().epoch > asked, "the RW may give its own term to another attempt");
        assert!(attempt.choose(&promised[1..]).unwrap().fenced);
    }
}

#[test]
fn f5_an_election_does_not_need_an_unfit_node_as_the_terms_owner() {
    let mut request = Request::new(Mode::Election, Some(member(1).name), Epoch::NONE);
    let slow = plans(&request, |nodes| (nodes[0].role, nodes[0].disk_slow) = (NodeRole::Ro, true));
    request.unfit = vec![member(0).address];
    for (attempt, promised) in slow.into_iter().chain(plans(&request, |nodes| nodes[0].role = NodeRole::Ro)) {
        assert_eq!(attempt.choose(&promised[1..]).unwrap().candidate.node.id, id(1));
    }
}

#[test]
fn f5_the_rw_owns_the_term_of_a_switchover() {
    let request = Request::new(Mode::Switchover, None, Epoch::NONE);
    for random in 0..4 {
        let attempt = PromotionAttempt::plan(&request, Survey::new(cluster(4, 2)), id(random)).unwrap();
        assert_eq!(attempt.pledge().epoch, pledge(4, 0).epoch);
    }
}
