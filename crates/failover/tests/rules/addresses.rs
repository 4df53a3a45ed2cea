//! F24.

use std::time::Duration;

use headwater_failover::promotion::{Mode, RESTART_GRACE, Refusal};
use headwater_failover::{
    DrillDetector, EtcdAccess, NodeRole, NodeView, StartingNode, addresses_to_ask, is_isolated, is_same_list,
};
use headwater_protocol::replication::{Members, is_unknown_address, unknown_address};
use headwater_protocol::{CommitMode, Epoch};

use crate::fixtures::*;

/// Node 1 at a new address, with `peers` that name no stored address.
fn moved() -> StartingNode<'static> {
    StartingNode { id: id(1), name: "n1", address: "far1", configured: &[], has_peers: true, is_copy: false }
}

fn known_addresses(node: StartingNode<'_>) -> Vec<String> {
    let list = node.confirm_addresses(&members(3));
    assert!(is_same_list(&list, &members(3)));
    assert_eq!(node.confirm_addresses(&list), list);
    list.nodes
        .into_iter()
        .map(|member| member.address)
        .filter(|address| !is_unknown_address(address))
        .collect()
}

/// The view of `node` after it has restarted at a new address.
fn after_move(node: &NodeView) -> NodeView {
    changed(node, |node| {
        node.address = node.address.replace("host", "far");
        node.advertised.clone_from(&node.address);
        node.members = moved().confirm_addresses(&node.members);
        node.upstream = node.upstream.as_ref().map(|_| unknown_address(id(0)));
        node.role = NodeRole::Ro;
        node.attached = false;
    })
}

#[test]
fn f24_a_moved_node_keeps_only_the_addresses_in_its_settings() {
    let none = [""; 0];
    assert_eq!(known_addresses(moved()), none);
    assert_eq!(known_addresses(StartingNode { has_peers: false, is_copy: true, ..moved() }), none);
    let configured = ["far1".to_owned(), "host2".to_owned()];
    assert_eq!(known_addresses(StartingNode { configured: &configured, ..moved() }), ["host2"]);
    // Another member's address is not this node's place.
    assert_eq!(known_addresses(StartingNode { address: "host2", ..moved() }), none);
    assert_eq!(known_addresses(StartingNode { address: "host2", name: "n2", ..moved() }), none);
    // A non-voter cannot tell whether it has moved.
    assert_eq!(known_addresses(StartingNode { id: id(7), name: "reader", ..moved() }), none);
}

#[test]
fn f24_other_nodes_keep_the_stored_addresses() {
    let in_place = StartingNode { address: "host1", is_copy: true, ..moved() };
    for node in [
        in_place,
        StartingNode { id: id(7), ..in_place },
        StartingNode { name: "renamed", ..in_place },
        StartingNode { has_peers: false, ..moved() },
    ] {
        assert_eq!(known_addresses(node), ["host0", "host1", "host2"], "{node:?}");
    }
}

#[test]
fn f24_the_settings_are_asked_only_for_unknown_addresses() {
    let configured = ["far0".to_owned(), "host2".to_owned()];
    let mut list = members(3);
    assert_eq!(addresses_to_ask(list.nodes.iter(), &configured), ["host0", "host1", "host2"]);
    list.nodes[0].address = unknown_address(id(0));
    assert_eq!(addresses_to_ask(list.nodes.iter(), &configured), ["far0", "host2", "host1"]);
}

#[test]
fn f24_lists_may_differ_only_in_unknown_addresses() {
    let changes: [fn(&mut Members); 6] = [
        |list| list.revision += 1,
        |list| list.nodes.truncate(2),
        |list| list.nodes[1].node = id(7),
        |list| list.nodes[1].name = "other".into(),
        |list| list.nodes[1].address = "far1".into(),
        |list| list.nodes[1].counts = false,
    ];
    for change in changes {
        let mut list = members(3);
        change(&mut list);
        assert!(!is_same_list(&list, &members(3)), "{list:?}");
    }
}

