//! Switchovers that are interrupted.

use headwater_failover::promotion::{Mode, Refusal, awaits_successor};
use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::Epoch;

use crate::fixtures::*;

/// The RW has stepped down, and the command has died.
fn abandoned(n: usize, k: usize) -> Vec<NodeView> {
    let mut nodes = cluster(n, k);
    (nodes[0].role, nodes[0].promised) = (NodeRole::Ro, NEXT_TERM);
    nodes
}

#[test]
fn f7_a_switchover_to_a_lagging_target_rolls_back() {
    for k in 0..=2 {
        let mut nodes = cluster(3, k);
        set_log(&mut nodes[0], 100, 200);
        let mut attempt = plan(Mode::Switchover, Some("n1"), &nodes).unwrap();
        attempt.stepped_down(last(&nodes[0]));
        assert_eq!(attempt.choose(&promises(&nodes[1..])), Err(Refusal::Incomplete("n1".into())));
        assert_eq!(attempt.previous_rw(), Some(&nodes[0]));
        assert!(matches!(attempt.choose(&promises(&nodes)), Err(Refusal::Behind { .. })));
        attempt.roll_back();
        let choice = attempt.choose(&promises(&nodes)).unwrap();
        assert_eq!((choice.candidate.node.id, choice.lossless), (id(0), true));
    }
}

#[test]
fn f17_a_copied_ro_stops_no_switchover_and_cannot_show_that_the_rw_had_no_successor() {
    for k in 0..=2 {
        let mut nodes = cluster(3, k);
        log(&mut nodes[2]).doubt = Some(Epoch::MAX);
        let mut attempt = plan(Mode::Switchover, Some("n1"), &nodes).unwrap();
        attempt.stepped_down(last(&nodes[0]));
        assert!(attempt.choose(&promises(&nodes[1..])).unwrap().lossless, "{k}");
    }
    let mut nodes = abandoned(3, 1);
    log(&mut nodes[1]).doubt = Some(Epoch::MAX);
    assert!(promote(Mode::Recovery, Some("n0"), &nodes).unwrap().lossless);
    assert!(matches!(promote(Mode::Recovery, Some("n0"), &nodes[..2]), Err(Refusal::InDoubt { .. })));
}

#[test]
fn f7_a_switchover_needs_the_rw_and_an_attached_target() {
    let mut nodes = cluster(3, 1);
    assert_eq!(plan(Mode::Switchover, None, &nodes[1..]), Err(Refusal::NoRw));
    assert_eq!(plan(Mode::Switchover, None, &nodes).unwrap().rw_unreachable(), Err(Refusal::NoRw));
    nodes[1].attached = false;
    assert!(matches!(plan(Mode::Switchover, Some("n1"), &nodes), Err(Refusal::Detached { .. })));
}

#[test]
fn f7_a_repeated_command_completes_the_switchover() {
    for k in 0..=2 {
        let choice = promote(Mode::Switchover, None, &abandoned(3, k)).unwrap();
        assert!(choice.lossless && choice.candidate.node.id != id(0));
    }
    let choice = promote(Mode::Switchover, None, &abandoned(3, 0)[..2]);
    assert!(choice.is_err(), "with `local`, the absent member may have taken over and acknowledged writes");
}

#[test]
fn f7_recovery_needs_a_quorum_that_can_commit_or_with_local_every_member() {
    for (n, k, needed) in [(3, 0, 3), (3, 1, 2), (4, 2, 3), (5, 1, 4)] {
        let nodes = abandoned(n, k);
        let recovers = |count: &usize| promote(Mode::Recovery, Some("n0"), &nodes[..*count]).is_ok();
        assert_eq!((1..=n).find(recovers), Some(needed), "{n}, {k}");
    }
}

#[test]
fn f7_only_an_rw_without_a_successor_recovers() {
    let mut nodes = abandoned(3, 1);
    nodes[1].promised = NEXT_TERM;
    assert!(awaits_successor(&nodes[0]));
    assert!(!awaits_successor(&nodes[1]) && !awaits_successor(&cluster(3, 1)[0]));
    assert_eq!(plan(Mode::Recovery, Some("n1"), &nodes), Err(Refusal::NoRw));
    start_epoch(&mut nodes[1], NEXT_TERM, 2);
    assert_eq!(plan(Mode::Recovery, Some("n0"), &nodes[..2]), Err(Refusal::NoRw));
}

#[test]
fn f4_a_quorum_replaces_an_rw_that_cannot_ship_its_uncommitted_tail() {
    let mut nodes = cluster(3, 1);
    set_log(&mut nodes[0], 100, 200);
    let mut attempt = plan(Mode::Failover, None, &nodes).unwrap();
    attempt.stepped_down(last(&nodes[0]));
    let choice = attempt.choose(&promises(&nodes[1..])).unwrap();
    assert!(choice.fenced && !choice.lossless && choice.handed_out > last(&nodes[0]).lsn, "{choice:?}");
}
