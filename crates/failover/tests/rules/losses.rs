//! What a promotion claims about lost writes, and the floor of a `local` cluster (F22, F23).

use headwater_failover::floor::must_raise;
use headwater_failover::promotion::{Choice, Mode, Refusal, Request, Survey};
use headwater_failover::serving::proven_loss;
use headwater_failover::{NodeRole, NodeView, PromotionAttempt};
use headwater_protocol::annotations::{Annotations, WriteLoss};
use headwater_protocol::status::{ElectionFloor, LogPosition};
use headwater_protocol::{Epoch, EpochStart, History, Lsn};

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
    Ok(PromotionAttempt::plan(&request, Survey::new(nodes.into()), id(9))?
        .choose(&promises(nodes))?
        .may_lose_writes)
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
fn f22_a_copy_or_a_non_member_does_not_show_that_it_is_current() {
    for is_copy in [true, false] {
        let mut nodes = cluster(3, 0);
        nodes[0].role = NodeRole::Ro;
        let mut make_suspect = |at: usize| match is_copy {
            true => log(&mut nodes[at]).doubt = Some(Epoch::MAX),
            false => nodes[at].id = id(10 + at),
        };
        make_suspect(0);
        make_suspect(2);
        assert!(matches!(elect(&nodes[2..], 50, false, FIRST), Err(Refusal::MayBeOutdated { .. })));
        assert_eq!(elect(&nodes[2..], 100, true, FIRST), Ok(false), "it has the last write");
        assert_eq!(elect(&nodes[1..], 50, false, FIRST), Ok(true), "an intact member has no more");
        log(&mut nodes[1]).doubt = Some(Epoch::MAX);
        assert_eq!(elect(&nodes, 50, false, FIRST), Ok(true), "no member is absent");
    }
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
    let losses = choice.annotations(NEXT_TERM).losses;
    assert_eq!(Vec::from_iter(losses.iter().map(|loss| loss.epoch)), [FIRST, NEXT_TERM]);
}

#[test]
fn f23_a_loss_is_proven_only_by_a_write_that_the_log_lacks() {
    let start = |epoch, start, previous_end| EpochStart {
        epoch,
        start: Lsn::new(start),
        previous_end: Lsn::new(previous_end),
        previous_chain: 0,
        lease_ms: 0,
        node: id(0),
        id: None,
    };
    let history = History(vec![start(FIRST, 0, 0), start(NEXT_TERM, 4096, 800)]);
    let loss = |applied, epoch, write| {
        proven_loss(&history, Lsn::new(applied), LogPosition::new(epoch, id(0), Lsn::new(write)))
    };
    let lost = Some(WriteLoss::new(NEXT_TERM, Lsn::new(800), true));
    assert_eq!(loss(5000, FIRST, 800), None, "no write follows the fork");
    assert_eq!(loss(5000, FIRST, 808), lost);
    assert_eq!(loss(5000, FIRST.next(), 4200), lost, "another epoch has the same LSN");
    assert_eq!(loss(400, FIRST, 400), lost, "the record that differs is a write");
    assert_eq!(loss(5000, NEXT_TERM, 5000), None, "no promotion explains it");
}

#[test]
fn f23_a_candidate_takes_an_acknowledgement_and_a_loss_that_only_the_rw_knows() {
    let [old, new] = [FIRST, FIRST.next()].map(|epoch| WriteLoss::new(epoch, Lsn::ZERO, true));
    let mut nodes = cluster(3, 1);
    nodes.iter_mut().for_each(|node| log(node).annotations.add_loss(old));
    nodes[0].members.revision += 1;
    log(&mut nodes[0]).annotations.acknowledge(FIRST);
    log(&mut nodes[0]).annotations.add_loss(new);
    let choice = promote(Mode::Failover, Some("n1"), &nodes).unwrap();
    let mut stored = log(&mut nodes[1]).annotations.clone();
    stored.merge(&choice.annotations(NEXT_TERM));
    assert_eq!(stored.losses, [new]);
}
