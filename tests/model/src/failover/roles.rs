//! Drives [`headwater_failover::startup`] and [`headwater_failover::serving`] as a node does (F1, F2, F9).

use headwater_failover::follower::Report;
use headwater_failover::promise::Promises;
use headwater_failover::serving::{self, Reconcile};
use headwater_failover::startup::{self, Bootstrap, Objection};
use headwater_protocol::Epoch;
use headwater_protocol::order::Pledge;
use uuid::Uuid;

use super::node::{Primary, Record, Role, starts};
use super::view::{CLUSTER, address};
use super::{Event, Failover, Mutant, Set, State};

/// A promise that belongs to no running attempt.
pub(super) fn fence(epoch: Epoch) -> Pledge {
    Pledge { epoch, by: Uuid::nil() }
}

impl State {
    /// Ends the node's role and closes its links.
    pub(super) fn reopen(&mut self, host: usize, role: Role) {
        self.nodes[host] = self.nodes[host].reopened(role).into();
        for ro in self.hosts(|ro| ro.rw() == Some(host)).iter() {
            self.node(ro).follower.detach();
        }
        for ro in self.hosts(|ro| ro.handshake.as_ref().is_some_and(|with| with.rw == host)).iter() {
            self.node(ro).handshake.iter_mut().for_each(|handshake| handshake.is_closed = true);
        }
    }

    pub(super) fn become_ro(&mut self, host: usize) {
        self.reopen(host, Role::Ro);
    }

    pub(super) fn crash(&mut self, host: usize) {
        let Primary { has_lease, recovered, .. } = self.nodes[host].primary;
        let mut node = self.nodes[host].reopened(Role::Down);
        // Its ROs stay attached to its shared memory until their leases expire.
        node.primary.has_lease =
            has_lease && (recovered..=node.log.len()).contains(&self.nodes[host].committed);
        self.nodes[host] = node.into();
    }

    pub(super) fn renew_id(&mut self, host: usize) {
        self.node(host).id = self.unused_id();
    }

    /// Executes `StandDown`. Returns whether the node accepts it.
    pub(super) fn step_down(&mut self, host: usize, pledge: Pledge) -> bool {
        let node = self.node(host);
        let accepted = (node.role == Role::SteppingDown).then(|| node.promises.current());
        let accepts = node.is_rw() && serving::may_step_down(node.epoch, accepted, pledge);
        if accepts {
            (node.role, node.promises, node.primary.unflushed) =
                (Role::SteppingDown, Promises::new(pledge), 0);
        }
        accepts
    }

    /// Executes `Pledge`. Returns whether the node accepts it.
    pub(super) fn promise(&mut self, host: usize, pledge: Pledge) -> bool {
        let node = self.node(host);
        if node.role != Role::Ro || node.promises.promise(pledge, node.follower.epoch()).is_err() {
            return false;
        }
        // The response waits for the follower, so no other node sees the time in between.
        if node.follower.report(pledge.epoch) == Report::Pending {
            node.follower.detach();
        }
        node.follower.report(pledge.epoch) == Report::Position
    }

    fn supersede(&mut self, rw: usize, epoch: Epoch) {
        self.node(rw).promises = Promises::new(fence(epoch));
        self.become_ro(rw);
    }
}

impl Failover {
    pub(super) fn serve(&self, state: &mut State, host: usize, epoch: Epoch) {
        state.reopen(host, Role::Rw);
        let node = state.node(host);
        node.log.push(Record { epoch, write: None, rw: node.id });
        (node.epoch, node.upstream, node.history, node.doubt) = (epoch, None, starts(&node.log), None);
        node.primary.recovered = node.log.len() - usize::from(self.is(Mutant::StartNotAwaited));
        node.open_list(host, self.permits_elections(host));
    }

    /// E3: the candidate has waited for the leases of earlier epochs.
    pub(super) fn take_over(&self, state: &mut State, candidate: usize) {
        let epoch = state.nodes[candidate].promises.current().epoch;
        for rw in state.hosts(|node| node.primary.has_lease && node.epoch < epoch).iter() {
            state.node(rw).primary.has_lease = self.is(Mutant::NoLeaseWait);
        }
        self.serve(state, candidate, epoch);
    }

    pub(super) fn start(&self, state: &mut State, host: usize, reached: Set) -> Option<()> {
        state.become_ro(host);
        if self.is(Mutant::PromiseNotPersisted) {
            state.node(host).promises = Promises::new(Pledge::default());
        }
        let own = self.view(state, host);
        if own.cluster_id.is_none() {
            return self.bootstrap(state, host, reached);
        }
        if !startup::may_resume(&own) {
            return Some(());
        }
        let members = state.nodes[host].list.hosts();
        let responses = reached.minus(members).is_empty().then(|| self.views(state, reached))?;
        match startup::objection(&own, &responses).filter(|_| !self.is(Mutant::ObjectionIgnored)) {
            Some((objection, _)) => {
                if objection.needs_new_id() {
                    state.renew_id(host);
                }
                state.record(match objection {
                    Objection::DuplicateId => Event::StartedAsCopy,
                    Objection::RolledBack => Event::StartedRolledBack,
                    _ => Event::StartedSuperseded,
                });
            }
            None if startup::needs_promotion(&own) => state.record(Event::StartedInDoubt),
            None => {
                state.check_limits_of_resume(host, reached);
                self.serve(state, host, own.epoch.next());
                state.record(Event::Resumed);
            }
        }
        Some(())
    }

    fn bootstrap(&self, state: &mut State, host: usize, reached: Set) -> Option<()> {
        let peers = (0..self.nodes).filter(|peer| *peer != host && !self.is(Mutant::PeersNotAwaited));
        let peers: Vec<_> = peers.map(address).collect();
        match startup::bootstrap(CLUSTER, &peers, &self.views(state, reached)) {
            Bootstrap::Create => state.oracle.bootstrapped_twice = true,
            Bootstrap::Join(_) => state.record(Event::StartedEmpty),
            Bootstrap::WaitFor(_) => return None,
        }
        Some(())
    }

    pub(super) fn reconcile(&self, state: &mut State, rw: usize, member: usize) -> Option<()> {
        let own = state.nodes[rw].list.hosts().contains(member).then(|| self.view(state, rw))?;
        match serving::reconcile(&own, &self.view(state, member), state.nodes[rw].primary.refused_history) {
            Reconcile::Ignore => return None,
            Reconcile::Superseded(epoch) => {
                state.supersede(rw, epoch);
                state.record(Event::Superseded);
            }
            cause @ (Reconcile::RolledBack | Reconcile::LostTie) => {
                state.become_ro(rw);
                state.renew_id(rw);
                state.record(if cause == Reconcile::LostTie {
                    Event::TieBroken
                } else {
                    Event::RollbackNoticed
                });
            }
            Reconcile::Fence => {
                (state.nodes[member].role == Role::Rw).then(|| state.supersede(member, own.epoch))?;
                state.record(Event::Fenced);
            }
            Reconcile::Redirect => {
                state.promise(member, fence(own.epoch)).then_some(())?;
                if self.batched && !self.handshakes {
                    self.attach(state, member, rw);
                }
                state.record(Event::Redirected);
            }
        }
        Some(())
    }
}
