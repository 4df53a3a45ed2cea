//! Promises of ROs that may have lost acknowledged records in a restart (F11).

use std::time::Duration;

use headwater_failover::promotion::{Mode, RESTART_GRACE, Refusal};
use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::{CommitMode, Lsn};

use crate::fixtures::{FIRST, NEXT_TERM, changed, cluster, log, plan, promises, promote, set_log};

/// `n` members, the last of which has just restarted.
fn after_restart(n: usize, commit: CommitMode) -> Vec<NodeView> {
    let mut nodes = cluster(n, commit.replicas().into());
    nodes.iter_mut().for_each(|node| node.commit = Some(commit));
    log(&mut nodes[n - 1]).catching_up = true;
    nodes
}

#[test]
fn f11_a_quorum_with_a_restarted_ro_waits_and_then_guarantees_nothing() {
    for commit in [CommitMode::Received(1), CommitMode::Applied(1)] {
        for mode in [Mode::Failover, Mode::Election] {
            let mut ros = after_restart(3, commit).split_off(1);
            ros[1].uptime = RESTART_GRACE - Duration::from_secs(1);
            // Before any promise, which would keep the RW from resuming.
            assert_eq!(plan(mode, None, &ros), Err(Refusal::Restarted("n2".into())));
            assert!(promote(Mode::Forced, None, &ros).unwrap().may_lose_writes);
            ros[1].uptime = RESTART_GRACE;
            assert!(promote(mode, None, &ros).unwrap().may_lose_writes);
        }
    }
}

#[test]
fn f11_the_wait_counts_from_the_end_of_recovery() {
    let mut ros = after_restart(3, CommitMode::Received(1)).split_off(1);
    ros[1].uptime = RESTART_GRACE * 10;
    log(&mut ros[1]).recovered_ms_ago = Some(0);
    assert_eq!(plan(Mode::Election, None, &ros), Err(Refusal::Restarted("n2".into())));
    log(&mut ros[1]).recovered_ms_ago = Some(RESTART_GRACE.as_millis() as u64);
    assert!(plan(Mode::Election, None, &ros).is_ok());
}

#[test]
fn f11_flushed_commits_survive_a_restart() {
    assert!(
        !promote(Mode::Failover, None, &after_restart(3, CommitMode::Flushed(1))[1..])
            .unwrap()
            .may_lose_writes
    );
}

#[test]
fn f11_a_quorum_without_the_restarted_ro_does_not_wait() {
    let nodes = after_restart(4, CommitMode::Received(2));
    let attempt = plan(Mode::Failover, None, &nodes[1..]).unwrap();
    assert!(!attempt.choose(&promises(&nodes[1..])).unwrap().may_lose_writes);
    assert_eq!(attempt.choose(&promises(&nodes[2..])), Err(Refusal::Restarted("n3".into())));
}

#[test]
fn f11_the_previous_rw_supplies_what_the_ros_lost() {
    let mut nodes = after_restart(3, CommitMode::Received(1));
    nodes.iter_mut().for_each(|node| log(node).catching_up = true);
    nodes[0].role = NodeRole::Ro;
    set_log(&mut nodes[0], 100, 200);
    let choice = promote(Mode::Election, None, &nodes).unwrap();
    assert_eq!((&*choice.candidate.node.name, choice.lossless, choice.may_lose_writes), ("n0", true, false));
}

/// All nodes have restarted. The last RW's log is torn between LSNs 100 and 200, and node 1's log ends at `end`.
fn after_torn_write(end: u64) -> Vec<NodeView> {
    let mut nodes = after_restart(3, CommitMode::Applied(1));
    for node in &mut nodes {
        node.role = NodeRole::Ro;
        node.uptime = Duration::ZERO;
        log(node).catching_up = true;
    }
    log(&mut nodes[0]).doubt = Some(FIRST);
    log(&mut nodes[0]).doubt_limit = Some(Lsn::new(200));
    set_log(&mut nodes[1], 100, end);
    nodes
}

