//! The path of a record from the RW to its ROs. A step returns `None` if it cannot be taken.

use headwater_failover::authority::{Act, FencedBy};

use super::node::{Record, Role, writes};
use super::{Event, Failover, Mutant, State};

impl State {
    pub(super) fn flush(&mut self, rw: usize) -> Option<()> {
        (self.nodes[rw].primary.unflushed > 0).then(|| self.node(rw).primary.unflushed = 0)
    }

    /// The RW learns that the log of `ro` ends at `last`.
    pub(super) fn report_position(&mut self, ro: usize, rw: usize, last: Option<Record>) {
        let id = self.nodes[ro].id;
        let received = self.nodes[rw].log.partition_point(|record| Some(*record) <= last);
        self.node(rw).primary.received[id] = received as u8;
    }
}

impl Failover {
    pub(super) fn append(&self, state: &mut State, rw: usize) {
        let write = Some(self.records - state.records);
        state.records -= 1;
        let node = state.node(rw);
        node.log.push(Record { epoch: node.epoch, write, rw: node.id });
        node.primary.unflushed += usize::from(!self.batched);
    }

    pub(super) fn commit(&self, state: &mut State, rw: usize) -> Option<()> {
        let node = &state.nodes[rw];
        // The recovered log commits as a whole.
        let next = node.primary.recovered.max(node.committed + 1);
        let durable = if self.is(Mutant::ShownUnflushed) { node.log.len() } else { node.durable() };
        let copies = node.primary.counted.iter().filter(|id| usize::from(node.primary.received[*id]) >= next);
        let at_once = self.is(Mutant::RecoveredAtOnce) && !node.is_confirmed();
        if next > durable || (copies.count() < self.replicas_of(node).into() && !at_once) {
            return None;
        }
        if node.may(Act::Acknowledge(FencedBy::Commit)) {
            state.oracle.acknowledge(writes(&node.log[..next]));
        }
        if node.log[next - 1].write.is_some() && node.epoch.begins_term() {
            state.record(Event::SuccessorCommitted);
        }
        state.node(rw).committed = next;
        Some(())
    }

    pub(super) fn ship(&self, state: &mut State, ro: usize) -> Option<()> {
        let rw = state.nodes[ro].rw().filter(|rw| state.nodes[*rw].is_rw())?;
        let next = *state.nodes[rw].log.iter().find(|record| Some(*record) > state.nodes[ro].log.last())?;
        state.node(ro).log.push(next);
        state.report_position(ro, rw, Some(next));
        if self.batched {
            self.ship(state, ro);
        }
        Some(())
    }

    /// S3.
    pub(super) fn apply(&self, state: &mut State, ro: usize) -> Option<()> {
        let node = &state.nodes[ro];
        let is_committed = Some(node.log.get(node.committed)?) <= state.nodes[node.rw()?].visible().last();
        (is_committed || self.is(Mutant::AppliedPastPublished)).then(|| state.node(ro).committed += 1)
    }

    pub(super) fn commit_and_apply_all(&self, state: &mut State) {
        for rw in state.hosts(|node| node.is_rw()).iter() {
            while self.commit(state, rw).is_some() {}
        }
        for ro in (0..state.nodes.len()).filter(|_| !self.handshakes) {
            while self.apply(state, ro).is_some() {}
        }
    }

    /// E3. A lease ends only when a successor has waited for it.
    pub(super) fn renew_leases(&self, state: &mut State) {
        for rw in state.hosts(|node| node.role == Role::Rw && !node.primary.has_lease).iter() {
            let primary = &state.nodes[rw].primary;
            let confirms =
                |ro: &usize| usize::from(primary.received[state.nodes[*ro].id]) >= primary.recovered;
            if state.followers(rw).iter().filter(confirms).count()
                >= self.replicas_of(&state.nodes[rw]).into()
            {
                state.node(rw).primary.has_lease = true;
            }
        }
    }
}
