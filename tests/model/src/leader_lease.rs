//! The etcd leader key: an RW that serves without it, evictions, and an etcd that loses its data (E3).
//!
//! Node 0 is the RW of the first epoch, and its default commit mode waits for one of two ROs. Every promotion is
//! forced, and no response waits for an RO, so the promotion quorum fences nothing. Any node can be cut off from etcd
//! or from the RW, or pause, at any time: it then just takes no step.
//!
//! The decisions are those of [`headwater_failover::leader_lease`]; etcd and the requests to it are modelled. Delayed
//! clock echoes are left to [`crate::leases`]. A refused connection is assumed to mean that the process has ended.
//! [`preemption`] adds the elections that a quorum fences.

mod etcd;
pub mod preemption;

use std::time::Duration;

use clap::{Args, ValueEnum};
use headwater_failover::leader_lease::{confirmed_at, is_confirmed, lease_wait_start, step_down_in};
use stateright::{Model, Property};

use self::etcd::{Holder, Seen};

const NODES: usize = 3;
const RW: usize = 0;
/// The present, in ticks. The state stores ages.
const NOW: u8 = 100;

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct LeaderLease {
    /// The epoch lease in ticks.
    #[arg(long, default_value_t = 1)]
    pub lease: u8,
    /// The etcd TTL in ticks.
    #[arg(long, default_value_t = 2)]
    pub ttl: u8,
    /// How often nodes may take the key.
    #[arg(long, default_value_t = 2)]
    pub acquisitions: u8,
    /// How often a process may end.
    #[arg(long, default_value_t = 0)]
    pub crashes: u8,
    /// Nodes may take the key from its holder.
    #[arg(long)]
    pub evictions: bool,
    /// etcd may lose its data once.
    #[arg(long)]
    pub data_loss: bool,
    /// A rule to break.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

/// A broken rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// The RW serves without the key while a commit quorum confirms it.
    QuorumSuffices,
    /// Without the key, the RW grants epoch leases that outlast its members' confirmation.
    EpochLeaseNotShortened,
    /// The RW relies on a key that it has taken again, although a member does not confirm it.
    ReacquiredUnconfirmed,
    /// A node that finds no record in etcd does not wait for a TTL.
    LostLeaseIgnored,
    /// A promoted node counts its wait for the epoch leases only from its promise.
    WaitFromPromise,
    /// A node does not wait for a live holder that it evicts.
    LiveHolderNotAwaited,
    /// An eviction compares the holder's address instead of its lease.
    EvictsByAddress,
    /// A node does not wait for the holders that the evicted one was waiting for.
    WaitNotInherited,
}

/// The state of the whole system. Ages are in ticks, and capped.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    nodes: [Node; NODES],
    /// In etcd: the key's holder.
    key: Option<usize>,
    /// In etcd: whether it knows of an earlier holder.
    has_record: bool,
    /// In etcd: the ticks that each node's lease has left.
    leases: [u8; NODES],
    acquisitions: u8,
    crashes: u8,
    has_lost_data: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Node {
    role: Role,
    holder: Holder,
    /// The holding that it means to evict.
    seen: Option<Seen>,
    /// The age of its last confirmation of the RW.
    confirmed_ago: u8,
    /// Ticks for which it may serve strong reads as an RO of the first epoch.
    epoch_lease: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Role {
    /// The RW of the first epoch, and whether it relies on its current lease.
    Rw(bool),
    /// It follows that RW.
    #[default]
    Ro,
    /// It promised this many ticks ago.
    Candidate(u8),
    /// The RW of a later epoch.
    Successor,
    /// It neither serves nor follows: its process has ended.
    Down,
}

/// One step. A number is the node that takes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Time passes.
    Tick,
    /// An RO confirms the RW.
    Confirm(usize),
    /// The RW renews an RO's epoch lease.
    GrantEpochLease(usize),
    /// The RW starts to rely on the lease that it has taken again.
    Rely,
    /// The RW steps down, because a member has been silent for too long.
    StepDown,
    /// A node promises a later epoch, with itself as the candidate. One that was down restarts first.
    Promise(usize),
    /// A candidate becomes the RW.
    Serve(usize),
    /// A process ends.
    Crash(usize),
    /// A node takes the vacant key.
    Acquire(usize),
    /// A node reads the key.
    Observe(usize),
    /// The holder that the node has read refuses its connection.
    Refused(usize),
    /// A node takes the key from the holder that it has read.
    Evict(usize),
    /// A node finds that no earlier holder can be serving.
    Fenced(usize),
    /// A holder renews its lease, restores its key, or finds it taken.
    Renew(usize),
    /// etcd restarts without its data.
    LoseData,
}

fn ticks(ticks: u8) -> Duration {
    Duration::from_secs(ticks.into())
}

