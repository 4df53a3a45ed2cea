//! When a log in doubt makes a promotion wait for an absent member (F17).

use headwater_failover::promotion::{Mode, Refusal};
use headwater_failover::{NodeRole, NodeView, next_absentees};
use headwater_protocol::status::Absence;
use headwater_protocol::{CommitMode, Epoch, Lsn};

use crate::fixtures::*;

/// The previous RW and one RO of three members. Both logs end at LSN 100, and are in doubt without a limit.
fn after_power_loss() -> Vec<NodeView> {
    let mut nodes = cluster(3, 1);
    nodes.truncate(2);
    for node in &mut nodes {
        node.role = NodeRole::Ro;
        node.commit = Some(CommitMode::Flushed(1));
        log(node).doubt = Some(FIRST);
    }
    nodes
}

fn waits(nodes: &[NodeView]) -> bool {
    let waits_in = |mode| match promote(mode, None, nodes) {
        Ok(choice) => {
            assert!(choice.fenced && !choice.may_lose_writes && !choice.lossless, "{choice:?}");
            false
        }
        Err(Refusal::InDoubt { .. }) => true,
        Err(refusal) => panic!("{refusal}"),
    };
    assert_eq!(waits_in(Mode::Resume), waits_in(Mode::Election));
    waits_in(Mode::Election)
}

#[test]
fn f17_a_doubt_does_not_matter_if_another_log_reaches_its_limit() {
    for (limits, end, expected) in [
        ([None, None], 200, true),
        ([Some(200), None], 200, true),
        ([None, Some(200)], 200, true),
        ([Some(200), Some(200)], 199, true),
        ([Some(200), Some(200)], 200, false),
    ] {
        let mut nodes = after_power_loss();
        set_log(&mut nodes[1], 100, end);
        for (node, limit) in nodes.iter_mut().zip(limits) {
            log(node).doubt_limit = limit.map(Lsn::new);
        }
        assert_eq!(waits(&nodes), expected, "{limits:?} {end}");
    }
}

#[test]
fn f17_a_promotion_does_not_wait_for_a_member_that_confirmed_no_write() {
    let with = |absence: Absence, change: fn(&mut NodeView)| {
        let mut nodes = after_power_loss();
        log(&mut nodes[0]).absence = Some(absence);
        change(&mut nodes[1]);
        waits(&nodes)
    };
    let absence = |epoch, lsn, node| Absence::new(epoch, Lsn::new(lsn), vec![id(node)]);
    assert!(!with(absence(FIRST, 100, 2), |_| {}));
    assert!(with(absence(FIRST, 101, 2), |_| {}), "it may have confirmed a lost record");
    assert!(with(absence(FIRST, 100, 1), |_| {}), "another member was absent");
    assert!(with(absence(Epoch::NONE, 100, 2), |_| {}), "it was absent in an earlier epoch");
    assert!(with(absence(FIRST, 100, 2), |ro| ro.members.epoch = NEXT_TERM), "it may have been an RW since");
    assert!(with(absence(FIRST, 100, 2), |ro| log(ro).doubt = Some(Epoch::MAX)), "a copy hides later epochs");
}

#[test]
fn f17_an_rw_records_an_absence_only_while_it_commits_without_that_member() {
    let away = [id(2)];
    assert_eq!(next_absentees(&[], &away, &away, 1, 1), away);
    assert!(next_absentees(&[], &away, &[], 1, 1).is_empty(), "it has only just left");
    assert!(next_absentees(&[], &away, &away, 1, 2).is_empty(), "commits wait for it");
    assert!(next_absentees(&[], &away, &away, 1, 0).is_empty(), "the mode is `local`");
    assert_eq!(next_absentees(&away, &[id(1), id(2)], &[id(1), id(2)], 0, 1), away);
    assert!(next_absentees(&away, &[], &away, 1, 1).is_empty(), "it has returned");
}
