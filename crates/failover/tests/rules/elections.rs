//! Elections after `election_timeout` (F25 to F27), and the last RW's return without them (F7, F17).

use std::time::Duration;

use headwater_failover::election::{Fault, Probe, Watchdog};
use headwater_failover::promotion::{Mode, Refusal, Request, Survey};
use headwater_failover::quorum::Quorum;
use headwater_failover::{
    AbandonedPromises, Comeback, Elections, NodeRole, NodeView, PromotionAttempt, Remedy, VoterView,
    grant_permit, stall_timeout, voters_may_elect,
};
use headwater_protocol::election::ElectionMethod::{self, Etcd, Voters};
use headwater_protocol::election::ElectionPermit;
use headwater_protocol::replication::MemberList;
use headwater_protocol::{CommitMode, Epoch};

use crate::fixtures::{
    FIRST, NEXT_TERM, changed, cluster, empty, id, log, members, plan, promises, promote, start_epoch,
};

const TIMEOUT: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(100);

fn permitted(n: usize, k: usize) -> Vec<NodeView> {
    let permit = Some(ElectionPermit::new(FIRST, Voters));
    cluster(n, k).iter().map(|it| changed(it, |it| log(it).annotations.election_permit = permit)).collect()
}

/// The RO after its RW has been silent for this long. Its link is still open.
fn unleased(ro: &NodeView, silence: Duration) -> NodeView {
    changed(ro, |ro| {
        ro.lease_expired = true;
        ro.staleness = Some(silence);
    })
}

fn detached(ro: &NodeView) -> NodeView {
    changed(&unleased(ro, TIMEOUT), |ro| {
        ro.role = NodeRole::Ro;
        ro.attached = false;
    })
}

fn watchdog(method: ElectionMethod) -> Watchdog {
    let mut watchdog = Watchdog::new(id(0), FIRST, stall_timeout(TIMEOUT));
    watchdog.lease = TIMEOUT / 2;
    watchdog.with_elections(Some(Elections { timeout: TIMEOUT, method }))
}

/// The first tick of a minute at which `is_due`, in milliseconds.
fn first_ms(mut is_due: impl FnMut(Duration) -> bool) -> Option<u128> {
    (0..600).map(|tick| TICK * tick).find(|now| is_due(*now)).map(|now| now.as_millis())
}

#[test]
fn f25_a_quorum_election_needs_the_permit_of_the_latest_rw() {
    let elect = |nodes: &[NodeView]| promote(Mode::QuorumElection, Some("host1"), &nodes[1..]).err();
    assert_eq!(elect(&permitted(3, 1)), None);
    assert_eq!(elect(&cluster(3, 1)), Some(Refusal::NotPermitted));
    assert_eq!(elect(&permitted(3, 0)), Some(Refusal::NotPermitted));

    let with_etcd = |ro: &NodeView| {
        changed(ro, |ro| log(ro).annotations.election_permit = Some(ElectionPermit::new(FIRST, Etcd)))
    };
    let ros = Vec::from_iter(permitted(3, 1)[1..].iter().map(with_etcd));
    let refusal = |after| {
        PromotionAttempt::plan(
            &Request::new(Mode::QuorumElection, None, after),
            Survey::new(ros.clone()),
            id(9),
        )
        .err()
    };
    assert_eq!([Epoch::NONE, FIRST].map(refusal), [Some(Refusal::NotPermitted), None]);

    // Between the survey and its promise, a voter attaches to an RW that has restarted without the setting.
    let mut ros = permitted(3, 1).split_off(1);
    let attempt = plan(Mode::QuorumElection, Some("host1"), &ros).unwrap();
    ros[1].members.epoch = FIRST.next();
    assert_eq!(attempt.choose(&promises(&ros)).err(), Some(Refusal::NotPermitted));
}

