//! The commit mode belongs to the cluster (F21).

use headwater_failover::commit_mode::{EpochMode, stores_list_first};
use headwater_failover::promotion::{Mode, Refusal};
use headwater_failover::quorum::Quorum;
use headwater_protocol::CommitChoice::Fixed;
use headwater_protocol::CommitMode::{Applied, Flushed, Local, Received};

use crate::fixtures::{NEXT_TERM, cluster, log, promote, sizes};

#[test]
fn f21_a_promotion_weakens_the_mode_only_if_the_other_members_agree() {
    for (stored, setting, is_weaker) in [
        (Flushed(1), Local, true),
        (Flushed(2), Flushed(1), true),
        (Flushed(1), Received(2), true),
        (Applied(1), Flushed(1), true),
        (Received(1), Flushed(1), false),
        (Local, Received(1), false),
    ] {
        let stored = EpochMode::chosen(Fixed(stored), 3);
        assert_eq!(stored.with_setting(None, 3), stored);
        assert_eq!(stored.pin().with_setting(Some(Fixed(setting)), 3), stored.pin());
        let own = stored.with_setting(Some(Fixed(setting)), 3);
        let mut others = cluster(2, 1);
        log(&mut others[0]).commit_setting = Some(setting);
        assert_eq!(own.after_promotion(stored, &others[..1]).mode, setting);
        assert_eq!(own.after_promotion(stored, &others), if is_weaker { stored.pin() } else { own });
    }
}

#[test]
fn f21_a_list_is_never_combined_with_the_smaller_quorum_of_another_epoch() {
    let mut nodes = cluster(3, 2);
    let mut list = nodes[0].members.clone();
    assert!(stores_list_first(Some(Flushed(1)), Flushed(2), &list));
    for known in [None, Some(Local), Some(Flushed(2))] {
        assert!(!stores_list_first(known, Flushed(1), &list));
    }
    list.nodes.iter_mut().for_each(|member| member.counts = false);
    assert!(
        stores_list_first(Some(Local), Flushed(1), &list),
        "the old list would make a promotion `fenced`"
    );
    (nodes[2].members.epoch, nodes[2].commit) = (NEXT_TERM, Some(Received(1)));
    assert_eq!(Quorum::of(nodes.iter()).size(), 2);
}

#[test]
fn the_reported_quorum_is_the_fewest_ros_that_can_promote() {
    for ((n, k), uncounted) in sizes().flat_map(|size| [0, 1, size.0].map(|uncounted| (size, uncounted))) {
        let mut nodes = cluster(n, k);
        for node in &mut nodes {
            node.members.nodes[n - uncounted..].iter_mut().for_each(|member| member.counts = false);
        }
        let reported = Quorum::of(nodes.iter()).promises_min();
        for ros in 1..n {
            let is_refused =
                matches!(promote(Mode::Failover, None, &nodes[1..=ros]), Err(Refusal::NoQuorum { .. }));
            assert_eq!(is_refused, ros < reported, "{n} {k} {uncounted} {ros}");
        }
    }
}
