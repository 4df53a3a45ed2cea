//! Whom an election promotes (F15), and how long an attempt waits for a slow node.

use std::time::Duration;

use headwater_failover::election::{Elector, Nomination, Position};
use headwater_failover::promotion::{Choice, Mode, RESTART_GRACE, Refusal, Survey};
use headwater_failover::{NodeRole, NodeView, PromotionAttempt};

use crate::fixtures::{cluster, id, log, plan, promises, set_log};

/// Three ROs. Node 0 was the RW, and has records that it never committed.
fn after_step_down(k: usize) -> Vec<NodeView> {
    let mut nodes = cluster(3, k);
    nodes[0].role = NodeRole::Ro;
    set_log(&mut nodes[0], 100, 200);
    nodes
}

/// The nomination of node 1.
fn nominate(elector: &Elector, nodes: &[NodeView]) -> Result<Nomination, Refusal> {
    let published =
        Vec::from_iter(nodes.iter().map(|node| Position::new(node.id, node.epoch, node.received)));
    elector.nominate(nodes.iter().find(|node| node.id == id(1)).unwrap(), nodes, &published)
}

fn elect(elector: &Elector, nodes: &[NodeView]) -> Result<Choice, Refusal> {
    let request = nominate(elector, nodes)?.request;
    PromotionAttempt::plan(&request, Survey::new(nodes.into()), id(99))?.choose(&promises(nodes))
}

fn winner(elector: &Elector, nodes: &[NodeView]) -> String {
    elect(elector, nodes).unwrap().candidate.node.name
}

#[test]
fn f15_a_better_node_wins_unless_it_cannot_serve() {
    let mut elector = Elector::default();
    assert_eq!(winner(&elector, &after_step_down(1)), "n0");
    let faults: [fn(&mut NodeView); 4] = [
        |node| node.etcd_failing = true,
        |node| node.disk_full = true,
        |node| node.disk_slow = true,
        |node| node.disk_wait = Duration::MAX,
    ];
    for fault in faults {
        let mut nodes = after_step_down(1);
        fault(&mut nodes[0]);
        let choice = elect(&elector, &nodes).unwrap();
        assert_eq!((&*choice.candidate.node.name, &choice.skipped[..]), ("n1", &["n0".to_owned()][..]));
    }
    // For a reason that its status does not show.
    for expected in ["n1", "n0"] {
        elector.attempts(&nominate(&elector, &after_step_down(1)).unwrap().request);
        assert_eq!(winner(&elector, &after_step_down(1)), expected);
    }
}

#[test]
fn f15_no_node_is_skipped_that_alone_may_have_an_acknowledged_write() {
    let (mut weaker_write, mut restarted) = (after_step_down(1), after_step_down(1));
    set_log(&mut weaker_write[0], 150, 200);
    (log(&mut restarted[2]).catching_up, restarted[2].uptime) = (true, RESTART_GRACE);
    let no_quorum = after_step_down(1)[..2].to_vec();
    for mut nodes in [after_step_down(0), weaker_write, restarted, no_quorum] {
        nodes[0].etcd_failing = true;
        let result = elect(&Elector::default(), &nodes);
        assert!(matches!(result, Err(Refusal::Behind { .. })), "{result:?}");
    }
}

#[test]
fn f15_a_node_with_a_bad_disk_is_nominated_if_it_cannot_be_skipped() {
    let mut ros = cluster(3, 1).split_off(1);
    ros[1].disk_slow = true;
    assert_eq!(winner(&Elector::default(), &ros), "n1");
    set_log(&mut ros[1], 100, 200);
    assert_eq!(winner(&Elector::default(), &ros), "n2");
}

#[test]
fn f15_an_isolated_node_does_not_take_the_key_and_a_full_one_goes_last() {
    let (elector, mut ros) = (Elector::default(), cluster(3, 1).split_off(1));
    assert!(matches!(nominate(&elector, &ros[..1]), Err(Refusal::NoQuorum { .. })));
    assert_eq!(nominate(&elector, &ros).unwrap().rank, 0);
    ros[0].disk_full = true;
    assert_eq!(nominate(&elector, &ros).unwrap().rank, 1);
}

#[test]
fn an_attempt_waits_for_a_slow_node_as_long_as_that_is_useful() {
    let promise_timeout = |ros: &[NodeView], promised: usize| {
        let attempt = plan(Mode::Election, Some("n1"), ros).unwrap();
        attempt.promise_timeout(&promises(&ros[..promised]), &Vec::from_iter(&ros[promised..]))
    };
    let mut ros = cluster(4, 2).split_off(1);
    assert_eq!(promise_timeout(&ros, 1), None, "the quorum needs it");
    let spare = promise_timeout(&ros, 2).unwrap();
    assert!(promise_timeout(&cluster(4, 0)[1..], 2).unwrap() > spare, "`local`");
    set_log(&mut ros[2], 150, 150);
    assert!(promise_timeout(&ros, 2).unwrap() > spare, "it has committed more");
}

#[test]
fn f15_a_preempted_rw_that_returns_with_a_longer_log_is_skipped() {
    let request = nominate(&Elector::default(), &cluster(3, 1)).unwrap().request;
    let nodes = after_step_down(1);
    let attempt = PromotionAttempt::plan(&request, Survey::new(nodes.clone()), id(99)).unwrap();
    assert_eq!(attempt.choose(&promises(&nodes)).unwrap().skipped, ["n0"]);
}