impl LeaderLease {
    fn breaks(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn confirmed_at(&self, state: &State) -> Option<Duration> {
        let confirmations = [1, 2].map(|ro| Some(ticks(NOW - state.nodes[ro].confirmed_ago)));
        if self.breaks(Mutant::QuorumSuffices) {
            return confirmations.into_iter().max().flatten();
        }
        confirmed_at(1, &confirmations)
    }

    fn is_confirmed(&self, state: &State) -> bool {
        is_confirmed(self.confirmed_at(state), ticks(NOW), ticks(self.lease))
    }

    /// Whether the node gives the responses that only the RW may give.
    fn serves(&self, state: &State, node: usize) -> bool {
        let Node { role, holder, .. } = &state.nodes[node];
        match *role {
            Role::Rw(relies) => (relies && holder.valid > 0) || self.is_confirmed(state),
            Role::Successor => holder.valid > 0,
            _ => false,
        }
    }

    fn tick(&self, state: &mut State) {
        let oldest = self.lease.max(self.ttl);
        let has_rw = matches!(state.nodes[RW].role, Role::Rw(_));
        for node in &mut state.nodes[1..] {
            node.confirmed_ago = if has_rw { (node.confirmed_ago + 1).min(oldest) } else { oldest };
            node.epoch_lease = node.epoch_lease.saturating_sub(1);
        }
        for node in &mut state.nodes {
            if let Role::Candidate(ago) = &mut node.role {
                *ago = (*ago + 1).min(self.lease);
            }
        }
        self.tick_etcd(state);
    }

    fn grant_epoch_lease(&self, state: &mut State, ro: usize) -> Option<()> {
        let (Role::Rw(relies), Role::Ro) = (state.nodes[RW].role, state.nodes[ro].role) else { return None };
        let has_key = relies && state.nodes[RW].holder.valid > 0;
        let is_full = has_key || (self.breaks(Mutant::EpochLeaseNotShortened) && self.is_confirmed(state));
        let start = if is_full { ticks(NOW) } else { self.confirmed_at(state)? };
        let left = (start + ticks(self.lease)).saturating_sub(ticks(NOW)).as_secs() as u8;
        state.nodes[ro].epoch_lease = state.nodes[ro].epoch_lease.max(left);
        Some(())
    }

    fn may_serve(&self, node: &Node) -> Option<bool> {
        let Role::Candidate(promised_ago) = node.role else { return None };
        let (promised, fenced) = (NOW - promised_ago, NOW - node.holder.fenced_ago?);
        let start =
            if self.breaks(Mutant::WaitFromPromise) { promised } else { lease_wait_start(promised, fenced) };
        Some(NOW - start >= self.lease)
    }
}

impl Model for LeaderLease {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State { key: Some(RW), has_record: true, ..State::default() };
        state.nodes[RW].role = Role::Rw(true);
        (state.nodes[RW].holder, state.leases[RW]) = (Holder::established(self), self.ttl);
        vec![state]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Tick, Rely, StepDown, LoseData]);
        for step in
            [Confirm, GrantEpochLease, Promise, Serve, Crash, Acquire, Observe, Refused, Evict, Fenced, Renew]
        {
            actions.extend((0..NODES).map(step));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        let (role, rw) = (|node: usize| before.nodes[node].role, &before.nodes[RW]);
        match action {
            Action::Tick => self.tick(&mut state),
            Action::Confirm(ro) if role(ro) == Role::Ro && matches!(rw.role, Role::Rw(_)) => {
                state.nodes[ro].confirmed_ago = 0;
            }
            Action::GrantEpochLease(ro) => self.grant_epoch_lease(&mut state, ro)?,
            Action::Rely if rw.role == Role::Rw(false) && rw.holder.fenced_ago.is_some() => {
                let relies = self.is_confirmed(before) || self.breaks(Mutant::ReacquiredUnconfirmed);
                state.nodes[RW].role = Role::Rw(relies);
            }
            Action::StepDown if matches!(rw.role, Role::Rw(_)) && !self.serves(before, RW) => {
                let left =
                    step_down_in(self.confirmed_at(before), ticks(NOW), ticks(self.lease), ticks(self.ttl));
                state.nodes[RW].role = left.is_zero().then_some(Role::Candidate(0))?;
            }
            Action::Promise(node) if matches!(role(node), Role::Ro | Role::Down) => {
                (state.nodes[node].role, state.nodes[node].epoch_lease) = (Role::Candidate(0), 0);
            }
            Action::Serve(node) if self.may_serve(&before.nodes[node])? => {
                state.nodes[node].role = Role::Successor
            }
            Action::Crash(node) if before.crashes < self.crashes && role(node) != Role::Down => {
                let Node { holder, confirmed_ago, .. } = before.nodes[node];
                state.nodes[node] =
                    Node { role: Role::Down, holder: holder.ended(), confirmed_ago, ..Node::default() };
                state.crashes += 1;
            }
            _ => self.etcd_step(&mut state, action)?,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn has_successor(state: &State) -> bool {
            state.nodes.iter().any(|node| node.role == Role::Successor)
        }
        vec![
            Property::always("at most one RW serves at a time", |model: &LeaderLease, state| {
                (0..NODES).filter(|&node| model.serves(state, node)).count() <= 1
            }),
            Property::always("a superseded RW never serves again", |model: &LeaderLease, state: &State| {
                !(has_successor(state)
                    && matches!(state.nodes[RW].role, Role::Rw(_))
                    && model.serves(state, RW))
            }),
            Property::always("no RO serves strong reads under a superseded RW", |_, state: &State| {
                !has_successor(state) || state.nodes.iter().all(|node| node.epoch_lease == 0)
            }),
            Property::sometimes("the RW serves without the key", |model: &LeaderLease, state: &State| {
                state.key.is_none() && state.nodes[RW].holder.valid == 0 && model.serves(state, RW)
            }),
            Property::sometimes("the RW takes the key again", |_, state: &State| {
                state.acquisitions > 0 && state.key == Some(RW) && state.nodes[RW].role == Role::Rw(true)
            }),
            Property::sometimes("a new RW takes over", |_, state| has_successor(state)),
        ]
    }
}
