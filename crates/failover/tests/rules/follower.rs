//! What an RO keeps at an attach, and when it reports to a promotion (F12).

use headwater_failover::follower::{Follower, LocalLog, Report, Verdict};
use headwater_failover::promise::{Promises, Rejection};
use headwater_protocol::order::Pledge;
use headwater_protocol::{Epoch, EpochStart, History, Lsn};

use crate::fixtures::id;

/// Epoch 1, then each epoch with the end of the previous one. Epoch `e` starts at `1000 * (e - 1)`.
fn history(later: &[(u64, u64)]) -> History {
    let start = |(epoch, previous_end): (u64, u64)| EpochStart {
        epoch: Epoch::new(epoch),
        start: Lsn::new(1000 * (epoch - 1)),
        previous_end: Lsn::new(previous_end),
        previous_chain: previous_end,
        lease_ms: 500,
        node: id(epoch as usize),
        id: None,
    };
    History([(1, 0)].iter().chain(later).copied().map(start).collect())
}

fn promised(epoch: u64) -> Promises {
    Promises::new(Pledge { epoch: Epoch::new(epoch), ..Pledge::default() })
}

/// A log that is applied up to 100.
fn log(history: &History, received: u64) -> LocalLog<'_> {
    LocalLog::new(history, Lsn::new(100), Lsn::new(received), Lsn::ZERO)
}

/// The offers of an RO to an RW that has its log up to `shared`. It follows from the last one.
fn offers(own: &[(u64, u64)], received: u64, rw: &[(u64, u64)], shared: u64) -> Vec<u64> {
    let (own, rw) = (history(own), history(rw));
    let (mut follower, mut offers) = (Follower::new(own.epoch()), Vec::new());
    while offers.len() < 10 {
        let offer = follower.offer(Lsn::new(received)).get();
        offers.push(offer);
        match follower.handshake(&promised(0), log(&own, received), &rw, offer <= shared) {
            Verdict::Retry => assert!(!follower.is_following() && follower.epoch() == own.epoch()),
            Verdict::Follow(keep) => {
                offers.push(keep.get());
                offers.dedup();
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    offers
}

#[test]
fn f12_an_ro_keeps_everything_up_to_the_fork_point() {
    assert_eq!(offers(&[], 300, &[(2, 400)], 300), [300], "a prefix");
    assert_eq!(offers(&[], 500, &[(2, 400)], 400), [500, 400], "the RW has ended the epoch earlier");
    assert_eq!(offers(&[(2, 300)], 1100, &[(3, 400)], 300), [1100, 300], "an abandoned epoch");
    assert_eq!(offers(&[(2, 500)], 1100, &[(3, 400)], 400), [1100, 400], "both");
    assert_eq!(offers(&[(2, 300), (3, 1100)], 2100, &[(4, 400), (5, 3100)], 300), [2100, 300], "two epochs");
    assert_eq!(offers(&[(2, 300)], 1500, &[(2, 300), (3, 1200)], 1200), [1500, 1200], "in a later epoch");
    assert_eq!(
        offers(&[(2, 600)], 500, &[(3, 400)], 400),
        [500, 400],
        "an epoch that the log has not reached"
    );
    assert_eq!(offers(&[(2, 100)], 1100, &[(3, 400)], 100), [1100, 100], "only applied records are shared");
}

#[test]
fn f12_an_epoch_that_the_rw_has_repeated_is_dropped_as_a_whole() {
    assert_eq!(offers(&[(2, 300)], 1500, &[(2, 300)], 300), [1500, 300]);
    assert_eq!(offers(&[(2, 300)], 1500, &[(2, 300), (3, 1200)], 300), [1500, 1200, 300]);
    assert_eq!(offers(&[], 500, &[], 100), [500, 100]);
}

#[test]
fn f12_a_shorter_offer_drops_nothing_for_another_rw() {
    let (own, mut follower) = (history(&[]), Follower::new(Epoch::new(1)));
    let mut handshake =
        |rw, has_offer| follower.handshake(&promised(0), log(&own, 500), &history(rw), has_offer);
    assert_eq!(handshake(&[(2, 200)], false), Verdict::Retry);
    assert_eq!(handshake(&[(3, 500)], true), Verdict::Retry);
    assert_eq!(handshake(&[(3, 500)], true), Verdict::Follow(Lsn::new(500)));
}

#[test]
fn f12_a_promise_comes_either_before_a_link_or_after_it() {
    let (own, rw, mut promises) = (history(&[]), history(&[(2, 400)]), promised(3));
    let mut follower = Follower::new(Epoch::new(1));
    assert_eq!(follower.handshake(&promises, log(&own, 300), &rw, true), Verdict::Leave);
    assert_eq!(follower, Follower::new(Epoch::new(1)));

    assert_eq!(follower.handshake(&promised(0), log(&own, 300), &rw, true), Verdict::Follow(Lsn::new(300)));
    let attempt = promises.current();
    promises.promise(attempt, follower.epoch()).unwrap();
    assert_eq!(follower.report(attempt.epoch), Report::Pending);
    assert_eq!(follower.accept_promotion(&mut promises, attempt), Err(Rejection::Following));
    follower.detach();
    assert_eq!(follower.report(attempt.epoch), Report::Position);
    assert_eq!(follower.report(Epoch::new(2)), Report::Superseded(Epoch::new(2)));
    assert!(!follower.replace_log(&promised(0), Epoch::new(1)), "it has followed a later epoch");
    assert_eq!(follower.accept_promotion(&mut promises, attempt), Ok(()));
    assert!(!follower.replace_log(&promises, Epoch::new(4)));
}

#[test]
fn a_checkpoint_with_records_that_the_rw_lacks_is_not_continued() {
    let own = history(&[]);
    let verdict = |consistency_point| {
        let log = LocalLog::new(&own, Lsn::new(100), Lsn::new(200), Lsn::new(consistency_point));
        Follower::new(Epoch::new(1)).handshake(&promised(0), log, &history(&[(2, 400)]), true)
    };
    assert_eq!([verdict(400), verdict(408)], [Verdict::Follow(Lsn::new(200)), Verdict::Diverged]);
}
