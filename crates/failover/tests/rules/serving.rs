//! Running nodes that disagree.

use headwater_failover::serving::{Divergence, Reconcile, divergence, reconcile};
use headwater_failover::{NodeRole, NodeView};
use proptest::prelude::*;

use crate::fixtures::*;

/// An RW that has lost committed records and started `epoch`, and an RO that has them.
fn diverged(epoch: headwater_protocol::Epoch) -> [NodeView; 2] {
    let mut nodes = cluster(2, 1);
    set_log(&mut nodes[0], 50, 50);
    start_epoch(&mut nodes[0], epoch, 0);
    nodes.try_into().unwrap()
}

#[test]
fn f8_an_ro_discards_commits_only_after_a_promotion_or_with_fsync_off() {
    let [rw, ro] = diverged(FIRST.next());
    assert_eq!(divergence(&ro, &rw), Divergence::RwRolledBack);
    assert_eq!(divergence(&ro, &changed(&rw, |rw| rw.fsync_off = true)), Divergence::Discard);
    assert_eq!(divergence(&ro, &diverged(NEXT_TERM)[0]), Divergence::Discard);
}

#[test]
fn f8_an_ro_discards_nothing_for_a_node_that_it_may_not_follow() {
    let [rw, ro] = diverged(NEXT_TERM);
    assert_eq!(divergence(&ro, &changed(&rw, |rw| rw.role = NodeRole::Ro)), Divergence::Undecided);
    assert_eq!(divergence(&ro, &changed(&rw, |rw| rw.cluster_id = Some(id(9)))), Divergence::Undecided);
    assert_eq!(
        divergence(&changed(&ro, |ro| ro.promised = NEXT_TERM.next_term()), &rw),
        Divergence::Undecided
    );
}

#[test]
fn f9_the_later_epoch_wins() {
    let nodes = cluster(3, 1);
    let informed = changed(&nodes[1], |node| start_epoch(node, NEXT_TERM, 1));
    let successor = changed(&informed, |node| node.role = NodeRole::Rw);
    assert_eq!(reconcile(&nodes[0], &informed, false), Reconcile::Superseded(NEXT_TERM));
    assert_eq!(reconcile(&successor, &nodes[0], false), Reconcile::Fence);
    assert_eq!(reconcile(&successor, &nodes[2], false), Reconcile::Redirect);
    let foreign = changed(&successor, |node| node.cluster_id = Some(id(9)));
    let promised = changed(&nodes[1], |node| node.promised = NEXT_TERM);
    for member in [&foreign, &promised, &nodes[0]] {
        assert_eq!(reconcile(&nodes[0], member, false), Reconcile::Ignore);
    }
}

#[test]
fn f9_a_rolled_back_rw_steps_down() {
    let [rw, ro] = diverged(FIRST.next());
    assert_eq!(reconcile(&rw, &ro, false), Reconcile::RolledBack);
    // A repeated epoch has the same positions. Both sides must have seen the handshake fail.
    let mut nodes = cluster(2, 1);
    assert_eq!(reconcile(&nodes[0], &nodes[1], true), Reconcile::Ignore);
    log(&mut nodes[1]).rollback_detected = true;
    assert_eq!(reconcile(&nodes[0], &nodes[1], false), Reconcile::Ignore);
    assert_eq!(reconcile(&nodes[0], &nodes[1], true), Reconcile::RolledBack);
}

proptest! {
    #[test]
    fn f9_exactly_one_of_two_rws_in_an_epoch_steps_down(low_id in 0..3usize, high_id in 0..3usize) {
        let mut rws = cluster(2, 1);
        (rws[0].followers, rws[1].followers, rws[1].role) = (low_id, high_id, NodeRole::Rw);
        let (loser, winner) = if low_id > high_id { (&rws[1], &rws[0]) } else { (&rws[0], &rws[1]) };
        prop_assert_eq!(reconcile(loser, winner, false), Reconcile::LostTie);
        prop_assert_eq!(reconcile(winner, loser, false), Reconcile::Ignore);
    }
}

#[test]
fn f9_an_rw_ignores_itself_but_not_its_copy() {
    let rw = cluster(3, 1).remove(0);
    let later = changed(&rw, |later| later.epoch = NEXT_TERM);
    assert_eq!(reconcile(&rw, &later, false), Reconcile::Ignore);
    let copy = changed(&later, |copy| copy.advertised = "elsewhere".into());
    assert_eq!(reconcile(&rw, &copy, false), Reconcile::Superseded(NEXT_TERM));
}
