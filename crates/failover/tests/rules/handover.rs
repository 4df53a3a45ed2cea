//! An RW whose disk stalls its commits passes its role on (F16).

use std::time::Duration;

use headwater_failover::NodeView;
use headwater_failover::election::{Departure, Handover, NoHandover, Position};
use headwater_failover::promotion::Mode;
use headwater_protocol::Lsn;

use crate::fixtures::{FIRST, NEXT_TERM, changed, cluster, log, set_log};

const TTL: Duration = Duration::from_secs(5);

fn with_full_rw(n: usize, k: usize) -> Vec<NodeView> {
    let mut nodes = cluster(n, k);
    (nodes[0].log_cannot_grow, nodes[0].disk_full) = (true, true);
    nodes
}

fn published(nodes: &[NodeView]) -> Vec<Position> {
    nodes.iter().map(|node| Position::new(node.id, node.epoch, node.received)).collect()
}

fn plan(nodes: &[NodeView]) -> Result<Departure, NoHandover> {
    Handover::default().plan(nodes, &published(nodes))
}

fn target(nodes: &[NodeView]) -> Option<String> {
    target_among(nodes, nodes)
}

fn target_among(nodes: &[NodeView], with_etcd: &[NodeView]) -> Option<String> {
    let departure = Handover::default().plan(nodes, &published(with_etcd)).ok()?;
    let Departure::Switchover(request) = departure else { panic!("{departure:?}") };
    assert_eq!(request.mode, Mode::Switchover);
    request.target
}

#[test]
fn f16_a_handover_is_due_after_a_ttl_and_backs_off_until_the_node_has_had_space() {
    let nodes = with_full_rw(3, 1);
    let has_space = changed(&nodes[0], |rw| rw.log_cannot_grow = false);
    let mut handover = Handover::default();
    let attempts = (0..60).filter(|second| {
        let own = if [3, 50].contains(second) { &has_space } else { &nodes[0] };
        handover.is_due(own, TTL, Duration::from_secs(*second))
            && handover.plan(&nodes, &published(&nodes)).is_ok()
    });
    assert_eq!(Vec::from_iter(attempts), [9, 20, 41, 56]);
}

#[test]
fn f16_the_target_is_the_best_ro_that_can_serve() {
    for k in [0, 1] {
        let mut nodes = with_full_rw(3, k);
        nodes[1].received = Lsn::new(100);
        assert_eq!(target(&nodes).as_deref(), Some("host1"));
        assert_eq!(target_among(&nodes, &nodes[2..]).as_deref(), Some("host2"));
        let changes: [fn(&mut NodeView); 2] = [|ro| ro.etcd_failing = true, |ro| ro.disk_slow = true];
        for change in changes {
            let nodes = [nodes[0].clone(), changed(&nodes[1], change), nodes[2].clone()];
            assert_eq!(target(&nodes).as_deref(), Some("host2"));
        }
    }
}

#[test]
fn f16_the_rw_stays_unless_the_next_one_could_commit_without_it() {
    assert_eq!(plan(&with_full_rw(3, 2)), Err(NoHandover::TooFewRos), "commits need every node");
    let mut nodes = with_full_rw(3, 1);
    nodes[0].followers = 1;
    assert_eq!(plan(&nodes[..2]), Err(NoHandover::TooFewRos), "one RO is down");
    assert_eq!(plan(&cluster(3, 1)), Err(NoHandover::HasSpace));
    type Change = fn(&mut NodeView);
    let changes: [(usize, Change, NoHandover); 3] = [
        (1, |ro| ro.disk_full = true, NoHandover::TooFewRos),
        (1, |ro| ro.attached = false, NoHandover::TooFewRos),
        (1, |ro| ro.keeps_log = false, NoHandover::TooFewRos),
    ];
    for (case, (node, change, expected)) in changes.into_iter().enumerate() {
        let mut nodes = with_full_rw(3, 1);
        change(&mut nodes[node]);
        assert_eq!(plan(&nodes), Err(expected), "case {case}");
    }
}

#[test]
fn w12_the_rw_stays_if_every_successor_would_reject_appends_too() {
    let mut nodes = with_full_rw(3, 1);
    nodes[2].lacks_rw_space = true;
    assert_eq!(target(&nodes).as_deref(), Some("host1"));
    nodes[1].lacks_rw_space = true;
    assert_eq!(plan(&nodes), Err(NoHandover::NoTarget));
}

#[test]
fn f16_an_ro_that_is_cut_off_from_the_rw_can_follow_the_next_one() {
    let mut nodes = with_full_rw(3, 1);
    (nodes[0].followers, nodes[2].attached, log(&mut nodes[2]).attach_failing) = (1, false, true);
    assert_eq!(target(&nodes).as_deref(), Some("host1"), "it responds");
    assert_eq!(target_among(&nodes[..2], &nodes).as_deref(), Some("host1"), "only etcd shows it");
}

