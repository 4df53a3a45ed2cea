//! The state of one promotion attempt, and the checks between its steps.

use std::iter;
use std::time::Duration;

use headwater_protocol::annotations::Annotations;
use headwater_protocol::election::ElectionMethod;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::{Member, Members};
use headwater_protocol::{Epoch, LastRecord};
use uuid::Uuid;

use super::outdated::Evidence;
use super::{
    Choice, Contention, Mode, Promise, RESTART_GRACE, Refusal, Request, Survey, candidate, doubt, term,
};
use crate::addresses::is_same_list;
use crate::election::permit::permitted_method;
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// The LSNs that a promotion skips unless the candidate has the previous RW's whole log: 1 TiB. That RW may
/// have assigned LSNs that no RO received, but none this far ahead (E2). There is room for 16 million skips.
const UNSEEN_MAX: u64 = 1 << 40;

/// How long an attempt waits for a promise that it does not need, and that would save no write.
const SPARE_PROMISE_WAIT: Duration = Duration::from_secs(1);
/// The same if that promise could save writes, or change the outcome.
const USEFUL_PROMISE_WAIT: Duration = Duration::from_secs(10);

/// What is known about the previous RW.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Previous {
    /// It serves, and is asked to step down.
    Serving(NodeView),
    /// It stepped down for this attempt. Its log ends at this record, or just before.
    SteppedDown(NodeView, LastRecord),
    /// It was an RO before this attempt began.
    Former(NodeView),
    /// It does not take part. This is its address, unless an RO responds there.
    Absent(Option<String>),
}

/// One attempt to start an epoch. The [module](super) lists the order of calls.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PromotionAttempt {
    mode: Mode,
    pledge: Pledge,
    survey: Survey,
    previous: Previous,
    target: Option<NodeView>,
    /// Where quorums can be disjoint: the member that owns the term, and must promise it (F5).
    term_owner: Option<Member>,
    unfit: Vec<String>,
    etcd: Option<Evidence>,
    /// Only the holder of the leader key passes [`Request::after`].
    has_leader_key: bool,
}

impl PromotionAttempt {
    /// Plans an attempt with the random id `id`. Refuses one that cannot succeed, before it changes anything.
    pub fn plan(request: &Request, survey: Survey, id: Uuid) -> Result<PromotionAttempt, Refusal> {
        if let Contention::Won(winner) = survey.contention(survey.epoch()) {
            return Err(Refusal::Lost(winner.name.clone()));
        }
        let target = request.target.as_ref().map(|target| survey.resolve(target).cloned()).transpose()?;
        // F20. An operator cannot name a non-voter. It is promoted only if it is ahead of every voter.
        let is_automatic = request.mode.is_election() || request.mode == Mode::Recovery;
        if let Some(non_voter) = target.as_ref().filter(|target| !target.keeps_log && !is_automatic) {
            return Err(Refusal::NoSuchNode(non_voter.name.clone()));
        }
        if survey.ros().all(|ro| ro.cluster_id.is_none()) {
            return Err(Refusal::NoCandidate);
        }
        let mode = request.mode;
        let previous = match (survey.rw(), survey.former_rw()) {
            (Some(rw), _) if mode.is_election() => Previous::Absent(Some(rw.advertised.clone())),
            (Some(rw), _) => Previous::Serving(rw.clone()),
            (None, Some(former)) => Previous::Former(former.clone()),
            (None, None) => Previous::Absent(survey.silent_rw().map(str::to_owned)),
        };
        let (pledge, unfit) = (Pledge { epoch: request.after, by: id }, request.unfit.clone());
        let etcd = request.floor.map(|floor| Evidence { floor, latest: request.after });
        let has_leader_key = request.after != Epoch::NONE;
        let mut attempt = PromotionAttempt {
            mode,
            pledge,
            survey,
            previous,
            target,
            term_owner: None,
            unfit,
            etcd,
            has_leader_key,
        };
        attempt.check_permit(&[])?;
        attempt.advance_term();
        attempt.check_feasible()?;
        Ok(attempt)
    }

    /// Moves to a later term. A rollback must not need the failed target as that term's owner (F7), so the previous RW
    /// owns it in a switchover, and where its promise alone is a quorum.
    fn advance_term(&mut self) {
        let rw_owns = self.mode == Mode::Switchover || self.surveyed_quorum().size() == 1;
        let rw = self.cooperating_rw().or(self.previous_rw()).filter(|_| rw_owns);
        (self.pledge.epoch, self.term_owner) = term::next(&self.survey, self.pledge, rw, &self.unfit);
    }

