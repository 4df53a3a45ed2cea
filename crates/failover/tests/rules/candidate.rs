//! Which node becomes the RW.

use headwater_failover::promotion::{Mode, Refusal};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::fixtures::*;

proptest! {
    #[test]
    fn f6_only_a_most_up_to_date_node_is_chosen(ends in vec(100..104u64, 3)) {
        let mut ros = cluster(4, 1).split_off(1);
        ros.iter_mut().zip(&ends).for_each(|(ro, end)| set_log(ro, 100, *end));
        let longest = *ends.iter().max().unwrap();
        let choice = promote(Mode::Failover, None, &ros).unwrap();
        prop_assert_eq!(choice.candidate.last.lsn.get(), longest);
        prop_assert!(choice.handed_out.get() > longest);
        prop_assert_eq!(promote(Mode::Failover, Some("n1"), &ros).is_ok(), ends[0] == longest);
    }
}

#[test]
fn f6_a_later_term_outranks_a_longer_log() {
    let mut ros = cluster(3, 1).split_off(1);
    start_epoch(&mut ros[0], NEXT_TERM, 0);
    set_log(&mut ros[1], 5000, 5000);
    assert_eq!(promote(Mode::Failover, None, &ros).unwrap().candidate.node.name, "n1");
}

#[test]
fn f6_a_fork_needs_force_and_a_target() {
    // The first RO followed a rolled-back RW into its next epoch.
    let mut ros = cluster(3, 1).split_off(1);
    set_log(&mut ros[0], 50, 50);
    start_epoch(&mut ros[0], FIRST.next(), 0);
    for (mode, target) in [(Mode::Failover, None), (Mode::Election, Some("n1")), (Mode::Forced, None)] {
        assert_eq!(promote(mode, target, &ros), Err(Refusal::Forked("n1".into(), "n2".into())));
    }
    for target in ["n1", "n2"] {
        let choice = promote(Mode::Forced, Some(target), &ros).unwrap();
        assert_eq!((&*choice.candidate.node.name, choice.fenced, choice.lossless), (target, false, false));
    }
}

#[test]
fn f6_a_quorum_does_not_drop_the_commits_of_a_responding_rw() {
    // The RO that had the other copy was rolled back.
    let mut nodes = cluster(3, 1);
    set_log(&mut nodes[0], 200, 200);
    assert!(promote(Mode::Failover, None, &nodes).is_err());
}

#[test]
fn f6_a_node_without_a_log_is_no_candidate() {
    assert_eq!(plan(Mode::Forced, None, &[empty(1)]), Err(Refusal::NoCandidate));
}
