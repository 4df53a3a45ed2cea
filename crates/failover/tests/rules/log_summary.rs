//! [`FailoverStatus::of_log`], from which rollbacks are detected.

use headwater_protocol::status::{FailoverStatus, LogPosition};
use headwater_protocol::{Epoch, EpochStart, History, Lsn};

use crate::fixtures::id;

/// Summarizes a log of 20 epochs. Epoch `i + 1` covers the LSNs from `100 * i` to `100 * i + 50`.
fn summary(committed: u64, end: u64) -> FailoverStatus {
    let start = |i: u64| EpochStart {
        epoch: Epoch::new(i + 1),
        start: Lsn::new(100 * i),
        previous_end: Lsn::new((100 * i).saturating_sub(50)),
        previous_chain: 0,
        lease_ms: 1000,
        node: id(i as usize),
        id: None,
    };
    FailoverStatus::of_log(&History((0..20).map(start).collect()), Lsn::new(committed), Lsn::new(end))
}

fn at(lsn: u64) -> LogPosition {
    LogPosition::new(Epoch::new(lsn / 100 + 1), id(lsn as usize / 100), Lsn::new(lsn))
}

#[test]
fn a_summary_lists_only_the_epochs_that_the_log_has_reached() {
    assert_eq!(summary(0, 0), FailoverStatus::default());
    assert_eq!(summary(0, 220).epochs, [at(50), at(150), at(220)]);
    assert_eq!(summary(0, 200).epochs, [at(50), at(150)]);
}

#[test]
fn the_commit_position_belongs_to_the_epoch_of_the_last_committed_record() {
    for (committed, expected) in [(0, None), (50, Some(50)), (100, Some(50)), (110, Some(110))] {
        assert_eq!(summary(committed, 220).committed, expected.map(at));
    }
}

#[test]
fn a_long_history_is_cut_to_its_latest_epochs() {
    let status = summary(10, 1990);
    assert_eq!((status.epochs.len(), status.epochs[0], status.epochs[15]), (16, at(450), at(1990)));
    assert_eq!(status.committed, Some(at(10)));
}
