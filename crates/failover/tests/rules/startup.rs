//! The role in which a node starts.

use headwater_failover::startup::{Assumption, Bootstrap, Objection, bootstrap, may_resume, objection};
use headwater_failover::{NodeRole, NodeView};
use proptest::prelude::*;

use crate::fixtures::*;

fn objection_of(own: &NodeView, peers: &[NodeView]) -> Option<Objection> {
    objection(own, peers).map(|(objection, _)| objection)
}

#[test]
fn f1_a_cluster_is_created_only_after_every_peer_has_responded() {
    let (required, peers) = (["host1".into(), "host2".into()], [empty(1), empty(2)]);
    assert_eq!(bootstrap("test", &[], &[]), Bootstrap::Create);
    assert_eq!(bootstrap("test", &required, &peers[..1]), Bootstrap::WaitFor("host2"));
    assert_eq!(bootstrap("test", &required, &peers[1..]), Bootstrap::WaitFor("host1"));
    assert_eq!(bootstrap("test", &required, &peers), Bootstrap::Create);
}

#[test]
fn f1_one_peer_with_a_log_or_a_member_list_is_enough_to_join() {
    let quarantined = changed(&empty(1), |peer| peer.members = members(3));
    for peer in [cluster(3, 1).remove(1), quarantined] {
        let responses = [empty(2), peer];
        assert_eq!(bootstrap("test", &["silent".into()], &responses), Bootstrap::Join(&responses[1]));
        assert_eq!(bootstrap("another", &[], &responses), Bootstrap::Create);
    }
}

#[test]
fn f2_only_the_last_rw_resumes_and_only_if_it_knows_no_later_epoch() {
    let nodes = cluster(3, 1);
    assert!(may_resume(&nodes[0]));
    assert!(!may_resume(&nodes[1]));
    assert!(!may_resume(&changed(&nodes[0], |rw| rw.promised = NEXT_TERM)));
    assert!(!may_resume(&changed(&nodes[0], |rw| rw.members.epoch = NEXT_TERM)));
    assert!(!may_resume(&changed(&nodes[0], |rw| rw.id = id(9))));
}

#[test]
fn f2_a_member_that_knows_a_successor_objects() {
    let nodes = cluster(3, 1);
    let changes: [fn(&mut NodeView); 3] =
        [|peer| peer.promised = NEXT_TERM, |peer| peer.epoch = NEXT_TERM, |peer| peer.role = NodeRole::Rw];
    for change in changes {
        let mut peers = [nodes[1].clone(), changed(&nodes[2], change)];
        assert_eq!(objection_of(&nodes[0], &peers), Some(Objection::Superseded));
        peers[1].cluster_id = Some(id(9));
        assert_eq!(objection_of(&nodes[0], &peers), None, "it belongs to another cluster");
    }
}

#[test]
fn f2_a_moved_rw_resumes_once_the_links_to_its_old_address_are_dead() {
    let mut nodes = cluster(2, 1);
    let moved = copy_of(&nodes[0]);
    assert_eq!(objection_of(&moved, &nodes[1..]), Some(Objection::Superseded));
    nodes[1].lease_expired = true;
    assert_eq!(objection_of(&moved, &nodes[1..]), None);
}

proptest! {
    #[test]
    fn f2_only_a_missing_committed_record_is_a_rollback(end in 1..9u64, committed in 1..9u64, fsync_off: bool) {
        let mut nodes = cluster(2, 1);
        nodes[0].fsync_off = fsync_off;
        set_log(&mut nodes[0], 1, end);
        set_log(&mut nodes[1], committed, 10);
        let expected = (end < committed && !fsync_off).then_some(Objection::RolledBack);
        prop_assert_eq!(objection_of(&nodes[0], &nodes[1..]), expected);
    }
}

#[test]
fn f3_a_rolled_back_rw_takes_a_new_id_even_if_it_is_also_superseded() {
    let mut nodes = cluster(3, 1);
    nodes[1].promised = NEXT_TERM;
    assert!(!objection_of(&nodes[0], &nodes[1..]).unwrap().needs_new_id());
    set_log(&mut nodes[2], 200, 200);
    assert!(objection_of(&nodes[0], &nodes[1..]).unwrap().needs_new_id());
}

#[test]
fn f3_a_copy_of_the_rw_yields_to_the_original_or_its_ros() {
    let nodes = cluster(3, 1);
    assert_eq!(objection_of(&copy_of(&nodes[0]), &nodes), Some(Objection::DuplicateId));
    assert!(Objection::DuplicateId.needs_new_id());
    assert!(objection_of(&copy_of(&nodes[0]), &nodes[1..]).is_some());
}

#[test]
fn f17_only_a_second_voter_of_its_own_cluster_stops_a_lone_copy() {
    let voter = cluster(3, 1).remove(1);
    let non_voter = changed(&voter, |ro| ro.keeps_log = false);
    let beside_lone_rw = changed(&non_voter, |ro| ro.members = members(1));
    let foreign = changed(&voter, |ro| ro.cluster_id = Some(id(9)));
    let callers = [&voter, &non_voter, &beside_lone_rw, &foreign, &empty(1)];
    for (assumption, expected) in [
        (Assumption::OnlyVoter(voter.cluster_id.unwrap()), [true, true, false, false, false]),
        (Assumption::NoCluster, [true, true, true, true, false]),
    ] {
        let listener = changed(&NodeView::default(), |node| node.cluster_id = assumption.cluster_id());
        assert_eq!(Assumption::of(&listener), Some(assumption));
        assert_eq!(callers.map(|ro| assumption.is_refuted_by(ro.into())), expected);
    }
    assert_eq!(Assumption::of(&voter), None);
}