/// With `local`, only a refused connection shows that the RW is down (F4).
#[test]
fn f24_an_rw_with_an_unknown_address_may_be_alive() {
    let nodes = cluster(3, 0);
    let must_be_down =
        |nodes: &[NodeView]| plan(Mode::Failover, None, nodes).unwrap().must_be_down(nodes.iter());
    assert_eq!(must_be_down(&[after_move(&nodes[1])]), [unknown_address(id(0))]);
    assert_eq!(must_be_down(&[after_move(&nodes[1]), nodes[2].clone()]), ["host0"]);
    let outdated = changed(&nodes[2], |ro| {
        ro.members.revision -= 1;
        ro.epoch = Epoch::NONE;
    });
    assert_eq!(must_be_down(&[after_move(&nodes[1]), outdated]), [unknown_address(id(0))]);

    // After an aborted promotion, every member must respond or be down.
    let all =
        Vec::from_iter(nodes.iter().map(|node| changed(&after_move(node), |ro| ro.promised = NEXT_TERM)));
    assert_eq!(must_be_down(&all), [""; 0]);
    assert_eq!(must_be_down(&all[..2]), [unknown_address(id(2))]);
}

#[test]
fn f24_a_renamed_copy_does_not_take_an_unknown_address() {
    let nodes = cluster(3, 1);
    let moved = [after_move(&nodes[1]), after_move(&nodes[2])];
    assert!(promote(Mode::Failover, None, &moved).is_ok());
    assert!(promote(Mode::Failover, None, &[moved[0].clone(), copy_of(&moved[1])]).is_err());
}

#[test]
fn f24_a_local_rw_that_can_ask_no_member_is_isolated() {
    let rw = |n, k| after_move(&cluster(n, k)[0]);
    assert!(is_isolated(&rw(3, 0), &[]));
    assert!(!is_isolated(&rw(3, 0), &["far1".into()]));
    assert!(!is_isolated(&rw(3, 1), &[]));
    assert!(!is_isolated(&rw(1, 0), &[]));
    let promoted = changed(&rw(3, 0), |rw| rw.members.nodes[0].address = "far0".into());
    assert!(!is_isolated(&promoted, &[]));
}

/// The same for a copy of its directory under a new name.
fn after_rename(node: &NodeView) -> NodeView {
    changed(&after_move(node), |node| {
        node.name += "-new";
        log(node).doubt = Some(Epoch::MAX);
    })
}

#[test]
fn f3_renamed_members_are_a_quorum_if_all_members_have_moved_and_promise() {
    for (n, k) in sizes() {
        for renamed in 1..1 << n {
            let mut nodes = cluster(n, k);
            for (index, node) in nodes.iter_mut().enumerate() {
                *node = if renamed >> index & 1 == 1 { after_rename(node) } else { after_move(node) };
                node.commit = Some(CommitMode::Flushed(k as u8));
                log(node).doubt = Some(Epoch::MAX);
            }
            for mode in [Mode::Resume, Mode::Election] {
                let choice = promote(mode, None, &nodes).unwrap();
                assert!(choice.fenced && !choice.may_lose_writes, "{n} {k} {renamed:b} {mode:?}");
            }
        }
        let nodes = Vec::from_iter(cluster(n, k).iter().map(after_rename));
        let attempt = plan(Mode::Election, None, &nodes).unwrap();
        assert!(attempt.choose(&promises(&nodes[1..])).is_err(), "{n} {k}: one has not promised");
    }
}

