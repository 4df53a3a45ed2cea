//! The commit mode belongs to the cluster (F21).

use headwater_failover::commit_mode::{EpochMode, stores_list_first};
use headwater_failover::quorum::Quorum;
use headwater_protocol::CommitMode::{Applied, Flushed, Local, Received};

use crate::fixtures::{NEXT_TERM, cluster, log};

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
        assert_eq!(EpochMode::of(Some(stored), false, None).mode, stored);
        assert_eq!(EpochMode::of(Some(stored), true, Some(setting)).mode, stored);
        let (own, mut others) = (EpochMode::of(Some(stored), false, Some(setting)), cluster(2, 1));
        log(&mut others[0]).commit_setting = Some(setting);
        assert_eq!(own.after_promotion(stored, &others[..1]).mode, setting);
        assert_eq!(
            own.after_promotion(stored, &others),
            if is_weaker { EpochMode::pinned(stored) } else { own }
        );
    }
}

#[test]
fn f21_a_list_is_never_combined_with_the_smaller_quorum_of_another_epoch() {
    assert!(stores_list_first(Some(Flushed(1)), Flushed(2)));
    assert!([None, Some(Local), Some(Flushed(2))].iter().all(|known| !stores_list_first(*known, Flushed(1))));
    let mut nodes = cluster(3, 2);
    (nodes[2].members.epoch, nodes[2].commit) = (NEXT_TERM, Some(Received(1)));
    assert_eq!(Quorum::of(nodes.iter()).size(), 2);
}
