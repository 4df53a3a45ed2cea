//! Restarts, promotions, joining nodes and disk accidents.
//!
//! The model supplies logs, disks, message delivery and the order of calls. Every failover decision is made by
//! [`headwater_failover`], the code that the nodes and the client run.
//!
//! The abstract log holds every acknowledged write. Every node shows a prefix of it, and a node that may serve a
//! strong read shows all of it. Any node may take no further steps, which models a pause or a permanent loss.
//!
//! In every state, no acknowledged write is lost, no strong read is stale, all nodes show one log, and one RW
//! commits in each epoch. With a chosen `local`, a failover may lose only writes that a dead RW had not shipped.
//! Beyond the limits in `docs/internals/failover.md`, the model checks only that the cluster is bootstrapped once, and
//! that no RO drops committed records without a promotion.
//!
//! The tests check the scenarios below. Most have one write and ship a log in one step (`--batched`). Each
//! also names events that some execution must reach (`--reaches`).
//!
//! | Scenario | Members, awaited ROs |
//! | --- | --- |
//! | Restarts and up to two promotions, each reaching any set of nodes | 2, 0; 2, 1; 3, 0; 3, 1; 3, 2; 4, 2 |
//! | Three promotions, with handshakes that take time and RWs that fail before they ship | 3, 1 |
//! | A joining node, with up to two promotions | 3, 1; 4, 1 |
//! | Two promotions interleaved request by request | 3, 0; 3, 1; 4, 2 |
//! | The same with a lost message and dying commands, or with a crash of any node | 3, 1 |
//! | Elections that only the quorum fences: competing, or beside a switchover, a join or a corrupt log | 3, 1; 4, 1; 4, 2 |
//! | The same with `local`, or with an RW that does not permit them | 3, 0; 3, 1 |
//! | A switchover with lost messages and rollback | 3, 0; 3, 1; 4, 2 |
//! | The same with recovery by the previous RW | 3, 0; 3, 1 |
//! | A rolled-back, cloned or wiped disk on any node | 3, 1; wiped also 4, 2 |
//! | A log that loses any suffix, or a restored copy, beside torn writes on the other nodes | 3, 1; 3, 2; 4, 2 |
//! | The same on two nodes | 3, 2 |
//! | `auto`: a node joins or is removed and the mode follows, beside crashes, promotions and elections | 1 to 5; 0 to 2 |
//!
//! Not covered:
//!
//! - The code that executes the decisions, etcd, checkpoints, `headwater commit-mode` and `forget --force`.
//! - A crash between an RO's writes of the commit mode and of the member list.
//! - A snapshot, clone or wipe beside another disk accident.
//! - Damage to one of the two copies of a node's state, which changes nothing that a decision sees.
//! - Timestamps and reads that take time; see [`reads`](crate::reads).
//! - Clocks. [`leases`](crate::leases) shows that earlier leases have expired when a new RW starts to serve.
//! - ROs that lose received records in a crash.
//! - Surveys that take time: all responses to one survey describe the same moment.

mod accidents;
mod attach;
mod config;
mod membership;
mod node;
mod promotion;
pub(crate) mod properties;
mod reconfiguration;
mod replication;
mod roles;
mod run;
mod state;
mod view;

use headwater_failover::authority::{Act, FencedBy};
use headwater_failover::commit_mode::auto_mode;
use stateright::{Model, Property};

pub use config::{Accident, Command, Failover, Mutant};
pub use node::Record;
use node::Role;
pub use promotion::Delivery;
pub use properties::Event;
pub use state::{Set, State};