#[test]
fn e3_only_the_silence_of_all_voters_counts_toward_the_lease_wait() {
    let silent = |silences: [Option<u64>; 2]| {
        let ros = permitted(3, 1).split_off(1);
        Vec::from_iter(ros.iter().zip(silences).map(|(ro, ms)| changed(ro, |ro| log(ro).silence_ms = ms)))
    };
    let waited_ms = |mode, after, surveyed: &[NodeView], voters: &[NodeView]| {
        let attempt =
            PromotionAttempt::plan(&Request::new(mode, None, after), Survey::new(surveyed.to_vec()), id(9));
        attempt.unwrap().choose(&promises(voters)).unwrap().waited_ms
    };
    let elect = |ros: &[NodeView]| waited_ms(Mode::QuorumElection, Epoch::NONE, ros, ros);
    let ros = silent([Some(900), Some(300)]);
    assert_eq!(elect(&ros), Some(300));
    assert_eq!(elect(&silent([Some(900), None])), None);
    assert_eq!(waited_ms(Mode::Failover, Epoch::NONE, &ros, &ros), None);
    assert_eq!(waited_ms(Mode::QuorumElection, FIRST, &ros, &ros), None, "with etcd");

    // The RW has just removed a member whose confirmation still holds, and only the RW has that list.
    let mut surveyed = permitted(4, 1);
    surveyed.pop();
    surveyed.iter_mut().for_each(|node| log(node).silence_ms = Some(900));
    surveyed[0].members.nodes.pop();
    surveyed[0].members.revision += 1;
    assert_eq!(waited_ms(Mode::QuorumElection, Epoch::NONE, &surveyed, &surveyed[1..]), None);
}

#[test]
fn f25_local_gives_no_permit_and_waits_until_the_last_one_is_withdrawn() {
    assert_eq!(grant_permit(Some(Voters), FIRST, CommitMode::Local), None);
    let may_elect = |n, method, confirmed| {
        let mut list = MemberList::from(members(n));
        list.annotations.election_permit = grant_permit(Some(method), FIRST, CommitMode::Flushed(1));
        voters_may_elect(&list, confirmed)
    };
    let confirmed = [Epoch::NONE, FIRST, FIRST.next()];
    assert_eq!(confirmed.map(|epoch| may_elect(3, Voters, epoch)), [true, true, false]);
    assert!(!may_elect(3, Etcd, FIRST) && !may_elect(1, Voters, FIRST));
}

#[test]
fn f26_the_timeout_runs_from_the_last_contact_with_an_rw_that_permits_it() {
    let suspected_ms = |leased: &NodeView, is_closed: bool| {
        let mut watchdog = watchdog(Etcd);
        first_ms(|now| {
            let own = if now < TIMEOUT / 2 { leased.clone() } else { unleased(leased, now) };
            let own = changed(&own, |own| own.attached = own.is_leased() || !is_closed);
            watchdog.must_probe(&own) && watchdog.observe(&own, Probe::Silent, now, now).is_some()
        })
    };
    assert_eq!(suspected_ms(&permitted(3, 1)[1], false), Some(1000));
    // An RW closes its links before it changes the commit mode, and is then silent for 1.25 leases.
    assert_eq!(suspected_ms(&permitted(3, 1)[1], true), Some(2700));
    let announced = changed(&permitted(3, 1)[1], |ro| log(ro).rw_is_ending = true);
    assert_eq!(suspected_ms(&announced, false), Some(2700));
    assert_eq!(suspected_ms(&cluster(3, 1)[1], false), Some(5000));
}

#[test]
fn f26_restarted_voters_elect_once_the_survey_finds_their_moved_rw() {
    let restart = |node: &NodeView| {
        changed(&detached(node), |node| {
            node.commit = Some(CommitMode::Received(1));
            log(node).catching_up = true;
        })
    };
    let nodes = Vec::from_iter(permitted(3, 1).iter().rev().map(restart));
    let nodes =
        Vec::from_iter(nodes.iter().map(|node| changed(node, |node| log(node).doubt = Some(Epoch::MAX))));
    let elects = |nodes| watchdog(Voters).observe_survey(Fault::Unreachable, nodes, TIMEOUT * 9);
    assert_eq!([&nodes[..2], &nodes[..]].map(elects), [false, true]);
}

