//! Members that have restarted with `voter` off, and have not been removed yet (F20).

use std::time::Duration;

use headwater_failover::election::{Fault, may_preempt};
use headwater_failover::promotion::{Mode, Refusal};
use headwater_failover::{NodeRole, NodeView, can_hand_over, needs_successor};

use crate::fixtures::*;

/// Five stopped and restarted members, of which the last two have `voter` off.
fn restarted() -> Vec<NodeView> {
    let mut nodes = cluster(5, 1);
    nodes[0].role = NodeRole::Ro;
    for node in &mut nodes[3..] {
        node.keeps_log = false;
        log(node).is_non_voter = true;
    }
    nodes
}

fn winner(mode: Mode, target: Option<&str>, nodes: &[NodeView]) -> Result<String, Refusal> {
    let choice = promote(mode, target, nodes)?;
    assert!(!choice.may_lose_writes);
    Ok(choice.candidate.node.name)
}

#[test]
fn f20_a_non_voter_promises_while_it_is_a_member_and_wins_only_if_it_is_ahead() {
    let mut nodes = restarted();
    assert_eq!(winner(Mode::Failover, None, &nodes).unwrap(), "n2");
    set_log(&mut nodes[3], 100, 200);
    assert_eq!(winner(Mode::Failover, None, &nodes).unwrap(), "n3");
    assert_eq!(winner(Mode::Election, Some("n3"), &nodes).unwrap(), "n3");
    assert_eq!(winner(Mode::Failover, Some("n3"), &nodes), Err(Refusal::NoSuchNode("n3".into())));
}

#[test]
fn f20_a_removed_non_voter_takes_no_part_although_its_own_list_names_it() {
    let mut nodes = restarted();
    set_log(&mut nodes[4], 100, 200);
    nodes[1].members.nodes.pop();
    nodes[1].members.revision += 1;
    assert_eq!(winner(Mode::Failover, None, &nodes).unwrap(), "n2");
}

#[test]
fn f20_listed_non_voters_help_to_preempt_only_an_rw_that_has_ended() {
    let mut ros = restarted().split_off(1);
    ros.iter_mut().for_each(|ro| ro.attached = false);
    assert!(may_preempt(Fault::Ended, ros[0].epoch, Duration::ZERO, &ros));
    assert!(!may_preempt(Fault::Ended, ros[0].epoch, Duration::ZERO, &ros[..3]));
    assert!(!may_preempt(Fault::Unreachable, ros[0].epoch, Duration::ZERO, &ros));
}

#[test]
fn f20_a_switchover_never_picks_a_non_voter() {
    let mut nodes = restarted();
    nodes[0].role = NodeRole::Rw;
    let attempt = plan(Mode::Switchover, None, &nodes).unwrap();
    assert_eq!(Vec::from_iter(attempt.candidates().map(|node| &node.name)), ["n1", "n2"]);
}

#[test]
fn f20_with_local_the_last_rw_needs_every_member_to_pass_its_role_on() {
    let mut nodes = cluster(3, 0);
    nodes[0].role = NodeRole::Ro;
    assert!(!needs_successor(&nodes[0]));
    nodes[0].keeps_log = false;
    log(&mut nodes[0]).is_non_voter = true;
    assert!(needs_successor(&nodes[0]));
    assert_eq!(winner(Mode::Resume, None, &nodes).unwrap(), "n2");
    assert!(matches!(winner(Mode::Resume, None, &nodes[..2]), Err(Refusal::NoQuorum { needed: 3, .. })));
}

#[test]
fn f20_the_role_passes_only_to_a_voter_that_has_caught_up_and_has_a_good_disk() {
    let mut nodes = cluster(2, 1);
    let end = log(&mut nodes[0]).epochs[0];
    assert!(can_hand_over(&nodes, end));
    let faults: [fn(&mut NodeView); 4] = [
        |ro| set_log(ro, 50, 50),
        |ro| ro.disk_full = true,
        |ro| ro.keeps_log = false,
        |ro| ro.attached = false,
    ];
    for fault in faults {
        assert!(!can_hand_over(&[nodes[0].clone(), changed(&nodes[1], fault)], end));
    }
}
