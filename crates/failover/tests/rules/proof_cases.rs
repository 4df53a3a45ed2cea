//! Compares the decisions with their Lean definitions, on the cases from `tests/proof/Cases/Failover.lean`.

use std::collections::HashSet;
use std::mem::discriminant;

use headwater_failover::follower::{Follower, LocalLog, Report, Verdict};
use headwater_failover::promise::Promises;
use headwater_failover::promotion::{Mode, Refusal, Request, Survey};
use headwater_failover::quorum::Quorum;
use headwater_failover::startup::may_resume;
use headwater_failover::{NodeRole, PromotionAttempt};
use headwater_protocol::order::Pledge;
use headwater_protocol::status::{FailoverStatus, LogPosition};
use headwater_protocol::{CommitMode, Epoch, EpochStart, History, Lsn};
use serde_json::from_str;
use uuid::Uuid;

use crate::fixtures::*;

/// Each epoch, its RW, and the end of the previous one.
type Epochs = Vec<(Epoch, usize, u64)>;

/// The proof counts records. Real LSNs also leave a gap before each epoch, for which this makes room.
fn lsn(records: u64) -> Lsn {
    Lsn::new(records * 64)
}

fn history(epochs: &Epochs) -> History {
    let start = |&(epoch, rw, previous_end)| EpochStart {
        epoch,
        start: lsn(previous_end).advance(if previous_end == 0 { 0 } else { 32 }),
        previous_end: lsn(previous_end),
        previous_chain: previous_end,
        lease_ms: 0,
        node: id(rw),
        id: None,
    };
    History(epochs.iter().map(start).collect())
}

fn attempt((epoch, by): (Epoch, usize)) -> Pledge {
    Pledge { epoch, by: id(by) }
}

#[test]
fn promises_agree_with_the_proof() {
    let (mut outcomes, mut rejections) = (HashSet::new(), HashSet::new());
    for case in include_str!("../../../../tests/proof/generated/failover-promises.jsonl").lines() {
        let mut promises = Promises::new(attempt((Epoch::NONE, 0)));
        for (step, (command, sender, followed, is_following, allowed, current)) in
            from_str::<Vec<_>>(case).unwrap().into_iter().enumerate()
        {
            let (sender, mut follower) = (attempt(sender), Follower::new(followed));
            if is_following {
                assert!(follower.replace_log(&Promises::new(Pledge::default()), followed));
            }
            let mut succeeds = |result: Result<(), _>| {
                result.map_err(|why| rejections.insert((command, discriminant(&why)))).is_ok()
            };
            let outcome = match command {
                "promise" => succeeds(promises.promise(sender, followed)),
                "release" => succeeds(promises.release(sender)),
                "accept" => succeeds(follower.accept_promotion(&mut promises, sender)),
                "report" => follower.report(sender.epoch) == Report::Position,
                "follow" => follower.may_follow(&promises, sender.epoch),
                "restart" => {
                    promises = Promises::new(promises.current());
                    true
                }
                other => panic!("unknown command {other}"),
            };
            assert_eq!((outcome, promises.current()), (allowed, attempt(current)), "step {step} of {case}");
            outcomes.insert((command, outcome));
        }
    }
    assert_eq!(outcomes.len(), 11, "every command succeeds, and all but a restart fail: {outcomes:?}");
    assert_eq!(rejections.len(), 3 + 2 + 4, "every reason against a promise, a release and a promotion");
}

#[test]
fn handshakes_agree_with_the_proof() {
    let mut outcomes = HashSet::new();
    for case in include_str!("../../../../tests/proof/generated/failover-handshakes.jsonl").lines() {
        let (own, applied, received, promised, followed, steps): (_, _, _, _, _, Vec<_>) =
            from_str(case).unwrap();
        let (own, applied, received) = (history(&own), lsn(applied), lsn(received));
        let (promises, mut follower) = (Promises::new(attempt((promised, 0))), Follower::new(followed));
        let log = LocalLog::new(&own, applied, received, Lsn::ZERO);
        for (rw, has_offer, keep, next_offer) in steps {
            let (outcome, kept) = match follower.handshake(&promises, log, &history(&rw), has_offer) {
                Verdict::Follow(end) if end == received => ("keeps everything", Some(end)),
                Verdict::Follow(end) if end == applied => ("keeps what it has applied", Some(end)),
                Verdict::Follow(end) => ("keeps a shorter offer", Some(end)),
                Verdict::Retry if follower.offer(received) < received => ("offers less", None),
                Verdict::Retry => ("starts over with another RW", None),
                Verdict::Leave => ("leaves", None),
                other => panic!("{other:?} in {case}"),
            };
            assert_eq!((kept, follower.offer(received)), (Option::map(keep, lsn), lsn(next_offer)), "{case}");
            assert_eq!(follower.is_following(), kept.is_some(), "{case}");
            assert_eq!(follower.epoch(), kept.map_or(followed, |_| history(&rw).epoch()), "{case}");
            outcomes.insert(outcome);
        }
    }
    assert_eq!(outcomes.len(), 6, "{outcomes:?}");
}

