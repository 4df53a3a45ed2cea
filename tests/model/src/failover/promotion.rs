//! Drives [`headwater_failover::promotion`] as the client does, one request at a time (F4 to F7).

use std::sync::Arc;

use headwater_failover::PromotionAttempt;
use headwater_failover::promise::Promises;
use headwater_failover::promotion::{Choice, Mode, Promise, Refusal, Request, Survey, awaits_successor};
use headwater_protocol::order::Pledge;
use headwater_protocol::{Epoch, LastRecord};
use uuid::Uuid;

use super::membership::List;
use super::node::{Role, writes};
use super::roles::fence;
use super::run::{Driver, Round, Run, Step};
use super::view::{address, host_at};
use super::{Accident, Action, Command, Event, Failover, Mutant, Set, State};

/// What the network does to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// The request and its response arrive.
    Delivered,
    /// The node never sees the request.
    RequestLost,
    /// The node executes the request, and the command times out.
    ResponseLost,
}

impl State {
    pub(super) fn abandon(&mut self, command: usize) {
        self.runs[command] = Run::Finished;
        self.record(Event::Abandoned);
    }

    /// Merges equivalent states: while no attempt runs, only the epoch of an unfulfilled promise matters.
    pub(super) fn forget_finished_attempts(&mut self) {
        if self.runs.iter().any(|run| matches!(run, Run::Sending(..))) {
            return;
        }
        for host in self.hosts(|node| !node.promises.is_candidate()).iter() {
            let node = &self.nodes[host];
            // A restart forgets an epoch of which the node has no record, but not the promise.
            // Neither does corruption, which can still remove any record.
            let is_safe = !self.accidents.contains(&Some(Accident::Corruption));
            let recorded = node.log.last().filter(|_| is_safe).map_or(Epoch::NONE, |last| last.epoch);
            let open = Some(node.promises.current().epoch).filter(|promised| *promised > recorded);
            let promises = Promises::new(fence(open.unwrap_or(Epoch::NONE)));
            if node.promises != promises {
                self.node(host).promises = promises;
            }
        }
    }

    /// Executes `Reign`. Returns whether the node accepts it.
    fn accept_promotion(&mut self, host: usize, pledge: Pledge, list: List) -> bool {
        let node = self.node(host);
        let can_serve = node.role == Role::Ro && !node.log.is_empty();
        let accepts = can_serve && node.follower.accept_promotion(&mut node.promises, pledge).is_ok();
        if accepts {
            node.list = list;
        }
        accepts
    }
}

