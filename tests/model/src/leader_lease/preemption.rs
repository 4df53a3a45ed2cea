//! Evictions that a promotion quorum fences, in a cluster with etcd and `election_timeout` (E3).
//!
//! This adds to the steps of [`LeaderLease`]. An RW serves only under its quorum lease, even with the key. A node that
//! has evicted the holder runs a quorum election before it uses the key:
//!
//! - If that succeeds, the key counts as fenced from then on, and the usual wait for the leases follows.
//! - If it fails, the node waits for the evicted lease before it uses or releases the key.
//! - It always waits for a lease that etcd may have lost, because etcd has then lost that holder's floor too (F22).
//! - A candidate records its epoch in etcd, which fails once it has been evicted. An election starts a later epoch than
//!   those that were recorded before the eviction.
//! - A holder whose key etcd has lost gives up its lease, because it cannot tell whether it was evicted.
//!
//! Forced promotions remain possible at any time. [`crate::failover`] checks the quorum election itself, and
//! [`crate::leases`] that no epoch lease outlasts the quorum lease.

use clap::{Args, ValueEnum};
use headwater_failover::leader_lease::is_confirmed;
use stateright::{Model, Property};

use super::etcd::Holder;
use super::{Action as Step, LeaderLease, NODES, NOW, RW, Role, ticks};

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct Preemption {
    /// The cluster. It needs `--evictions`.
    #[command(flatten)]
    pub base: LeaderLease,
    /// The RW may change to `local` without its ROs, which keep the previous mode and its permit.
    #[arg(long)]
    pub missed_local: bool,
    /// A rule of these evictions to break.
    #[arg(long)]
    pub preemption_mutant: Option<Mutant>,
}

/// A broken rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// The RW responds without its quorum lease while it has the key.
    KeySuffices,
    /// After a failed election, the holder uses the key without waiting for the evicted lease.
    UsedAfterFailure,
    /// After a failed election, the holder releases the key without waiting for the evicted lease.
    ReleasedAfterFailure,
    /// The key counts as fenced from before the election.
    FencedBeforeElection,
    /// An election ignores the floor that the RW has recorded for its change to `local`.
    FloorIgnored,
    /// An election also ends the wait for a lease that etcd may have lost.
    LostLeaseSkipped,
    /// An evicted candidate takes its epoch for recorded.
    EpochRecordedWithoutKey,
    /// A holder restores the key that etcd has lost, although it may have been evicted.
    LostKeyRestored,
}

/// The state of the whole system.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    base: super::State,
    /// By node, from its eviction of the holder to the end of its election: the nodes that had recorded their epochs.
    elections: [Option<[bool; NODES]>; NODES],
    /// By candidate or successor: it has recorded its epoch in etcd.
    has_recorded: [bool; NODES],
    /// By candidate or successor: for how many ticks a quorum has promised a later epoch than its own.
    outvoted_ago: [Option<u8>; NODES],
    /// An election has succeeded, so its promises are never released.
    is_elected: bool,
    /// The first RW has changed to `local`.
    is_local: bool,
    /// In etcd: the floor of that change.
    has_floor: bool,
}

/// One step. A number is the node that takes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// A step of [`LeaderLease`].
    Base(Step),
    /// A holder's election succeeds with the promise of the second node.
    Elect(usize, usize),
    /// A holder's election fails.
    Fail(usize),
    /// A candidate records its epoch in etcd.
    Record(usize),
    /// An RO's promise is released, and it follows the first RW again.
    Follow(usize),
    /// A holder that does not serve releases the key.
    Release(usize),
    /// The first RW records a floor, and continues with `local`.
    ChangeToLocal,
}

impl State {
    fn role(&self, node: usize) -> Role {
        self.base.nodes[node].role
    }

    fn holder(&mut self, node: usize) -> &mut Holder {
        &mut self.base.nodes[node].holder
    }

    fn has_successor(&self) -> bool {
        (0..NODES).any(|node| self.role(node) == Role::Successor)
    }

    /// The age of the latest confirmation of the first RW, from which its quorum lease runs.
    fn confirmed_ago(&self) -> u8 {
        self.base.nodes[1].confirmed_ago.min(self.base.nodes[2].confirmed_ago)
    }

    /// The node's promotion is over.
    fn forget_epoch(&mut self, node: usize) {
        self.has_recorded[node] = false;
        self.outvoted_ago[node] = None;
        self.elections.iter_mut().flatten().for_each(|earlier| earlier[node] = false);
    }

    fn release(&mut self, node: usize) {
        *self.holder(node) = Holder::default();
        self.base.leases[node] = 0;
        self.base.key.take_if(|holder| *holder == node);
    }
}

impl Preemption {
    fn breaks(&self, mutant: Mutant) -> bool {
        self.preemption_mutant == Some(mutant)
    }

    /// A successor has its quorum lease until a lease after it was outvoted.
    fn serves(&self, state: &State, node: usize) -> bool {
        let confirmed_ago = match state.role(node) {
            Role::Rw(_) if state.is_local => 0,
            Role::Rw(_) => state.confirmed_ago(),
            _ => state.outvoted_ago[node].unwrap_or(0),
        };
        let has_quorum_lease =
            is_confirmed(Some(ticks(NOW - confirmed_ago)), ticks(NOW), ticks(self.base.lease));
        self.base.serves(&state.base, node) && (has_quorum_lease || self.breaks(Mutant::KeySuffices))
    }