#[test]
fn choices_agree_with_the_proof() {
    type Case = (u8, u64, bool, Vec<(Epoch, u64)>, Vec<usize>, usize, bool, Vec<usize>);
    let mut outcomes = HashSet::new();
    for case in include_str!("../../../../tests/proof/generated/failover-choices.jsonl").lines() {
        let (k, term, is_switchover, ends, voters, size, can_split, candidates): Case =
            from_str(case).unwrap();
        let mut nodes = cluster(ends.len(), k.into());
        for (node, (epoch, end)) in nodes.iter_mut().zip(ends) {
            (node.role, node.epoch, node.commit) = (NodeRole::Ro, epoch, Some(CommitMode::Flushed(k)));
            (log(node).committed, log(node).epochs) = (None, vec![LogPosition::new(epoch, id(0), lsn(end))]);
        }
        if is_switchover {
            (nodes[0].role, nodes[0].epoch) = (NodeRole::Rw, FIRST.next());
        }
        let quorum = Quorum::of(nodes.iter());
        assert_eq!((quorum.size(), quorum.can_split()), (size, can_split), "{case}");

        let promised = promises(&Vec::from_iter(voters.iter().map(|voter| nodes[*voter].clone())));
        let mut choose = |target: Option<usize>| {
            let rolls_back = is_switchover && target == Some(0);
            let target = target.filter(|_| !rolls_back).map(|node| member(node).name);
            let request = Request::new(Mode::Failover, target, pledge(term - 1, 0).epoch);
            // This id selects the term's owner, so the attempt skips no term.
            let mut attempt =
                PromotionAttempt::plan(&request, Survey::new(nodes.clone()), Uuid::from_u128(term.into()))
                    .unwrap();
            assert_eq!(attempt.pledge().epoch, pledge(term, 0).epoch, "{case}");
            if is_switchover {
                attempt.stepped_down(last(&nodes[0]));
            }
            if rolls_back {
                attempt.roll_back();
            }
            let choice = attempt.choose(&promised);
            outcomes.insert(choice.as_ref().map(|_| voters.len() < size).map_err(discriminant));
            choice.ok().and_then(|choice| nodes.iter().position(|node| node.id == choice.candidate.node.id))
        };
        assert_eq!(
            Vec::from_iter((0..nodes.len()).filter_map(|node| choose(Some(node)))),
            candidates,
            "{case}"
        );
        assert!(choose(None).map_or(candidates.is_empty(), |best| candidates.contains(&best)), "{case}");
    }
    assert_eq!(outcomes.len(), 7, "both quorums, NoCandidate, NoSuchNode, Behind, NoQuorum and Contested");
}

#[test]
fn doubts_agree_with_the_proof() {
    let mut outcomes = HashSet::new();
    for case in include_str!("../../../../tests/proof/generated/failover-doubts.jsonl").lines() {
        let (n, k, voters, in_doubt, is_allowed): (usize, u8, Vec<usize>, Vec<usize>, bool) =
            from_str(case).unwrap();
        let mut nodes = cluster(n, k.into());
        for (index, node) in nodes.iter_mut().enumerate() {
            (node.role, node.commit) = (NodeRole::Ro, Some(CommitMode::Flushed(k)));
            (log(node).committed, log(node).epochs) = (None, vec![LogPosition::new(FIRST, id(n), lsn(1))]);
            log(node).doubt = in_doubt.contains(&index).then_some(FIRST);
        }
        let promised = promises(&Vec::from_iter(voters.iter().map(|voter| nodes[*voter].clone())));
        let attempt = PromotionAttempt::plan(
            &Request::new(Mode::Failover, None, Epoch::NONE),
            Survey::new(nodes),
            id(0),
        );
        let choice = attempt.unwrap().choose(&promised);
        assert_eq!(!matches!(choice, Err(Refusal::InDoubt { .. })), is_allowed, "{case}: {choice:?}");
        outcomes.insert((is_allowed, choice.is_ok()));
    }
    assert!(outcomes.contains(&(true, true)) && outcomes.contains(&(false, false)));
}

#[test]
fn resumes_agree_with_the_proof() {
    let mut outcomes = HashSet::new();
    for case in include_str!("../../../../tests/proof/generated/failover-resumes.jsonl").lines() {
        let (epochs, end, list_epoch, promised, resumes): (_, _, _, _, bool) = from_str(case).unwrap();
        let (history, mut own) = (history(&epochs), empty(0));
        (own.epoch, own.members.epoch, own.promised) = (history.epoch(), list_epoch, promised);
        own.log = FailoverStatus::of_log(&history, Lsn::ZERO, lsn(end));
        assert_eq!(may_resume(&own), resumes, "{case}");
        outcomes.insert(resumes);
    }
    assert_eq!(outcomes.len(), 2);
}
