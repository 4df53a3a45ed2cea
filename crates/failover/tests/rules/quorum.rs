//! Whose promises a promotion needs.

use headwater_failover::promotion::{Mode, Refusal};
use headwater_failover::quorum::Quorum;
use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::CommitMode::{Applied, Flushed, Local, Received};
use headwater_protocol::Epoch;

use crate::fixtures::*;

#[test]
fn f4_a_quorum_is_exactly_a_set_that_intersects_every_commit() {
    for (n, k) in sizes() {
        let nodes = cluster(n, k);
        let quorum = Quorum::of(nodes.iter());
        for promised in 0..1u32 << n {
            let mut commits = (0..1u32 << n).filter(|copies| copies.count_ones() as usize == k + 1);
            let intersects = commits.all(|copies| copies & promised != 0);
            assert_eq!(
                quorum.is_met_by(subset(&nodes, promised).iter()),
                intersects,
                "{n}, {k}, {promised:b}"
            );
        }
    }
}

#[test]
fn f4_the_quorum_follows_the_commit_mode() {
    let needed_ros = |commit| {
        let ros: Vec<_> = cluster(4, 1)[1..].iter().map(|ro| changed(ro, |ro| ro.commit = commit)).collect();
        (0..=3).find(|count| Quorum::of(ros.iter()).is_met_by(ros.iter().take(*count)))
    };
    assert_eq!(needed_ros(Some(Local)), Some(0));
    assert_eq!(needed_ros(Some(Received(1))), Some(3));
    assert_eq!(needed_ros(Some(Flushed(2))), Some(2));
    assert_eq!(needed_ros(Some(Applied(3))), Some(1));
    assert_eq!(needed_ros(Some(Received(4))), None, "the RW must promise too");
    assert_eq!(needed_ros(None), Some(3), "it may have been any mode");
}

#[test]
fn f4_the_latest_list_of_any_node_applies() {
    let mut nodes = cluster(4, 1);
    nodes[1].members = members(2);
    assert!(promote(Mode::Failover, None, &nodes[1..2]).is_ok(), "it knows no other RO");
    let (commit, missing) = (Some(Received(1)), vec!["n3 at host3".into()]);
    let refusal = Refusal::NoQuorum { promised: 2, needed: 3, members: 4, commit, missing };
    assert_eq!(plan(Mode::Failover, None, &nodes[1..3]), Err(refusal));
    nodes[3] = empty(9);
    let quorum = Quorum::of(nodes.iter());
    assert!(quorum.is_met_by(nodes[..3].iter()), "the previous RW counts like any member");
    assert!(!quorum.is_met_by(nodes[1..].iter()), "a non-member does not count");
}

#[test]
fn f4_the_commit_mode_of_the_latest_epoch_applies() {
    let mut nodes = cluster(4, 3);
    (nodes[2].epoch, nodes[2].commit) = (FIRST.next(), None);
    let unknown = Quorum::of(nodes[1..3].iter());
    assert_eq!((unknown.commit, unknown.size(), unknown.fences()), (None, 3, false));
    (nodes[0].epoch, nodes[0].commit) = (FIRST.next(), Some(Received(2)));
    let known = Quorum::of(nodes[..3].iter());
    assert!(known.fences() && known.is_met_by(nodes[1..3].iter()));
    assert!(!known.is_met_by(nodes[1..2].iter()));
}

#[test]
fn f4_a_member_that_joins_between_survey_and_promise_is_needed() {
    let attempt = plan(Mode::Failover, None, &cluster(2, 1)[1..]).unwrap();
    let choice = attempt.choose(&promises(&cluster(3, 1)[1..2]));
    assert!(matches!(choice, Err(Refusal::NoQuorum { promised: 1, needed: 2, .. })), "{choice:?}");
}

#[test]
fn f4_a_joining_member_does_not_make_a_quorum_with_a_stale_rw() {
    // The other members have not heard of it, and may have promoted one of themselves.
    for n in [3, 4] {
        let mut nodes = cluster(n, 1);
        nodes.iter_mut().for_each(|node| node.members.nodes[1].counts = false);
        assert!(matches!(promote(Mode::Failover, None, &nodes[..2]), Err(Refusal::NoQuorum { .. })));
        assert!(promote(Mode::Failover, None, &nodes[1..]).is_ok());
    }
}

