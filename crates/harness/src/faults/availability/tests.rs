use headwater_protocol::CommitMode::{Flushed, Local};

use super::*;

/// One change to a healthy cluster, whose RW is node 0.
#[derive(Clone, Copy, Debug)]
enum Change {
    Down(usize),
    FullDisk(usize),
    Cut(usize, usize),
    CutFromClients(usize),
    RoleMovedTo(usize),
    Promotion,
    SharedMemory,
    EtcdDown,
}
use Change::*;

const AUTOMATIC: bool = true;
const MANUAL: bool = false;

fn conditions(nodes: usize, commit: CommitMode, has_elections: bool, changes: &[Change]) -> Conditions {
    let mut conditions = Conditions::healthy(nodes, commit, has_elections);
    for change in changes {
        match *change {
            Down(node) => conditions.abilities[node] = Ability::None,
            FullDisk(node) => conditions.abilities[node] = Ability::PromisesOnly,
            Cut(a, b) => conditions.broken_links.push([a, b]),
            CutFromClients(node) => conditions.cut_from_clients.push(node),
            RoleMovedTo(node) => conditions.rw = node,
            Promotion => conditions.is_promoting = true,
            SharedMemory => conditions.uses_shared_memory = true,
            EtcdDown => {
                conditions.abilities.fill(Ability::None);
                conditions.only_etcd_has_failed = changes.len() == 1;
            }
        }
    }
    conditions
}

#[test]
fn a_cluster_must_serve_if_its_faults_leave_the_quorums() {
    let must_serve = [
        conditions(3, Local, MANUAL, &[Down(1), Down(2)]),
        conditions(3, Flushed(1), MANUAL, &[Down(1)]),
        conditions(3, Flushed(1), MANUAL, &[Down(0), RoleMovedTo(1)]),
        conditions(3, Flushed(1), MANUAL, &[Cut(0, 1), SharedMemory]),
        conditions(3, Flushed(2), MANUAL, &[Cut(1, 2)]),
        conditions(3, Flushed(1), AUTOMATIC, &[Down(0)]),
        conditions(3, Flushed(1), AUTOMATIC, &[Down(0), Promotion, SharedMemory]),
        conditions(3, Flushed(1), AUTOMATIC, &[Cut(0, 1), Cut(2, 0)]),
        conditions(3, Flushed(1), AUTOMATIC, &[CutFromClients(0)]),
        conditions(3, Flushed(2), AUTOMATIC, &[Cut(0, 1)]),
        conditions(3, Flushed(2), AUTOMATIC, &[EtcdDown]),
        conditions(4, Flushed(1), MANUAL, &[Cut(0, 1), Cut(0, 2)]),
        conditions(4, Flushed(2), AUTOMATIC, &[Cut(0, 1), Cut(0, 2)]),
        conditions(4, Flushed(2), AUTOMATIC, &[Down(0)]),
        conditions(4, Flushed(1), AUTOMATIC, &[Down(0), FullDisk(1)]),
    ];
    for conditions in must_serve {
        assert!(conditions.must_serve(), "{conditions:?}");
    }
}

#[test]
fn a_cluster_need_not_serve_otherwise() {
    let may_wait = [
        conditions(3, Local, MANUAL, &[Down(0)]),
        conditions(3, Local, MANUAL, &[FullDisk(0)]),
        conditions(3, Local, MANUAL, &[CutFromClients(0)]),
        conditions(3, Flushed(1), MANUAL, &[Promotion]),
        conditions(3, Flushed(1), MANUAL, &[Cut(0, 1), Cut(2, 0)]),
        conditions(3, Flushed(1), AUTOMATIC, &[Down(0), Down(1)]),
        conditions(3, Flushed(1), AUTOMATIC, &[Down(0), Cut(1, 2)]),
        conditions(3, Flushed(1), AUTOMATIC, &[Cut(0, 1), SharedMemory]),
        conditions(3, Flushed(1), AUTOMATIC, &[EtcdDown, Down(1)]),
        conditions(3, Flushed(2), AUTOMATIC, &[Down(1)]),
        conditions(4, Flushed(2), MANUAL, &[Cut(0, 1), Cut(0, 2)]),
        conditions(4, Flushed(1), AUTOMATIC, &[Down(0), Down(1)]),
        conditions(4, Flushed(2), AUTOMATIC, &[Down(0), FullDisk(1)]),
        conditions(4, Flushed(3), AUTOMATIC, &[Down(0)]),
        conditions(4, Flushed(5), AUTOMATIC, &[]),
    ];
    for conditions in may_wait {
        assert!(!conditions.must_serve(), "{conditions:?}");
    }
}

#[test]
fn a_group_has_the_nodes_that_its_rw_reaches() {
    let groups = |has_elections| conditions(3, Flushed(1), has_elections, &[Cut(0, 1)]).viable_groups();
    assert_eq!(groups(MANUAL), [vec![0, 2]]);
    assert_eq!(groups(AUTOMATIC), [vec![0, 2], vec![1, 2], vec![0, 1, 2]]);
}

#[test]
fn a_wait_is_justified_only_if_enough_members_may_have_had_a_later_write() {
    use LogEvidence::{Intact, IntactOnLastRw, MayHaveLostWrites};
    let at_risk = |commit, group: &[LogEvidence], absence_is_recorded| {
        conditions(3, commit, AUTOMATIC, &[]).could_lose_a_write(group, absence_is_recorded)
    };
    let cases: [(CommitMode, &[LogEvidence], bool); 8] = [
        (Flushed(1), &[MayHaveLostWrites, Intact], true),
        (Flushed(2), &[MayHaveLostWrites, MayHaveLostWrites], true),
        (Flushed(1), &[Intact], true),
        (Flushed(1), &[Intact, Intact], false),
        (Flushed(1), &[MayHaveLostWrites, IntactOnLastRw], false),
        (Flushed(1), &[MayHaveLostWrites; 3], false),
        (Flushed(2), &[MayHaveLostWrites, Intact], false),
        (Local, &[MayHaveLostWrites, MayHaveLostWrites], false),
    ];
    for (commit, group, expected) in cases {
        assert_eq!(at_risk(commit, group, false), expected, "{commit}, {group:?}");
        assert!(!at_risk(commit, group, true), "{commit}, {group:?}, with a recorded absence");
    }
}