    /// The new epoch and this attempt's id. [`PromotionAttempt::rw_unreachable`] can raise the epoch.
    pub fn pledge(&self) -> Pledge {
        self.pledge
    }

    /// The ROs to ask for a promise.
    pub fn voters(&self) -> impl Iterator<Item = &NodeView> + Clone {
        self.survey.ros()
    }

    /// The ROs that may become the RW.
    pub fn candidates(&self) -> impl Iterator<Item = &NodeView> {
        self.voters().filter(|ro| self.target.as_ref().is_none_or(|target| target.address == ro.address))
    }

    /// The RW, if it is to step down first.
    pub fn rw_to_step_down(&self) -> Option<&NodeView> {
        if let Previous::Serving(rw) = &self.previous { Some(rw) } else { None }
    }

    /// The RW has promised this attempt, and its log ends at `end`.
    pub fn stepped_down(&mut self, end: LastRecord) {
        if let Previous::Serving(rw) = &self.previous {
            self.previous = Previous::SteppedDown(rw.clone(), end);
        }
    }

    /// The RW did not confirm that it steps down. Fails if the attempt cannot continue without it.
    pub fn rw_unreachable(&mut self) -> Result<(), Refusal> {
        if let Previous::Serving(rw) = &self.previous {
            let owns_term = self.term_owner.as_ref().is_some_and(|owner| rw.is_member(owner));
            self.previous = Previous::Absent(Some(rw.address.clone()));
            if owns_term {
                self.advance_term();
            }
        }
        self.check_feasible()
    }

    /// F5. Whether `node`, which refused to promise, belongs to another attempt.
    pub fn is_outbid_at(&self, node: &NodeView) -> bool {
        node.role != NodeRole::Ro || node.promised.max(node.epoch) >= self.pledge.epoch
    }

