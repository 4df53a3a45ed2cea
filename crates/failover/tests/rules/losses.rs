//! What a promotion claims about lost writes, and the floor of a `local` cluster (F22, F23).

use headwater_failover::floor::must_raise;
use headwater_failover::promotion::{Attempt, Choice, Mode, Refusal, Request, Survey};
use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::annotations::{Annotations, WriteLoss};
use headwater_protocol::status::{ElectionFloor, LogPosition};
use headwater_protocol::{Epoch, Lsn};

use crate::fixtures::{FIRST, NEXT_TERM, cluster, id, log, promises, promote, sizes, subset};

#[test]
fn a_forced_promotion_claims_no_more_than_an_unforced_one_could() {
    let claims = |choice: Choice| (choice.fenced, choice.lossless, !choice.may_lose_writes);
    for ((n, k), is_joining) in sizes().flat_map(|size| [(size, false), (size, true)]) {
        let mut all = cluster(n, k);
        all.iter_mut().for_each(|node| node.members.nodes[n - 1].counts = !is_joining);
        for nodes in (2..1 << n).map(|bits| subset(&all, bits)) {
            let expected = promote(Mode::Failover, None, &nodes).map(claims).unwrap_or_default();
            assert_eq!(promote(Mode::Forced, None, &nodes).map(claims), Ok(expected), "{n} {k} {nodes:?}");
        }
    }
}

/// Whether the election may lose writes.
fn elect(nodes: &[NodeView], floor: u64, is_final: bool, after: Epoch) -> Result<bool, Refusal> {
    let mut request = Request::new(Mode::Election, None, after);
    request.floor = Some(ElectionFloor::new(LogPosition::new(FIRST, id(0), Lsn::new(floor)), is_final));
    Ok(Attempt::plan(&request, Survey::new(nodes.into()), id(9))?.choose(&promises(nodes))?.may_lose_writes)
}

#[test]
fn f22_an_outdated_node_is_elected_only_if_no_member_can_have_more() {
    let mut nodes = cluster(3, 0);
    nodes[0].role = NodeRole::Ro;
    for some in [&nodes[1..], &nodes[..2]] {
        assert!(matches!(elect(some, 101, true, FIRST), Err(Refusal::Outdated { .. })));
    }
    assert_eq!(elect(&nodes, 101, true, FIRST), Ok(true), "all disks were rolled back");
    assert_eq!(elect(&nodes[1..], 100, true, FIRST), Ok(false));
    assert_eq!(elect(&nodes[1..], 100, false, FIRST), Ok(true), "the RW has crashed");
    assert_eq!(elect(&nodes[1..], 100, true, NEXT_TERM), Ok(true), "another RW has followed");
    assert_eq!(elect(&nodes[..1], 100, false, FIRST), Ok(false), "the RW has restarted");
    log(&mut nodes[0]).doubt = Some(FIRST);
    assert_eq!(elect(&nodes, 100, false, FIRST), Ok(true), "its log is torn");
}

#[test]
fn f22_the_floor_rises_only_to_exclude_a_member() {
    let raises = |due, least, most| {
        must_raise(Some(Lsn::new(100)), Lsn::new(due), &[(Lsn::new(least), Lsn::new(most))])
    };
    assert!(raises(200, 0, 100) && raises(200, 199, 300) && must_raise(None, Lsn::ZERO, &[]));
    assert!(!raises(200, 200, 300), "it keeps up");
    assert!(!raises(200, 0, 99), "it is excluded already");
    assert!(!raises(100, 0, 100), "nothing was written");
}

#[test]
fn f23_the_first_and_the_latest_losses_are_kept() {
    let mut annotations = Annotations::default();
    for (epoch, proven) in (1..=20).flat_map(|epoch| [false, true, false].map(|proven| (epoch, proven))) {
        annotations.add_loss(WriteLoss::new(Epoch::new(epoch), Lsn::ZERO, proven));
    }
    let proven = annotations.losses.iter().filter(|loss| loss.proven).map(|loss| loss.epoch.get());
    assert_eq!(Vec::from_iter(proven), [1, 14, 15, 16, 17, 18, 19, 20]);
}

#[test]
fn f23_a_promotion_during_a_mode_change_adds_its_loss_to_those_of_the_latest_list() {
    let mut ros = cluster(3, 1).split_off(1);
    ros[1].members.revision += 1;
    ros[1].members.nodes.iter_mut().for_each(|member| member.counts = false);
    log(&mut ros[1]).annotations.add_loss(WriteLoss::new(FIRST, Lsn::ZERO, true));
    let choice = promote(Mode::Failover, Some("n1"), &ros).unwrap();
    let losses = choice.annotations(NEXT_TERM, &promises(&ros)).losses;
    assert_eq!(Vec::from_iter(losses.iter().map(|loss| loss.epoch)), [FIRST, NEXT_TERM]);
}