/// One step. Nodes are given by their host's index, and commands by their index in [`Failover::promotions`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// The RW appends a write.
    Append(usize),
    /// The RW flushes its log.
    Flush(usize),
    /// The RW commits and acknowledges the next record.
    Commit(usize),
    /// An RO receives a record and reports it.
    Ship(usize),
    /// An RO applies a record.
    Apply(usize),
    /// An RO tries to attach to an RW.
    Attach(usize, usize),
    /// An RO persists its RW's member list.
    SendList(usize),
    /// An RW checks a detached member.
    Reconcile(usize, usize),
    /// An RW that has stepped down stops shipping and becomes an RO.
    Demote(usize),
    /// A candidate becomes the RW.
    Serve(usize),
    /// A process dies. ROs can still read an RW's shared memory.
    Crash(usize),
    /// A process starts, and these peers respond.
    Start(usize, Set),
    /// A node stops, and its disk reverts to this number of records.
    RollBack(usize, usize),
    /// A node stops and loses its disk.
    Wipe(usize),
    /// A node's disk is copied to a new host.
    Clone(usize),
    /// A command starts, and these nodes respond to its survey.
    Promote(usize, Set),
    /// A command sends its next request to a node.
    Request(usize, usize, Delivery),
    /// A command dies.
    Abandon(usize),
    /// An RO processes the response to its handshake.
    FinishHandshake(usize),
    /// A node stops, and corruption leaves its log this number of records.
    Corrupt(usize, usize),
    /// A stopped node's log has a torn tail, and has lost nothing.
    Tear(usize),
    /// An RO stops doubting its log.
    ResolveDoubt(usize),
    /// A node stops, and a copy of its directory with this number of records replaces it.
    Restore(usize, usize),
    /// An RW starts an epoch in the mode that suits its voters.
    ChangeMode(usize),
    /// A member stops for good, and an RW removes it.
    Remove(usize, usize),
}