    /// F4. Where no quorum fences: the addresses at which an RW could serve despite the promises of `promised`.
    pub fn must_be_down<'a>(&self, promised: impl Iterator<Item = &'a NodeView> + Clone) -> Vec<String> {
        let quorum = self.surveyed_quorum();
        if quorum.fences() || matches!(self.mode, Mode::Forced | Mode::Election) {
            return Vec::new();
        }
        let mut suspects = Vec::new();
        if self.survey.has_open_promise() {
            // Any member may be the earlier attempt's candidate.
            suspects.extend(quorum.members.nodes.into_iter().map(|member| member.address));
        }
        match &self.previous {
            Previous::Absent(address) => suspects.extend(address.clone()),
            Previous::Former(rw) => suspects.push(rw.address.clone()),
            Previous::Serving(rw) | Previous::SteppedDown(rw, _) => suspects.retain(|at| !rw.is_at(at)),
        }
        suspects.retain(|address| !promised.clone().any(|node| node.is_at(address)));
        suspects
    }

    /// How much longer to wait for the `pending` voters, which are still working on their promises. `None` if the
    /// attempt needs one of them, and so waits for as long as they respond.
    pub fn promise_timeout(&self, promises: &[Promise], pending: &[&NodeView]) -> Option<Duration> {
        let choice = match self.choose(promises) {
            Ok(choice) => choice,
            Err(Refusal::Behind { .. } | Refusal::Forked(..) | Refusal::Incomplete(_)) => {
                return Some(USEFUL_PROMISE_WAIT);
            }
            Err(_) => return None,
        };
        let suspects = self.must_be_down(promises.iter().map(|promise| &promise.node));
        if pending.iter().any(|voter| suspects.iter().any(|address| voter.is_at(address))) {
            return None;
        }
        let has_more = |voter: &&NodeView| choice.candidate.node.lacks_commits_of(voter);
        let is_useful = choice.may_lose_writes || pending.iter().any(has_more);
        Some(if is_useful { USEFUL_PROMISE_WAIT } else { SPARE_PROMISE_WAIT })
    }

    /// Chooses the next RW, if these promises suffice.
    pub fn choose(&self, promises: &[Promise]) -> Result<Choice, Refusal> {
        self.check_permit(promises)?;
        match self.choose_among(promises) {
            Err(behind @ Refusal::Behind { .. }) => self.skip_unfit(promises).ok_or(behind),
            result => result,
        }
    }

    /// F25. The `promises` matter, because a voter can have followed another epoch since the survey.
    fn check_permit(&self, promises: &[Promise]) -> Result<(), Refusal> {
        let nodes = self.survey.nodes.iter().chain(promises.iter().map(|promise| &promise.node));
        // An RW that uses etcd can change to `local` unnoticed, and only the key's holder learns its floor (F22).
        let is_permitted = |method| method == ElectionMethod::Voters || self.has_leader_key;
        if self.mode == Mode::QuorumElection && !permitted_method(nodes).is_some_and(is_permitted) {
            return Err(Refusal::NotPermitted);
        }
        Ok(())
    }

    /// F15. Chooses the target without the unfit nodes that are ahead of it. The others must be a quorum that
    /// has every write acknowledged in the default mode, and F6 protects the writes in weaker modes.
    fn skip_unfit(&self, promises: &[Promise]) -> Option<Choice> {
        let target = self.target.as_ref()?;
        let target = promises.iter().find(|promise| promise.node.address == target.address)?;
        let (skipped, others): (Vec<_>, Vec<_>) = promises.iter().cloned().partition(|promise| {
            self.unfit.contains(&promise.node.address) && promise.position() > target.position()
        });
        let may_have_more = |node: &NodeView| target.node.lacks_commits_of(node);
        if skipped.iter().any(|promise| may_have_more(&promise.node)) {
            return None;
        }
        let choice =
            self.choose_among(&others).ok().filter(|choice| choice.fenced && !choice.may_lose_writes)?;
        Some(Choice { skipped: skipped.into_iter().map(|promise| promise.node.name).collect(), ..choice })
    }

    fn choose_among(&self, promises: &[Promise]) -> Result<Choice, Refusal> {
        let (candidate, has_all_commits) =
            candidate::pick(&self.survey, promises, self.target.as_ref(), self.mode)?;
        let promised = promises.iter().map(|promise| &promise.node);
        let quorum = Quorum::of(self.survey.nodes.iter().chain(promised.clone()));
        let misses_successor = self.misses_epoch(&quorum, promised.clone())
            || (self.may_have_successor(&quorum) && !quorum.missing(promised.clone()).is_empty());
        let lossless = has_all_commits && !misses_successor && self.has_whole_log(candidate, promises);
        // The RW's own promise counts only if the candidate has what the RW has.
        let promised = promised.chain(self.cooperating_rw().filter(|_| lossless));
        let all_promised = promises.iter().map(|promise| &promise.node);
        let doubts = doubt::check(&self.survey, &quorum, all_promised, candidate.last.epoch);
        let check_rules = || {
            // A quorum has the RW's commits, unless one of its disks was rolled back (F6).
            let lacks_commits = |rw: &NodeView| quorum.fences() && candidate.node.lacks_commits_of(rw);
            if !lossless && (self.needs_whole_log() || self.survey.rw().is_some_and(lacks_commits)) {
                return Err(Refusal::Incomplete(candidate.node.name.clone()));
            }
            self.check_quorum(&quorum, promised.clone(), lossless)?;
            if !lossless {
                doubts.clone()?;
                self.check_restarts(&quorum, promised.clone())?;
            }
            // Only the owner's promise matters here, not its log.
            let stepped_down = self.cooperating_rw().and(self.previous_rw());
            if let Some(owner) = &self.term_owner
                && !promised.clone().chain(stepped_down).any(|node| node.is_member(owner))
            {
                return Err(Refusal::Contested(owner.name.clone()));
            }
            Ok(())
        };
        // A promotion that waives a rule cannot exclude another RW, and so guarantees nothing.
        let is_waived = match check_rules() {
            Err(refusal) if self.mode != Mode::Forced => return Err(refusal),
            checked => checked.is_err(),
        };
        let is_outdated = self.etcd.map_or(Ok(false), |etcd| etcd.check(candidate, &quorum, promises))?;
        let is_sound = has_all_commits && !is_waived && !is_outdated;
        let rw_is_in_doubt = matches!(&self.previous, Previous::Former(rw) if rw.may_lack_own_records());
        let lossless = lossless && is_sound && !rw_is_in_doubt;
        let is_complete = |etcd: Evidence| {
            etcd.proves_complete(candidate, self.has_whole_log(candidate, promises) && !rw_is_in_doubt)
        };
        let is_complete = lossless || (is_sound && self.etcd.is_some_and(is_complete));
        let handed_out = match &self.previous {
            Previous::SteppedDown(_, end) if lossless && candidate.last.epoch == end.epoch => end.lsn,
            Previous::SteppedDown(_, end) => end.lsn.max(candidate.last.lsn).advance(UNSEEN_MAX),
            _ => candidate.last.lsn.advance(UNSEEN_MAX),
        };
        let trusted = promised.filter(|node| self.survey.trusts(node));
        // F21. While the mode changes, the earlier writes may not meet it yet.
        let is_established = quorum.members.nodes.iter().any(|member| member.counts);
        let fenced = is_sound && is_established && quorum.fences() && quorum.is_met_by(trusted.clone());
        let is_intact = fenced
            && doubts.is_ok()
            && (self.has_records_of_rw(&quorum, trusted.clone())
                || quorum.is_met_by(trusted.filter(|node| !quorum.may_have_lost_records(node))));
        let (candidate, may_lose_writes) = (candidate.clone(), !is_complete && !is_intact);
        let inherited = self.annotations_of(&quorum.members, promises);
        // F28. Only an operator who has chosen the commit mode has accepted what it can lose. A cluster without a mode was
        // restored, and has acknowledged nothing.
        if may_lose_writes
            && self.mode != Mode::Forced
            && quorum.commit.is_some_and(|mode| inherited.is_auto(mode))
            && !self.has_all_that_is_left(&candidate, &quorum, promises)
        {
            return Err(Refusal::MayLoseWrites(candidate.node.name));
        }
        let waited_ms = self.silence_ms(&quorum, promises).filter(|_| fenced);
        let (members, skipped) = (quorum.members, Vec::new());
        Ok(Choice {
            candidate,
            handed_out,
            members,
            lossless,
            fenced,
            may_lose_writes,
            skipped,
            waited_ms,
            inherited,
        })
    }

    /// Whether waiting could reveal no further write: the last RW takes part with its log, and no other node has followed it.
    /// That RW may doubt the end of its log, as after any power loss.
    fn has_all_that_is_left(&self, candidate: &Promise, quorum: &Quorum, promises: &[Promise]) -> bool {
        let (Previous::Former(rw) | Previous::SteppedDown(rw, _)) = &self.previous else { return false };
        let promised = promises.iter().map(|promise| &promise.node);
        let has_promised = promised.clone().any(|node| node.id == rw.id && node.address == rw.address);
        let is_proven =
            |etcd: Evidence| etcd.proves_complete(candidate, self.has_whole_log(candidate, promises));
        // An absent member may have more than a copy of the RW, even of the same epoch.
        let is_copy = rw.is_in_doubt(Epoch::MAX);
        has_promised
            && (quorum.missing(promised).is_empty() || (!is_copy && self.etcd.is_some_and(is_proven)))
    }

    /// E3. For how long the voters have all been silent. They would have fenced the RW by promising that much earlier, provided
    /// that they knew this `quorum` by themselves. With etcd, the wait starts only once the leader key is fenced.
    fn silence_ms(&self, quorum: &Quorum, promises: &[Promise]) -> Option<u64> {
        let voters = promises.iter().map(|promise| &promise.node);
        if self.mode != Mode::QuorumElection || self.has_leader_key || Quorum::of(voters.clone()) != *quorum {
            return None;
        }
        // `None` is the least: a voter that reports no silence may just have confirmed the RW.
        voters.map(|voter| voter.log.silence_ms).min()?
    }

    /// F23. The RW may be the only node that has the latest list.
    fn annotations_of(&self, list: &Members, promises: &[Promise]) -> Annotations {
        let nodes = self.survey.nodes.iter().chain(promises.iter().map(|promise| &promise.node));
        let mut annotations = Annotations::default();
        for log in nodes.filter(|node| is_same_list(&node.members, list)).map(|node| &node.log) {
            annotations.merge(&log.annotations);
        }
        // F28. Where no RW has recorded it, a node's setting shows that the commit mode was chosen.
        if self.survey.nodes.iter().any(|node| node.log.commit_setting.is_some()) {
            annotations.commit_auto.get_or_insert(false);
        }
        annotations
    }

    /// F7. The RW that has stepped down, if this attempt must not leave the cluster without one.
    pub fn previous_rw(&self) -> Option<&NodeView> {
        match &self.previous {
            Previous::SteppedDown(rw, _) => Some(rw),
            Previous::Former(rw) if self.mode == Mode::Switchover => Some(rw),
            _ => None,
        }
    }

    /// F7. Makes [`PromotionAttempt::previous_rw`] the target. No node may have accepted this attempt's promotion.
    pub fn roll_back(&mut self) {
        if let Some(rw) = self.previous_rw() {
            self.target = Some(rw.clone());
        }
    }

    fn surveyed_quorum(&self) -> Quorum {
        Quorum::of(self.survey.nodes.iter())
    }

    /// The RW that steps down for this attempt.
    fn cooperating_rw(&self) -> Option<&NodeView> {
        match &self.previous {
            Previous::Serving(rw) | Previous::SteppedDown(rw, _) => Some(rw),
            Previous::Former(_) | Previous::Absent(_) => None,
        }
    }

    /// Whether any one member may have succeeded the RW since it stepped down, and acknowledged `local` writes.
    fn may_have_successor(&self, quorum: &Quorum) -> bool {
        matches!(self.previous, Previous::Former(_)) && !quorum.fences()
    }

    /// F11, F17. Whether a restarted RO has followed an epoch of which no responding node has a record. It persisted
    /// that epoch's member list before it acknowledged anything. If the epoch began after the survey, only the views of the
    /// `promised` nodes show it.
    fn misses_epoch<'a>(&self, quorum: &Quorum, mut promised: impl Iterator<Item = &'a NodeView>) -> bool {
        let epoch = self.survey.epoch();
        let has_forgotten = |ro: &NodeView| quorum.may_have_lost_records(ro) && ro.members.epoch > epoch;
        let has_lost = |ro: &NodeView| ro.is_in_doubt(epoch.next()) && !ro.is_in_doubt(Epoch::MAX);
        // A copy of a directory may have followed any epoch, unless the RW still served or a quorum of others knows of none.
        let hides_epoch = self.cooperating_rw().is_none()
            && doubt::check(&self.survey, quorum, self.voters(), Epoch::MAX).is_err();
        let shows_epoch = |ro: &NodeView| has_forgotten(ro) || has_lost(ro);
        hides_epoch || self.voters().any(shows_epoch) || promised.any(shows_epoch)
    }

    fn needs_whole_log(&self) -> bool {
        match self.mode {
            Mode::Switchover | Mode::Recovery => true,
            // With `local`, the RW has acknowledged writes that it has not shipped.
            Mode::Failover => self.cooperating_rw().is_some() && !self.surveyed_quorum().fences(),
            Mode::Forced | Mode::Election | Mode::QuorumElection | Mode::Resume => false,
        }
    }

    fn has_whole_log(&self, candidate: &Promise, promises: &[Promise]) -> bool {
        let (rw, announced) = match &self.previous {
            Previous::SteppedDown(rw, end) => (rw, Some((end.epoch, end.lsn))),
            Previous::Former(rw) if !self.doubts_own_log(rw) => (rw, None),
            Previous::Former(_) | Previous::Serving(_) | Previous::Absent(_) => return false,
        };
        // The announced end includes a close record, which a full disk may have prevented.
        let actual = promises.iter().find(|own| own.node.address == rw.address && own.node.id == rw.id);
        actual.map(Promise::position).or(announced).is_some_and(|end| candidate.position() >= end)
    }

    /// F17. With `local`, no other node need have what the previous RW has lost, so waiting for them gains nothing.
    fn doubts_own_log(&self, rw: &NodeView) -> bool {
        rw.may_lack_own_records() && self.surveyed_quorum().fences()
    }

    /// Whether the attempt succeeds if every node that responded cooperates.
    fn check_feasible(&self) -> Result<(), Refusal> {
        match (self.mode, &self.previous) {
            (Mode::Forced, _) => return Ok(()),
            (Mode::Recovery, Previous::Former(rw)) if Some(rw) == self.target.as_ref() => {}
            (Mode::Resume, Previous::Former(rw)) if self.doubts_own_log(rw) || !rw.keeps_log => {}
            (Mode::Recovery | Mode::Resume, _) | (Mode::Switchover, Previous::Absent(_)) => {
                return Err(Refusal::NoRw);
            }
            (_, Previous::Serving(rw))
                if self.needs_whole_log() && !self.candidates().any(|ro| ro.attached) =>
            {
                return Err(Refusal::Detached {
                    rw: rw.name.clone(),
                    candidates: self.candidates().map(|ro| ro.name.clone()).collect(),
                    by_promise: self.candidates().all(|ro| ro.promised > rw.epoch),
                });
            }
            _ => {}
        }
        let quorum = self.surveyed_quorum();
        self.check_quorum(&quorum, self.voters().chain(self.cooperating_rw()), true)?;
        let reaches_whole_log = match &self.previous {
            Previous::Absent(_) => false,
            Previous::Former(rw) if self.doubts_own_log(rw) => false,
            Previous::Serving(_) => self.candidates().any(|ro| ro.attached),
            Previous::SteppedDown(..) | Previous::Former(_) => !self.misses_epoch(&quorum, iter::empty()),
        };
        if reaches_whole_log {
            return Ok(());
        }
        let epoch = self.voters().map(|ro| ro.epoch).max().unwrap_or_default();
        doubt::check(&self.survey, &quorum, self.voters().chain(self.cooperating_rw()), epoch)?;
        self.check_restarts(&quorum, self.voters())
    }

    /// F11. Whether the `promised` nodes have all that the last RW flushed, although it doubts its own log. It flushed every
    /// acknowledged write, so it does not matter what the ROs had only in memory. A known copy is assumed to be complete.
    fn has_records_of_rw<'a>(
        &self,
        quorum: &Quorum,
        promised: impl Iterator<Item = &'a NodeView> + Clone,
    ) -> bool {
        let Previous::Former(rw) = &self.previous else { return false };
        let has_promised = promised.clone().any(|node| node.id == rw.id && node.address == rw.address);
        let is_copy = rw.is_in_doubt(Epoch::MAX);
        let is_torn = rw.is_in_doubt(rw.epoch) && !is_copy;
        let has_torn_records = !is_torn || rw.is_doubt_covered_by(doubt::furthest_end(promised.clone()));
        // F3. Unless the whole cluster has moved, the original of a copy may have acknowledged more.
        let is_current = !(is_copy || rw.is_renamed()) || quorum.has_moved_to(promised.clone());
        has_promised
            && has_torn_records
            && is_current
            && !rw.fsync_off
            && !self.misses_epoch(quorum, promised)
    }

    /// F11. Nodes that crash together tend to return together, and the RW has flushed every acknowledged write.
    /// The wait is bounded because the RW may never return.
    fn check_restarts<'a>(
        &self,
        quorum: &Quorum,
        promised: impl Iterator<Item = &'a NodeView> + Clone,
    ) -> Result<(), Refusal> {
        let trusted = promised.filter(|node| self.survey.trusts(node));
        if self.mode == Mode::Forced || self.has_records_of_rw(quorum, trusted.clone()) {
            return Ok(());
        }
        let is_recent =
            |node: &&NodeView| quorum.may_have_lost_records(node) && node.since_recovery() < RESTART_GRACE;
        match trusted.clone().find(is_recent) {
            Some(ro) if !quorum.is_met_by(trusted.filter(|node| !is_recent(node))) => {
                Err(Refusal::Restarted(ro.name.clone()))
            }
            _ => Ok(()),
        }
    }

    /// F4.
    fn check_quorum<'a>(
        &self,
        quorum: &Quorum,
        promised: impl Iterator<Item = &'a NodeView> + Clone,
        lossless: bool,
    ) -> Result<(), Refusal> {
        let members = quorum.members.nodes.len();
        // Another attempt could win a skipped term after the survey, and commit without these members.
        let is_next_term = self.pledge.epoch == self.survey.epoch().next_term();
        let is_handover =
            lossless && is_next_term && self.cooperating_rw().is_some() && !self.survey.has_open_promise();
        let needed = match self.mode {
            // No operator has accepted the loss of what an absent successor acknowledged.
            Mode::Recovery | Mode::Switchover | Mode::Resume if self.may_have_successor(quorum) => members,
            Mode::Recovery => quorum.size().max(quorum.commit_size()),
            // One of a commit quorum would have promised any successor, so the RW was not stale.
            _ if is_handover => quorum.size().min(quorum.commit_size()),
            _ => quorum.size(),
        };
        let mut missing = quorum.missing(promised.filter(|node| self.survey.trusts(node)));
        let promised = members - missing.len();
        // Members that have not heard of a joining one must not be left as a quorum of the earlier list.
        let knows_list = |member: &Member| {
            !missing.contains(&member) || self.survey.was_rw_of(quorum.members.epoch, member)
        };
        let needed = match quorum.missing_confirmations(knows_list) {
            0 => needed,
            more => needed.max(promised + more),
        };
        if promised >= needed {
            return Ok(());
        }
        if let Previous::Absent(Some(rw)) = &self.previous {
            missing.retain(|member| needed == members || member.address != *rw);
        }
        let missing = missing.iter().map(|member| format!("{} at {}", member.name, member.address)).collect();
        Err(Refusal::NoQuorum { promised, needed, members, commit: quorum.commit, missing })
    }
}