impl Failover {
    pub(super) fn promotion_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let running = state.running();
        for (command, run) in state.runs.iter().enumerate() {
            let is_waiting_twin = |other: usize| {
                self.promotions[other] == self.promotions[command] && state.runs[other] == Run::Waiting
            };
            match run {
                Run::Waiting if !(0..command).any(is_waiting_twin) => {
                    let in_budget =
                        |reached: &Set| !self.interleaved || running.minus(*reached).len() <= state.timeouts;
                    actions.extend(
                        running.subsets().filter(in_budget).map(|reached| Action::Promote(command, reached)),
                    );
                }
                Run::Sending(step, _, hosts) => {
                    for host in hosts.iter() {
                        actions.push(Action::Request(command, host, Delivery::Delivered));
                        // A lost release is the same as one that is never sent.
                        if state.timeouts > 0 && running.contains(host) && *step != Step::Release {
                            let losses = [Delivery::RequestLost, Delivery::ResponseLost];
                            actions.extend(losses.map(|loss| Action::Request(command, host, loss)));
                        }
                    }
                    actions.extend(self.abandons.then_some(Action::Abandon(command)));
                }
                Run::Waiting | Run::Finished => {}
            }
        }
    }

    pub(super) fn promote(&self, state: &mut State, command: usize, reached: Set) -> Option<()> {
        let Command { mode, target } = self.promotions[command];
        if target.is_some_and(|target| !reached.iter().any(|host| host == target))
            || (mode == Mode::Recovery && !awaits_successor(&self.view(state, target?)))
        {
            return None;
        }
        let requested = match mode {
            _ if self.is(Mutant::OnePledge) => Mode::Forced,
            Mode::QuorumElection if self.is(Mutant::PermitIgnored) => Mode::Election,
            _ => mode,
        };
        let mut request = Request::new(requested, target.map(address), Epoch::NONE);
        if matches!(mode, Mode::Election | Mode::QuorumElection) {
            // F15. Safety must not depend on which nodes an elector takes for unfit.
            request.unfit = reached.iter().map(address).collect();
        }
        let id = Uuid::from_u128(command as u128 + 1);
        let attempt = match PromotionAttempt::plan(&request, Survey::new(self.views(state, reached)), id) {
            Ok(attempt) => Arc::new(attempt),
            // Nothing has changed, and the command may run again.
            Err(refusal) => return Event::of(&refusal).map(|event| state.record(event)),
        };
        if self.finds_alive(state, &attempt.must_be_down(attempt.voters())) {
            return Some(());
        }
        let rw = attempt.rw_to_step_down().map(|rw| host_at(&rw.address));

        let mut driver = Driver { mode, attempt, promises: Vec::new(), round: Round::First, inputs: 0 };
        reached.iter().for_each(|host| driver.note(("survey", state.view_key(host))));
        state.runs[command] = match rw {
            Some(rw) => driver.send(Step::StandDown, Set::of(rw)),
            None => driver.ask_voters(),
        };
        if self.interleaved {
            state.timeouts -= state.running().minus(reached).len();
            return Some(());
        }
        while let Run::Sending(_, _, hosts) = state.runs[command] {
            let host = hosts.iter().next()?;
            self.request(state, command, host, Delivery::Delivered)?;
            if state.nodes[host].role == Role::SteppingDown {
                state.become_ro(host);
            }
        }
        Some(())
    }

    pub(super) fn request(
        &self,
        state: &mut State,
        command: usize,
        host: usize,
        delivery: Delivery,
    ) -> Option<()> {
        let Run::Sending(step, pledge, hosts) = std::mem::replace(&mut state.runs[command], Run::Finished)
        else {
            return None;
        };
        let is_down = state.nodes[host].role == Role::Down;
        let accepted = delivery != Delivery::RequestLost
            && match &step {
                Step::StandDown(_) => state.step_down(host, pledge),
                Step::Promise(_) => state.promise(host, pledge),
                Step::Promote { list, .. } => state.accept_promotion(host, pledge, *list),
                Step::Release => {
                    state.nodes[host].role == Role::Ro && state.node(host).promises.release(pledge).is_ok()
                }
            };
        state.timeouts -= u8::from(delivery != Delivery::Delivered);
        let response = (delivery == Delivery::Delivered && !is_down).then_some(accepted);
        let remaining = hosts.without(host);
        state.runs[command] = match step {
            Step::StandDown(driver) => after_step_down(state, driver, host, response),
            Step::Promise(driver) => self.after_promise(state, driver, host, response, remaining),
            Step::Promote { event, .. } if response == Some(true) => {
                state.record(event);
                Run::Finished
            }
            Step::Promote { .. }
                if delivery != Delivery::Delivered && !self.is(Mutant::ReleasedAfterTimeout) =>
            {
                state.record(Event::OutcomeUnknown);
                Run::Finished
            }
            Step::Promote { fallback: Some(driver), .. } => self.fall_back(state, driver),
            Step::Promote { voters, .. } => Run::Sending(Step::Release, pledge, voters),
            Step::Release if remaining.is_empty() => {
                state.record(Event::Released);
                Run::Finished
            }
            Step::Release => Run::Sending(Step::Release, pledge, remaining),
        };
        Some(())
    }

    fn after_promise(
        &self,
        state: &mut State,
        mut driver: Driver,
        host: usize,
        response: Option<bool>,
        remaining: Set,
    ) -> Run {
        match response {
            Some(true) => {
                let is_hidden = self.is(Mutant::NotTheFurthest);
                let last = if is_hidden { LastRecord::default() } else { state.nodes[host].last_record() };
                driver.promises.push(Promise::new(self.view(state, host), last).into());
                driver.promises.sort_by_key(|promise| host_at(&promise.node.address));

                driver.note(("promise", state.view_key(host)));
            }
            Some(false) if driver.attempt.is_outbid_at(&self.view(state, host)) => {
                state.record(Event::Outbid);
                return driver.release();
            }
            Some(false) | None => {}
        }
        self.collect_promises(state, driver, remaining)
    }

    fn collect_promises(&self, state: &mut State, driver: Driver, remaining: Set) -> Run {
        if remaining.is_empty() { self.choose(state, driver) } else { driver.send(Step::Promise, remaining) }
    }

    /// Whether one of `addresses` accepts connections.
    fn finds_alive(&self, state: &mut State, addresses: &[String]) -> bool {
        let is_alive = addresses.iter().any(|address| state.running().contains(host_at(address)));
        if is_alive {
            state.record(Event::MayBeAlive);
        }
        is_alive && !self.is(Mutant::SilentRwNotProbed)
    }

    fn choose(&self, state: &mut State, driver: Driver) -> Run {
        let promises: Vec<_> = driver.promises.iter().map(|promise| Promise::clone(promise)).collect();
        let suspects = driver.attempt.must_be_down(promises.iter().map(|promise| &promise.node));
        if self.finds_alive(state, &suspects) {
            return self.fall_back(state, driver);
        }
        let choice = match driver.attempt.choose(&promises) {
            Ok(choice) => choice,
            Err(refusal) => {
                Event::of(&refusal).into_iter().for_each(|event| state.record(event));
                return self.fall_back(state, driver);
            }
        };
        self.audit(state, &driver, &choice);
        let event = match driver.mode {
            _ if !choice.skipped.is_empty() => Event::UnfitSkipped,
            _ if driver.round == Round::RolledBack => Event::SwitchoverRolledBack,
            Mode::Recovery => Event::Recovered,
            Mode::QuorumElection => Event::QuorumElected,
            _ if choice.lossless => Event::SwitchedOver,
            _ => Event::FailedOver,
        };
        let pledge = driver.attempt.pledge();
        let voters = driver.voters();
        let mut list = List::of(&choice.members);
        list.permit = choice.annotations(pledge.epoch).election_permit.map(|permit| permit.epoch);
        let fallback = driver.attempt.previous_rw().is_some().then_some(driver);
        let candidate = host_at(&choice.candidate.node.address);
        Run::Sending(Step::Promote { list, event, fallback, voters }, pledge, Set::of(candidate))
    }

    /// F7. No node has accepted this attempt's promotion.
    fn fall_back(&self, state: &mut State, mut driver: Driver) -> Run {
        match driver.round {
            _ if driver.attempt.previous_rw().is_none() => driver.release(),
            Round::First => {
                driver.round = Round::WithPreviousRw;

                let remaining = driver.voters().minus(driver.promised());
                self.collect_promises(state, driver, remaining)
            }
            Round::WithPreviousRw => {
                driver.round = Round::RolledBack;
                Arc::make_mut(&mut driver.attempt).roll_back();
                self.choose(state, driver)
            }
            Round::RolledBack => driver.release(),
        }
    }

    /// Tells the oracle which losses the documentation allows for this choice.
    fn audit(&self, state: &mut State, driver: &Driver, choice: &Choice) {
        // Limit: the command knows only those commits of the RW that it saw in the survey.
        let known_rw = driver
            .attempt
            .previous_rw()
            .filter(|rw| rw.log == state.nodes[host_at(&rw.address)].failover_status());
        let participants = driver.promised().iter().chain(known_rw.map(|rw| host_at(&rw.address))).collect();
        state.check_limits_of_promotion(List::of(&choice.members).hosts(), participants, self.replicas);
        match driver.mode {
            Mode::Forced if !choice.fenced => state.oracle.exceed_limits(),
            // Such an RW acknowledges writes in weaker modes without its quorum lease.
            Mode::QuorumElection => {
                let replaced = choice.members.epoch..driver.attempt.pledge().epoch;
                let rws =
                    state.hosts(|node| node.is_rw() && node.is_confirmed() && replaced.contains(&node.epoch));
                state.oracle.elected_without_permit |= rws.iter().any(|rw| !self.permits_elections(rw));
            }
            // With `local`, a failover loses the writes that a dead RW had shipped to no participant.
            Mode::Failover if !self.auto && self.replicas == 0 && !choice.lossless => {
                let on = |hosts: Set| {
                    hosts.iter().flat_map(|host| writes(&state.nodes[host].log).iter()).collect::<Set>()
                };
                let unshipped = on(state.hosts(|node| node.role == Role::Down)).minus(on(participants));
                state.oracle.forfeit(unshipped);
            }
            _ => {}
        }
    }
}

fn after_step_down(state: &State, mut driver: Driver, rw: usize, response: Option<bool>) -> Run {
    let attempt = Arc::make_mut(&mut driver.attempt);
    if response == Some(true) {
        attempt.stepped_down(state.nodes[rw].last_record());
        driver.note(("step down", &state.nodes[rw].log));
    } else if (response.is_some() && state.nodes[rw].is_rw()) || attempt.rw_unreachable().is_err() {
        return Run::Finished;
    }
    driver.ask_voters()
}

impl Event {
    fn of(refusal: &Refusal) -> Option<Event> {
        match refusal {
            Refusal::Lost(_) => Some(Event::CandidateFound),
            Refusal::Contested(_) => Some(Event::TermContested),
            Refusal::Forked(..) => Some(Event::ForkRefused),
            Refusal::InDoubt { .. } => Some(Event::DoubtRefused),
            Refusal::MayLoseWrites(_) => Some(Event::LossRefused),
            Refusal::NotPermitted => Some(Event::NotPermitted),
            _ => None,
        }
    }
}