    fn base_step(&self, before: &State, state: &mut State, step: Step) -> Option<()> {
        let lease = self.base.lease;
        match step {
            Step::Confirm(_) | Step::GrantEpochLease(_) if before.is_local => return None,
            Step::Serve(node) if !before.has_recorded[node] => return None,
            Step::Renew(node) if before.base.key.is_none() && !self.breaks(Mutant::LostKeyRestored) => {
                state.release(node);
            }
            // A candidate may give up for another promotion.
            Step::Promise(node) if before.has_recorded[node] && before.role(node) != Role::Successor => {
                state.base.nodes[node].role = Role::Candidate(0);
            }
            // An outvoted successor's quorum lease outlasts a tick that changes nothing else.
            Step::Tick => self.base.tick(&mut state.base),
            _ => state.base = self.base.next_state(&before.base, step)?,
        }
        match step {
            Step::Tick => {
                state.outvoted_ago.iter_mut().flatten().for_each(|ago| *ago = (*ago + 1).min(lease))
            }
            Step::Promise(node) => state.forget_epoch(node),
            Step::Evict(node) if state.base.acquisitions > before.base.acquisitions => {
                state.elections[node] = Some(state.has_recorded);
            }
            Step::LoseData => state.has_floor = false,
            // The RW restores its floor with the key.
            Step::Renew(RW) | Step::Acquire(RW) if state.base.key == Some(RW) => {
                state.has_floor = state.is_local
            }
            _ => {}
        }
        Some(())
    }

    fn elect(&self, state: &mut State, node: usize, voter: usize) -> Option<()> {
        let has_promised = |node| matches!(state.role(node), Role::Candidate(_));
        let is_outdated = state.has_floor && !self.breaks(Mutant::FloorIgnored);
        // A node that has stored `local` does not permit the election.
        let is_local = state.is_local && [node, voter].contains(&RW);
        if node == voter || !has_promised(node) || !has_promised(voter) || is_outdated || is_local {
            return None;
        }
        let holder = state.holder(node);
        if !holder.awaits_lost_lease() || self.breaks(Mutant::LostLeaseSkipped) {
            *holder = holder.fenced();
        }
        if self.breaks(Mutant::FencedBeforeElection) {
            holder.fenced_ago = Some(self.base.lease);
        }
        let earlier = state.elections[node].take()?;
        for other in (0..NODES).filter(|&other| earlier[other]) {
            state.outvoted_ago[other].get_or_insert(0);
        }
        state.is_elected = true;
        Some(())
    }

    fn fail(&self, state: &mut State, node: usize) {
        state.elections[node] = None;
        if self.breaks(Mutant::UsedAfterFailure) {
            *state.holder(node) = state.holder(node).fenced();
        } else if self.breaks(Mutant::ReleasedAfterFailure) {
            state.release(node);
        }
    }
}

impl Model for Preemption {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.base.init_states().into_iter().map(|base| State { base, ..State::default() }).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let mut steps = Vec::new();
        self.base.actions(&state.base, &mut steps);
        actions.extend(steps.into_iter().map(Action::Base));
        for node in 0..NODES {
            let is_candidate = matches!(state.role(node), Role::Candidate(_));
            if state.elections[node].is_some() {
                actions
                    .extend((0..NODES).map(|voter| Action::Elect(node, voter)).chain([Action::Fail(node)]));
            }
            if is_candidate && node != RW && !state.is_elected && !state.has_successor() {
                actions.push(Action::Follow(node));
            }
            if state.base.nodes[node].holder.fenced_ago.is_some() {
                let has_key = state.base.key == Some(node) || self.breaks(Mutant::EpochRecordedWithoutKey);
                actions.extend((is_candidate && has_key).then_some(Action::Record(node)));
                actions
                    .extend((is_candidate || state.role(node) == Role::Ro).then_some(Action::Release(node)));
            }
        }
        let has_key = state.base.key == Some(RW) && state.base.nodes[RW].holder.valid > 0;
        if self.missed_local && has_key && state.role(RW) == Role::Rw(true) {
            actions.push(Action::ChangeToLocal);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Base(step) => self.base_step(before, &mut state, step)?,
            Action::Elect(node, voter) => self.elect(&mut state, node, voter)?,
            Action::Fail(node) => self.fail(&mut state, node),
            Action::Record(node) => state.has_recorded[node] = true,
            Action::Follow(ro) => state.base.nodes[ro].role = Role::Ro,
            Action::Release(node) => state.release(node),
            Action::ChangeToLocal => {
                state.is_local = true;
                state.has_floor = true;
            }
        }
        for node in 0..NODES {
            let holder = *state.holder(node);
            state.elections[node].take_if(|_| !holder.is_waiting());
            if holder.valid == 0 || state.role(node) == Role::Ro {
                state.forget_epoch(node);
            }
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("at most one RW serves at a time", |model: &Preemption, state| {
                (0..NODES).filter(|&node| model.serves(state, node)).count() <= 1
            }),
            Property::always("a superseded RW never serves again", |model: &Preemption, state: &State| {
                !(state.has_successor() && matches!(state.role(RW), Role::Rw(_)) && model.serves(state, RW))
            }),
            Property::always("no RO serves strong reads under a superseded RW", |_, state: &State| {
                !state.has_successor() || state.base.nodes.iter().all(|node| node.epoch_lease == 0)
            }),
            Property::sometimes(
                "a new RW serves before the evicted lease ends",
                |model: &Preemption, state: &State| {
                    model.serves(state, 1) && model.base.serves(&state.base, RW)
                },
            ),
            Property::sometimes("a new RW takes over without an election", |_, state: &State| {
                state.has_successor() && !state.is_elected
            }),
        ]
    }
}