#[test]
fn f16_a_silent_ro_does_not_count_if_it_was_last_seen_full() {
    let (mut nodes, mut handover) = (with_full_rw(3, 1), Handover::default());
    let with_etcd = published(&nodes);
    for is_full in [true, false] {
        (nodes[2].attached, nodes[2].disk_full) = (false, is_full);
        assert_eq!(handover.plan(&nodes, &with_etcd), Err(NoHandover::TooFewRos));
        assert_eq!(handover.plan(&nodes[..2], &with_etcd).is_err(), is_full);
    }
}

#[test]
fn f16_a_stalled_switchover_ends_the_role_only_if_an_election_is_safe() {
    let nodes = with_full_rw(3, 1);
    assert!(Handover::resigns_if_stalled(&nodes[0], FIRST));
    assert!(!Handover::resigns_if_stalled(&nodes[1], FIRST), "it has stepped down");
    assert!(
        !Handover::resigns_if_stalled(&changed(&nodes[0], |rw| rw.epoch = NEXT_TERM), FIRST),
        "rolled back"
    );
    assert!(!Handover::resigns_if_stalled(&with_full_rw(3, 0)[0], FIRST), "`local`");
}

#[test]
fn f16_an_rw_that_cannot_connect_to_its_ros_resigns_unless_that_could_lose_writes() {
    for (k, followers, expected) in [
        (0, 2, Err(NoHandover::NoTarget)),
        (1, 2, Ok(Departure::Resign)),
        (1, 1, Ok(Departure::Resign)),
        (1, 0, Err(NoHandover::NoTarget)),
        (2, 2, Err(NoHandover::TooFewRos)),
    ] {
        let mut nodes = with_full_rw(3, k);
        nodes[0].followers = followers;
        assert_eq!(Handover::default().plan(&nodes[..1], &published(&nodes)), expected, "{k} {followers}");
    }
}

#[test]
fn f16_an_rw_without_etcd_resigns_unless_the_ros_lack_it_too() {
    let mut nodes = with_full_rw(3, 1);
    nodes[0].etcd_failing = true;
    assert_eq!(Handover::default().plan(&nodes, &[]), Ok(Departure::Resign));
    nodes.iter_mut().for_each(|node| node.etcd_failing = true);
    assert_eq!(plan(&nodes), Err(NoHandover::NoEtcd));
}

#[test]
fn f16_slow_flushes_add_up_while_commits_wait_for_them() {
    // A flush of `takes` ms starts every `period` ms.
    let due_at = |takes: u64, period: u64, end| {
        let (mut rw, mut handover) = (cluster(3, 1).remove(0), Handover::default());
        set_log(&mut rw, 100, end);
        (0..60_000).step_by(500).find(|now| {
            rw.disk_wait = Duration::from_millis(if now % period < takes { now % period } else { 0 });
            handover.is_due(&rw, TTL, Duration::from_millis(*now))
        })
    };
    assert_eq!(due_at(u64::MAX, u64::MAX, 200), Some(5000));
    assert_eq!(due_at(4000, 4000, 200), Some(5500));
    assert_eq!(due_at(4000, 5000, 200), Some(6500), "with fast flushes in between");
    assert_eq!(due_at(4000, 20_000, 200), None);
    assert_eq!(due_at(900, 900, 200), None);
    assert_eq!(due_at(u64::MAX, u64::MAX, 100), None, "no write waits");
}

#[test]
fn f16_a_slow_rw_resigns_only_for_a_quorum_with_faster_disks() {
    let with_flushes = |k, ms: &[u64]| {
        let mut nodes = cluster(ms.len(), k);
        nodes.iter_mut().zip(ms).for_each(|(node, ms)| node.disk_latency = Some(Duration::from_millis(*ms)));
        nodes
    };
    for (k, ms, resigns) in [
        (1, [4000, 5, 5], true),
        (1, [4000, 5, 1600], true),
        (1, [4000, 5, 4000], false),
        (1, [4000, 4000, 4000], false),
        (1, [1500, 700, 700], false),
        (2, [4000, 5, 5], false),
        (0, [4000, 5, 5], false),
    ] {
        assert_eq!(plan(&with_flushes(k, &ms)).ok(), resigns.then_some(Departure::Resign), "{k} {ms:?}");
    }
    let mut nodes = with_flushes(1, &[4000, 5, 5, 5]);
    assert!(plan(&nodes[..3]).is_err(), "no promotion quorum");
    log(&mut nodes[3]).catching_up = true;
    assert!(plan(&nodes).is_err(), "an RO has restarted");
}
