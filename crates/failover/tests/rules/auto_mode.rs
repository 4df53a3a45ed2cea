//! The commit mode follows the voters, and then only `--force` loses a write (F28).

use headwater_failover::commit_mode::{EpochMode, auto_mode};
use headwater_failover::membership::{Removal, plan_removal};
use headwater_failover::promotion::{Mode, Refusal};
use headwater_failover::quorum::Quorum;
use headwater_failover::startup::expected_voters;
use headwater_failover::{NodeRole, NodeView, permitted_method, withdraw_permit};
use headwater_protocol::CommitChoice::{Auto, Fixed};
use headwater_protocol::CommitMode::{Flushed, Local, Received};
use headwater_protocol::annotations::Annotations;
use headwater_protocol::election::{ElectionMethod, ElectionPermit};

use crate::fixtures::{FIRST, changed, cluster, empty, log, members, promote};

/// A cluster that waits for `k` ROs, whose RW has recorded this about `auto`.
fn cluster_with(n: usize, k: u8, commit_auto: Option<bool>) -> Vec<NodeView> {
    let mut nodes = cluster(n, 0);
    for node in &mut nodes {
        node.commit = Some(if k == 0 { Local } else { Flushed(k) });
        log(node).annotations.commit_auto = commit_auto;
    }
    nodes
}

#[test]
fn f28_a_majority_of_the_voters_can_elect_and_commit() {
    assert_eq!([1, 2, 3, 4, 5, 6, 7].map(|voters| auto_mode(voters).replicas()), [0, 1, 1, 1, 2, 2, 3]);
    assert_eq!(auto_mode(64), Flushed(16));
    for voters in [3, 5, 7] {
        let quorum = Quorum::new(members(voters), Some(auto_mode(voters)));
        assert!(quorum.could_elect(voters / 2 + 1) && !quorum.could_elect(voters / 2), "{voters}");
    }
    assert!(!Quorum::new(members(2), Some(auto_mode(2))).could_elect(1));
}

#[test]
fn f28_only_a_mode_that_was_never_chosen_follows_the_voters() {
    let unrecorded = Annotations::default();
    let pinned = Annotations { commit_pinned: true, ..Annotations::default() };
    let chosen = Annotations { commit_auto: Some(false), ..Annotations::default() };
    let never_chosen = EpochMode::stored(Local, &unrecorded);
    assert_eq!(never_chosen.due_change(3), Some(EpochMode::chosen(Auto, 3)));
    assert_eq!(never_chosen.with_setting(Some(Auto), 3), never_chosen, "the RW first waits for its members");
    assert_eq!(never_chosen.with_setting(Some(Fixed(Local)), 3).due_change(3), None);
    for (mode, annotations) in [(Local, &pinned), (Local, &chosen), (Received(1), &unrecorded)] {
        assert_eq!(EpochMode::stored(mode, annotations).due_change(5), None, "{mode} {annotations:?}");
    }
    let waiting_for_peers = EpochMode::chosen(Auto, 2);
    assert_eq!(waiting_for_peers.due_change(1), None);
}

#[test]
fn f28_a_silent_peer_is_expected_to_vote() {
    let peers = ["host1", "host2", "host3"].map(String::from);
    let responses = [empty(1), changed(&empty(2), |node| node.keeps_log = false)];
    assert_eq!(expected_voters(&peers, &responses), 3);
    assert_eq!(expected_voters(&peers[1..2], &responses), 1);
}

#[test]
fn f28_only_force_promotes_a_node_that_may_lack_writes() {
    let is_refused =
        |nodes: &[NodeView]| matches!(promote(Mode::Failover, None, nodes), Err(Refusal::MayLoseWrites(_)));
    for commit_auto in [Some(true), None] {
        let mut nodes = cluster_with(3, 0, commit_auto);
        assert!(is_refused(&nodes[1..]));
        assert!(matches!(promote(Mode::Election, Some("n1"), &nodes[1..]), Err(Refusal::MayLoseWrites(_))));
        assert!(promote(Mode::Forced, None, &nodes[1..]).unwrap().may_lose_writes);
        assert!(promote(Mode::Switchover, None, &nodes).unwrap().lossless);
        // The last RW is back after a power loss.
        nodes[0].role = NodeRole::Ro;
        log(&mut nodes[0]).doubt = Some(FIRST);
        assert!(promote(Mode::Election, Some("n0"), &nodes).is_ok());
        assert!(is_refused(&nodes[..2]), "the absent member may have succeeded it");
    }
    let mut with_setting = cluster_with(3, 0, None);
    log(&mut with_setting[1]).commit_setting = Some(Local);
    assert!(!is_refused(&with_setting[1..]) && !is_refused(&cluster_with(3, 0, Some(false))[1..]));

    let mut changing = cluster_with(3, 1, Some(true));
    assert!(!promote(Mode::Failover, None, &changing[1..]).unwrap().may_lose_writes);
    changing.iter_mut().flat_map(|node| &mut node.members.nodes).for_each(|member| member.counts = false);
    assert!(is_refused(&changing[1..]), "the earlier writes may not meet the mode yet");
}

#[test]
fn f28_the_rw_continues_alone_only_if_the_last_voter_is_down() {
    let auto = |voters| EpochMode::chosen(Auto, voters);
    let chosen = EpochMode::chosen(Fixed(Flushed(1)), 2);
    for (commit, members, attached, is_forced, expected) in [
        (auto(3), 3, 1, false, Removal::AfterCatchUp),
        (auto(3), 3, 1, true, Removal::AfterCatchUp),
        (auto(3), 3, 0, false, Removal::AfterCatchUp),
        (auto(3), 3, 0, true, Removal::InNextEpoch(auto(2))),
        (auto(2), 2, 0, false, Removal::IfDown(auto(1))),
        (auto(2), 2, 0, true, Removal::InNextEpoch(auto(1))),
        (auto(5), 5, 3, false, Removal::InNextEpoch(auto(4))),
        (auto(5), 5, 2, false, Removal::AfterCatchUp),
        (auto(5), 3, 0, false, Removal::InNextEpoch(auto(2))),
        (auto(1), 2, 0, false, Removal::AfterCatchUp),
        (chosen, 2, 0, false, Removal::AfterCatchUp),
        (chosen, 2, 0, true, Removal::InNextEpoch(chosen)),
    ] {
        assert_eq!(
            plan_removal(commit, members, attached, is_forced),
            expected,
            "{commit:?} {members} {attached}"
        );
    }
}

#[test]
fn f25_one_node_that_knows_of_a_withdrawal_prevents_an_election() {
    let permit = ElectionPermit::new(FIRST, ElectionMethod::Voters);
    let mut nodes = cluster(3, 1);
    nodes.iter_mut().for_each(|node| log(node).annotations.election_permit = Some(permit));
    assert_eq!(permitted_method(nodes[1..].iter()), Some(ElectionMethod::Voters));
    nodes[2].members.revision += 1;
    log(&mut nodes[2]).annotations.election_permit = Some(withdraw_permit(permit, FIRST));
    assert_eq!(permitted_method(nodes[1..].iter()), None);
}