#[test]
fn f26_a_brief_silence_at_the_other_voter_starts_no_election() {
    let nodes = permitted(3, 1);
    let elects = |silence| {
        let ros = [unleased(&nodes[1], TIMEOUT * 9), unleased(&nodes[2], silence)];
        watchdog(Voters).observe_survey(Fault::Unreachable, &ros, TIMEOUT * 9)
    };
    assert_eq!([TIMEOUT * 6 / 10, TIMEOUT * 8 / 10].map(elects), [false, true]);
}

#[test]
fn f26_an_ended_rw_is_replaced_only_if_the_next_one_could_commit() {
    let nodes = permitted(3, 2);
    let elects = |nodes: &[NodeView]| watchdog(Voters).observe_survey(Fault::Ended, nodes, TIMEOUT);
    let [one, two] = [detached(&nodes[1]), detached(&nodes[2])];
    assert!(!elects(&[one.clone(), two.clone()]));
    assert!(elects(&[one, two, changed(&empty(0), |wiped| wiped.id = id(9))]));
    let nodes = permitted(3, 1);
    assert!(!elects(&[detached(&nodes[1]), nodes[2].clone()]), "the other RO still follows an RW");
}

#[test]
fn f26_voters_replace_a_hung_rw_that_cannot_hand_over() {
    let nodes = permitted(3, 1);
    let fault = |method, disk_wait| {
        let rw = changed(&nodes[0], |rw| {
            rw.disk_wait = disk_wait;
            rw.disk_latency = Some(TICK);
        });
        watchdog(method).observe(&nodes[1], Probe::Responded(&rw), TICK, TICK)
    };
    assert_eq!(fault(Voters, TIMEOUT * 10), Some(Fault::DiskHung));
    assert_eq!([fault(Voters, TIMEOUT * 9), fault(Etcd, TIMEOUT * 10)], [None, None]);
}

#[test]
fn f26_an_open_promise_defers_an_election_for_longer_with_each_term() {
    let elects_ms = |n, promised| {
        let ros = permitted(n, 2)[1..3].iter().map(detached).collect::<Vec<_>>();
        let ros = [ros[0].clone(), changed(&ros[1], |ro| ro.promised = promised)];
        let mut view = VoterView::default();
        view.observe(&ros[0]);
        first_ms(|now| !view.defers(&ros, TIMEOUT, now))
    };
    assert_eq!(elects_ms(3, Epoch::NONE), Some(0));
    assert_eq!(elects_ms(3, NEXT_TERM), Some(2000));
    assert_eq!(elects_ms(3, NEXT_TERM.next_term()), Some(4000));
    assert_eq!(elects_ms(4, NEXT_TERM), Some(5000), "the silent RO may be the candidate");
}

#[test]
fn f26_a_voter_watches_the_latest_rw_or_candidate_that_it_has_found() {
    let nodes = permitted(3, 1);
    let own = detached(&nodes[1]);
    let mut view = VoterView::default();
    view.observe(&own);
    assert_eq!(view.incumbent().unwrap().address, "host0");
    let candidate = changed(&nodes[2], |it| {
        it.role = NodeRole::Candidate;
        it.promised = NEXT_TERM;
    });
    for now in [TICK, TIMEOUT * 60] {
        assert!(view.defers(&[own.clone(), nodes[0].clone(), candidate.clone()], TIMEOUT, now));
        view.observe(&own);
        assert_eq!(view.incumbent().map(|it| (&*it.address, it.epoch)), Some(("host2", NEXT_TERM)));
    }
    view.observe(&changed(&nodes[1], |own| start_epoch(own, NEXT_TERM.next_term(), 0)));
    assert_eq!(view.incumbent().unwrap().address, "host0");
}

#[test]
fn f27_an_rw_supersedes_only_a_promise_that_lasts_and_backs_off() {
    let grace = stall_timeout(TIMEOUT);
    let mut nodes = permitted(3, 1);
    let mut promises = AbandonedPromises::default();
    assert!(!promises.must_survey(&nodes[0]));
    nodes[0].followers = 1;
    nodes[2] = detached(&nodes[2]);
    assert!(promises.must_survey(&nodes[0]));
    assert_eq!(first_ms(|now| promises.plan(&nodes, grace, now).is_some()), None);

    nodes[2].promised = NEXT_TERM;
    assert_eq!(first_ms(|now| promises.plan(&nodes, grace, now).is_some()), Some(5000));
    assert_eq!(first_ms(|now| promises.plan(&nodes, grace, now).is_some()), Some(10_000));
    nodes[0].etcd_failing = true;
    assert_eq!(first_ms(|now| promises.plan(&nodes, grace, now).is_some()), None);
}