#[test]
fn f11_another_log_supplies_the_torn_record_of_the_previous_rw() {
    let renamed = |node: &NodeView| changed(node, |node| node.name += "-new");
    let in_place = after_torn_write(200);
    let moved = Vec::from_iter(in_place.iter().map(renamed));
    for nodes in [in_place, moved] {
        for mode in [Mode::Resume, Mode::Election] {
            let choice = promote(mode, None, &nodes).unwrap();
            assert_eq!(choice.candidate.node.id, nodes[1].id);
            assert!(choice.fenced && !choice.may_lose_writes, "{choice:?}");
        }
    }
}

#[test]
fn f11_a_torn_record_that_no_promising_node_is_known_to_have_may_be_a_lost_write() {
    let changes: [fn(&mut [NodeView]); 4] = [
        |nodes| set_log(&mut nodes[1], 100, 199),
        |nodes| log(&mut nodes[0]).doubt_limit = None,
        |nodes| nodes[0].fsync_off = true,
        |nodes| nodes[2].members.epoch = NEXT_TERM,
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut nodes = after_torn_write(200);
        change(&mut nodes);
        assert!(matches!(plan(Mode::Election, None, &nodes), Err(Refusal::Restarted(_))), "case {case}");
        nodes.iter_mut().for_each(|node| node.uptime = RESTART_GRACE);
        assert!(promote(Mode::Election, None, &nodes).unwrap().may_lose_writes, "case {case}");
    }

    let nodes = after_torn_write(200);
    let attempt = plan(Mode::Election, None, &nodes).unwrap();
    for promising in [[0, 2], [1, 2]] {
        let promises = promises(&promising.map(|node| nodes[node].clone()));
        assert!(attempt.choose(&promises).is_err(), "{promising:?}");
    }
}

#[test]
fn f11_a_promise_can_reveal_an_epoch_that_began_after_the_survey() {
    let torn = after_torn_write(200);
    let mut intact = after_torn_write(100);
    log(&mut intact[0]).doubt = None;
    log(&mut intact[0]).doubt_limit = None;
    for mut nodes in [torn, intact] {
        let attempt = plan(Mode::Failover, None, &nodes).unwrap();
        assert!(!attempt.choose(&promises(&nodes)).unwrap().may_lose_writes);

        // Node 2 has since followed another RW, acknowledged a write from memory, and restarted.
        nodes[2].members.epoch = NEXT_TERM;
        assert!(matches!(attempt.choose(&promises(&nodes)), Err(Refusal::Restarted(_))));
        nodes.iter_mut().for_each(|node| node.uptime = RESTART_GRACE);
        let choice = attempt.choose(&promises(&nodes)).unwrap();
        assert!(choice.may_lose_writes && !choice.lossless, "{choice:?}");
    }
}

#[test]
fn f11_a_returning_rw_steps_down_only_once_it_can_ship_its_log() {
    let mut nodes = after_restart(2, CommitMode::Received(1));
    assert!(plan(Mode::Failover, None, &nodes).is_ok());
    nodes[1].attached = false;
    assert_eq!(plan(Mode::Failover, None, &nodes), Err(Refusal::Restarted("n1".into())));
}

#[test]
fn f11_an_earlier_rw_lacks_an_epoch_that_a_restarted_ro_has_lost() {
    // Node 1 succeeded node 0, and is down. Node 2 flushed only its member list.
    let mut nodes = after_restart(3, CommitMode::Received(1));
    nodes.remove(1);
    nodes[0].role = NodeRole::Ro;
    nodes[1].members.epoch = NEXT_TERM;
    assert_eq!(plan(Mode::Failover, None, &nodes), Err(Refusal::Restarted("n2".into())));
    nodes[1].uptime = RESTART_GRACE;
    let choice = promote(Mode::Failover, None, &nodes).unwrap();
    assert!(choice.may_lose_writes && !choice.lossless, "{choice:?}");
}