#[test]
fn f4_only_force_waives_the_quorum() {
    let nodes = cluster(3, 1);
    assert!(promote(Mode::Failover, None, &nodes[1..]).unwrap().fenced);
    assert!(!promote(Mode::Forced, None, &nodes[2..]).unwrap().fenced);
    for mode in [Mode::Failover, Mode::Election] {
        assert!(matches!(plan(mode, None, &nodes[2..]), Err(Refusal::NoQuorum { .. })));
    }
}

#[test]
fn f4_a_commit_quorum_suffices_for_an_uncontested_step_down() {
    let mut nodes = cluster(5, 1);
    assert!(promote(Mode::Switchover, None, &nodes[..2]).unwrap().lossless);
    nodes[2].promised = NEXT_TERM;
    assert!(matches!(promote(Mode::Switchover, None, &nodes[..3]), Err(Refusal::NoQuorum { needed: 4, .. })));
}

#[test]
fn f4_with_local_every_node_that_may_serve_must_be_down() {
    let suspects = |mode, nodes: &[_]| plan(mode, None, nodes).unwrap().must_be_down(nodes.iter());
    let mut nodes = cluster(3, 0);
    assert_eq!(suspects(Mode::Failover, &nodes[2..]), ["host0"]);
    assert!(suspects(Mode::Election, &nodes[2..]).is_empty());
    assert!(suspects(Mode::Failover, &cluster(3, 1)[1..]).is_empty());
    nodes[2].promised = NEXT_TERM;
    assert!(suspects(Mode::Failover, &nodes[2..]).contains(&"host1".into()), "it may be a candidate");
}

#[test]
fn f3_a_copy_does_not_promise_for_its_original() {
    let nodes = cluster(3, 1);
    let is_quorum = |other| Quorum::of(nodes.iter()).is_met_by([&nodes[1], &other].into_iter());
    assert!(!is_quorum(nodes[1].clone()));
    assert!(!is_quorum(copy_of(&nodes[2])));
    assert!(!is_quorum(changed(&nodes[2], |wiped| wiped.id = id(9))));
    assert!(is_quorum(changed(&nodes[2], |renamed| renamed.name = "new".into())));
    assert!(is_quorum(changed(&copy_of(&nodes[2]), |moved| moved.name = "n2".into())));
}

#[test]
fn f3_a_rolled_back_rw_counts_toward_no_quorum() {
    let mut nodes = cluster(3, 1);
    nodes[0].role = NodeRole::Ro;
    assert!(promote(Mode::Failover, None, &nodes[..2]).is_ok());
    set_log(&mut nodes[0], 50, 50);
    assert!(matches!(promote(Mode::Failover, None, &nodes[..2]), Err(Refusal::NoQuorum { promised: 1, .. })));
}

#[test]
fn f3_the_list_of_a_node_with_a_new_id_does_not_apply() {
    let mut nodes = cluster(3, 1);
    (nodes[0].id, nodes[0].members) = (id(9), members(2));
    nodes[0].members.epoch = NEXT_TERM;
    assert_eq!(Quorum::of(nodes.iter()).members, members(3));
}

#[test]
fn f5_terms_are_skipped_only_where_quorums_can_split() {
    for (n, k) in [(2, 0), (3, 0), (3, 1), (5, 2)] {
        let nodes = cluster(n, k);
        assert!(!Quorum::of(nodes.iter()).can_split(), "{n}, {k}");
        assert_eq!(plan(Mode::Forced, None, &nodes[n - 1..]).unwrap().pledge().epoch, NEXT_TERM, "{n}, {k}");
    }
}

#[test]
fn f17_copies_alone_are_no_quorum_of_a_list_that_is_too_short_to_commit() {
    for (n, k, copies, is_allowed) in [(1, 1, 1, false), (2, 2, 2, false), (2, 2, 1, true), (2, 1, 2, true)] {
        let mut nodes = cluster(n, k);
        nodes[0].role = NodeRole::Ro;
        nodes[..copies].iter_mut().for_each(|node| log(node).doubt = Some(Epoch::MAX));
        let mut blank = NodeView::default();
        (blank.id, blank.address, blank.keeps_log) = (id(9), "blank".into(), true);
        blank.log = Default::default();
        start_epoch(&mut blank, Epoch::NONE, 0);
        nodes.push(blank);
        match promote(Mode::Failover, None, &nodes) {
            Err(Refusal::CopiedMemberList(_)) => assert!(!is_allowed, "{n} {k} {copies}"),
            result => assert!(is_allowed && result.is_ok(), "{n} {k} {copies}: {result:?}"),
        }
        assert!(promote(Mode::Forced, None, &nodes).is_ok());
    }
}