#[test]
fn f11_a_cluster_that_has_moved_with_its_rw_neither_waits_nor_reports_a_loss() {
    let restarted = |node: &NodeView| changed(node, |node| log(node).catching_up = true);
    let copied = |node: &NodeView| changed(&after_move(node), |node| log(node).doubt = Some(Epoch::MAX));
    for (n, k) in sizes() {
        for relocate in [copied, after_rename] {
            let nodes = Vec::from_iter(cluster(n, k).iter().map(|node| restarted(&relocate(node))));
            for mode in [Mode::Resume, Mode::Election] {
                assert!(!promote(mode, None, &nodes).unwrap().may_lose_writes, "{n} {k} {mode:?}");
            }
        }
    }

    // In each case, the RW's copy may lack a write that an RO has forgotten.
    let changes: [fn(&mut [NodeView]); 5] = [
        |nodes| log(&mut nodes[1]).doubt = None,
        |nodes| set_log(&mut nodes[1], 200, 200),
        |nodes| nodes[1].members.epoch = FIRST.next(),
        |nodes| nodes[0].fsync_off = true,
        |nodes| {
            nodes[0].name += "-new";
            log(&mut nodes[0]).doubt = Some(FIRST);
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut nodes = Vec::from_iter(cluster(3, 1).iter().map(|node| restarted(&copied(node))));
        nodes.iter_mut().for_each(|node| node.uptime = RESTART_GRACE);
        change(&mut nodes);
        assert!(promote(Mode::Election, None, &nodes).unwrap().may_lose_writes, "case {case}");
    }
}

#[test]
fn f3_a_renamed_copy_does_not_stand_in_for_a_member_beside_nodes_that_have_not_moved() {
    let mut nodes = cluster(3, 1);
    nodes[0].role = NodeRole::Ro;
    log(&mut nodes[0]).doubt = Some(FIRST);
    nodes[1] = after_rename(&nodes[1]);
    assert!(matches!(promote(Mode::Election, None, &nodes), Err(Refusal::InDoubt { .. })));
    nodes[0] = after_rename(&nodes[0]);
    assert!(matches!(promote(Mode::Election, None, &nodes), Err(Refusal::NoQuorum { .. })));
}

#[test]
fn f3_a_renamed_copy_of_the_rw_neither_fences_it_nor_has_its_whole_log() {
    for k in [0, 1] {
        let mut nodes = cluster(3, k);
        nodes[0] = changed(&copy_of(&nodes[0]), |copy| copy.role = NodeRole::Ro);
        let attempt = plan(Mode::Failover, None, &nodes).unwrap();
        let suspects: &[&str] = if k == 0 { &["host0"] } else { &[] };
        assert_eq!(attempt.must_be_down(nodes.iter()), suspects);
        assert!(!attempt.choose(&promises(&nodes)).unwrap().lossless);
    }
}

#[test]
fn f24_only_a_node_whose_peers_name_no_member_may_be_in_a_drill() {
    let may_be_in_drill = |node: StartingNode<'_>| node.may_be_in_drill(&node.confirm_addresses(&members(3)));
    let non_voter = StartingNode { id: id(7), name: "reader", ..moved() };
    assert!(may_be_in_drill(moved()));
    assert!(may_be_in_drill(StartingNode { is_copy: true, ..non_voter }));
    assert!(!may_be_in_drill(non_voter));
    assert!(!may_be_in_drill(StartingNode { address: "host1", is_copy: true, ..moved() }));
    assert!(!may_be_in_drill(StartingNode { configured: &["host2".to_owned()], ..moved() }));
    assert!(!may_be_in_drill(StartingNode { has_peers: false, is_copy: true, ..moved() }));
}

/// The decisions for what etcd shows in consecutive TTLs. `None` is an outage of etcd.
fn etcd_access(observations: &[Option<&[&str]>]) -> Vec<EtcdAccess> {
    let ttl = Duration::from_secs(5);
    let mut detector = DrillDetector::default();
    let decide = |(count, running): (u32, &Option<&[&str]>)| match running {
        Some(running) => {
            let running = Vec::from_iter(running.iter().map(ToString::to_string));
            detector.observe(&running, &["far1".to_owned()], ttl * count, ttl)
        }
        None => detector.miss(),
    };
    (0..).zip(observations).map(decide).collect()
}

#[test]
fn f24_a_moved_node_uses_etcd_once_the_old_nodes_have_left_it() {
    use EtcdAccess::*;
    let old: Option<&[&str]> = Some(&["host1"]);
    assert_eq!(etcd_access(&[old, Some(&[])]), [Undecided, Granted]);
    assert_eq!(etcd_access(&[Some(&["host2", "far1"])]), [Granted]);
    assert_eq!(etcd_access(&[old, None, None, old, Some(&[])])[3..], [Undecided, Granted]);
}

#[test]
fn f24_a_drill_stays_out_of_etcd_during_an_outage_of_its_original() {
    use EtcdAccess::*;
    let old: Option<&[&str]> = Some(&["host1"]);
    let access = etcd_access(&[old, old, old, old, Some(&[]), None, Some(&["far1"])]);
    assert_eq!(access[2..], [Undecided, Refused, Refused, Refused, Granted]);
}