impl Model for Failover {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::new(self);
        let ros = 1..self.nodes - usize::from(self.joins);
        if self.auto {
            state.node(0).replicas = auto_mode(ros.end).replicas();
        }
        self.serve(&mut state, 0, headwater_protocol::Epoch::new(1));
        for ro in ros.clone() {
            self.attach(&mut state, ro, 0);
            self.finish_handshake(&mut state, ro);
            self.ship(&mut state, ro);
        }
        // The first round makes every member count, and the second distributes that list.
        for ro in ros.clone().chain(ros) {
            self.send_list(&mut state, ro);
        }
        self.commit_and_apply_all(&mut state);
        for ro in 0..self.nodes {
            self.apply(&mut state, ro);
        }
        self.finish_step(&mut state);
        state.events = 0;
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (host, node) in state.nodes.iter().enumerate() {
            let peers = state.running().without(host);
            match node.role {
                Role::Rw | Role::SteppingDown => {
                    if !self.batched {
                        actions.extend([Action::Flush(host), Action::Commit(host)]);
                    }
                    if state.records > 0 && node.may(Act::Append(FencedBy::Commit)) {
                        actions.push(Action::Append(host));
                    }
                    if node.role == Role::SteppingDown {
                        actions.push(Action::Demote(host));
                    } else {
                        actions.extend(self.auto.then_some(Action::ChangeMode(host)));
                        let others = (0..self.nodes).filter(|other| state.removals > 0 && *other != host);
                        actions.extend(others.map(|other| Action::Remove(host, other)));
                        let detached = peers.iter().filter(|peer| state.nodes[*peer].rw() != Some(host));
                        actions.extend(detached.map(|peer| Action::Reconcile(host, peer)));
                    }
                }
                // The role ends only after its follower.
                Role::Ro if node.handshake.is_some() => actions.push(Action::FinishHandshake(host)),
                Role::Ro if node.promises.is_candidate() => actions.push(Action::Serve(host)),
                Role::Ro => {
                    if node.rw().is_some() {
                        actions.extend([Action::Ship(host), Action::Apply(host), Action::SendList(host)]);
                    }
                    let is_new_rw = |rw: &usize| state.nodes[*rw].role == Role::Rw && node.rw() != Some(*rw);
                    actions.extend(peers.iter().filter(is_new_rw).map(|rw| Action::Attach(host, rw)));
                }
                Role::Down if state.removed.contains(host) => {}
                // With a chosen `local`, nothing fences an RW that restarts during a partition.
                Role::Down if !self.auto && self.replicas == 0 => actions.push(Action::Start(host, peers)),
                Role::Down => actions.extend(peers.subsets().map(|reached| Action::Start(host, reached))),
            }
            if state.crashes > 0 && node.role != Role::Down && (self.ro_crashes || node.is_rw()) {
                actions.push(Action::Crash(host));
            }
            match state.accidents[0] {
                Some(Accident::Rollback) => {
                    actions.extend((1..node.durable()).map(|records| Action::RollBack(host, records)));
                }
                Some(Accident::Wipe) => actions.push(Action::Wipe(host)),
                Some(Accident::Clone) => actions.push(Action::Clone(host)),
                Some(Accident::Corruption) => {
                    actions.extend((0..node.durable()).map(|records| Action::Corrupt(host, records)));
                }
                Some(Accident::Restore) => {
                    actions.extend((1..node.durable()).map(|records| Action::Restore(host, records)));
                }
                None => {}
            }
            if matches!(self.accident, Some(Accident::Corruption | Accident::Restore)) {
                actions.extend(match node.doubt {
                    Some(_) => Some(Action::ResolveDoubt(host)),
                    None => (node.role == Role::Down).then_some(Action::Tear(host)),
                });
            }
        }
        self.promotion_actions(state, actions);
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut after = State { events: 0, ..before.clone() };
        let state = &mut after;
        match action {
            Action::Append(rw) => self.append(state, rw),
            Action::Flush(rw) => state.flush(rw)?,
            Action::Commit(rw) => self.commit(state, rw)?,
            Action::Ship(ro) => self.ship(state, ro)?,
            Action::Apply(ro) => self.apply(state, ro)?,
            Action::Attach(ro, rw) => self.attach(state, ro, rw)?,
            Action::FinishHandshake(ro) => _ = self.finish_handshake(state, ro)?,
            Action::SendList(ro) => self.send_list(state, ro)?,
            Action::Reconcile(rw, member) => self.reconcile(state, rw, member)?,
            Action::Demote(rw) => state.become_ro(rw),
            Action::Serve(candidate) => self.take_over(state, candidate),
            Action::Crash(host) => {
                state.crashes -= 1;
                state.crash(host);
            }
            Action::Start(host, reached) => self.start(state, host, reached)?,
            Action::RollBack(host, records) => state.roll_back(host, records),
            Action::Corrupt(host, records) => state.corrupt(host, records),
            Action::Restore(host, records) => {
                state.restore(host, records, !self.is(Mutant::CopyDoubtsOwnEpoch))
            }
            Action::Tear(host) => state.tear(host),
            Action::ResolveDoubt(ro) => state.resolve_doubt(ro)?,
            Action::Wipe(host) => state.wipe(host),
            Action::Clone(host) => state.clone_disk(host),
            Action::Promote(command, reached) => self.promote(state, command, reached)?,
            Action::Request(command, host, delivery) => self.request(state, command, host, delivery)?,
            Action::Abandon(command) => state.abandon(command),
            Action::ChangeMode(rw) => self.change_mode(state, rw)?,
            Action::Remove(rw, host) => self.remove(state, rw, host)?,
        }
        self.finish_step(state);
        Some(after)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of(self)
    }
}

impl Failover {
    fn finish_step(&self, state: &mut State) {
        // After a change of the mode, the members can start to count without a new list.
        for rw in state.hosts(|node| self.auto && node.is_rw() && node.list.counts != node.list.ids).iter() {
            self.count_members(state, rw);
        }
        if self.batched {
            self.commit_and_apply_all(state);
        }
        self.renew_leases(state);
        state.forget_finished_attempts();
        state.events &= self.reaches.iter().fold(0, |events, event| events | event.bit());
    }
}