#[test]
fn f27_an_rw_steps_down_only_if_it_cannot_commit_and_the_election_needs_it() {
    let remedy = |members: usize, running: usize, followers: usize| {
        let mut nodes = permitted(members, 1);
        nodes.truncate(running);
        nodes[0].followers = followers;
        for ro in &mut nodes[1..] {
            *ro = changed(&detached(ro), |ro| ro.promised = NEXT_TERM);
        }
        let mut promises = AbandonedPromises::default();
        assert_eq!(promises.plan(&nodes, TIMEOUT, Duration::ZERO), None);
        promises.plan(&nodes, TIMEOUT, TIMEOUT)
    };
    assert_eq!(remedy(3, 2, 0), Some(Remedy::StepDown(NEXT_TERM)));
    assert_eq!(remedy(3, 2, 1), None, "it commits with the RO that did not respond");
    assert_eq!(remedy(3, 3, 0), None, "the ROs elect by themselves");
    assert_eq!(remedy(4, 2, 0), None, "no election could succeed");
}

/// As when one of them has taken a new id, so that its promise does not count.
#[test]
fn f27_an_rw_that_cannot_commit_steps_down_for_enough_ros_that_fail_to_elect() {
    let grace = stall_timeout(TIMEOUT);
    let mut nodes = permitted(4, 1);
    nodes[0].followers = 0;
    for ro in &mut nodes[1..] {
        *ro = changed(&detached(ro), |ro| ro.promised = NEXT_TERM);
    }
    let mut promises = AbandonedPromises::default();
    let steps_down = |now| promises.plan(&nodes, grace, now) == Some(Remedy::StepDown(NEXT_TERM));
    assert_eq!(first_ms(steps_down), Some(10_000));
}

#[test]
fn f7_the_last_rw_undoes_a_switchover_that_has_made_no_progress() {
    let former = changed(&detached(&cluster(3, 1)[0]), |own| own.promised = NEXT_TERM);
    let retried = changed(&former, |own| own.promised = NEXT_TERM.next_term());
    let mut comeback = Comeback::default();
    let recovers = |now| {
        let own = if now < TIMEOUT * 4 { &former } else { &retried };
        comeback.decide(own, now).is_some_and(|request| request.mode == Mode::Recovery)
    };
    assert_eq!(first_ms(recovers), Some(14_000));
    assert!(!comeback.is_over(&former) && comeback.is_over(&cluster(3, 1)[1]));
}

#[test]
fn f17_an_rw_in_doubt_lends_its_role_and_takes_it_back_once() {
    let doubter = changed(&detached(&cluster(3, 1)[0]), |own| log(own).doubt = Some(FIRST));
    let mut comeback = Comeback::default();
    let request = comeback.decide(&doubter, TICK).unwrap();
    assert_eq!(request.mode, Mode::Resume);
    comeback.succeeded(&request, NEXT_TERM);
    let behind = changed(&doubter, |own| start_epoch(own, NEXT_TERM, 1));
    assert_eq!(comeback.decide(&behind, TICK), None);

    let caught_up = changed(&behind, |own| {
        log(own).doubt = None;
        own.attached = true;
        own.lease_expired = false;
    });
    let moved_on = changed(&caught_up, |own| own.promised = NEXT_TERM.next_term());
    assert_eq!(comeback.clone().decide(&moved_on, TICK), None);
    assert_eq!(comeback.decide(&caught_up, TICK).map(|request| request.mode), Some(Mode::Switchover));
    assert!(comeback.is_over(&caught_up));
}

#[test]
fn local_tolerates_no_failover() {
    let failover = |mode| Quorum::new(members(3), Some(mode)).tolerance(|_| true).failover;
    assert_eq!([CommitMode::Local, CommitMode::Flushed(1)].map(failover), [0, 1]);
}
