//! Lets the commit mode follow the voters, and removes members, as the RW does (F21, F28).

use headwater_failover::commit_mode::EpochMode;
use headwater_failover::membership::{Removal, plan_removal};
use headwater_protocol::CommitMode;

use super::node::{Node, Role};
use super::{Event, Failover, Mutant, Set, State};

impl State {
    fn attached(&self, rw: usize) -> Set {
        self.hosts(|ro| ro.rw() == Some(rw))
    }

    /// How many attached ROs have reported this many records.
    fn copies(&self, rw: usize, records: usize) -> usize {
        let has_them =
            |ro: &usize| usize::from(self.nodes[rw].primary.received[self.nodes[*ro].id]) >= records;
        self.attached(rw).iter().filter(has_them).count()
    }
}

impl Failover {
    /// The number of ROs that a commit waits for, as far as `node` knows.
    pub(super) fn replicas_of(&self, node: &Node) -> u8 {
        if self.auto { node.replicas } else { self.replicas }
    }

    pub(super) fn mode_of(&self, node: &Node) -> EpochMode {
        let mode = match self.replicas_of(node) {
            0 => CommitMode::Local,
            replicas if self.auto => CommitMode::Flushed(replicas),
            replicas => CommitMode::Received(replicas),
        };
        EpochMode { mode, pinned: false, is_auto: self.auto }
    }

    /// Whether the members may start to count after a change of the mode.
    pub(super) fn protects_earlier_writes(&self, state: &State, rw: usize) -> bool {
        let node = &state.nodes[rw];
        !self.auto
            || self.is(Mutant::EarlierWritesNotAwaited)
            || node.list.counts.contains(node.id)
            || state.copies(rw, node.primary.recovered) >= node.replicas.into()
    }

    /// The RW changes the mode. Safety must not depend on how far its members have caught up.
    pub(super) fn change_mode(&self, state: &mut State, rw: usize) -> Option<()> {
        let node = &state.nodes[rw];
        let voters = node.list.ids.len();
        let next = self.mode_of(node).due_change(voters.into())?;
        if state.attached(rw).len() + 1 < voters {
            return None;
        }
        state.record(if next.mode.replicas() > node.replicas {
            Event::ModeRaised
        } else {
            Event::ModeLowered
        });
        self.start_next_epoch(state, rw, next);
        Some(())
    }

    /// An operator stops the member at `host` for good, and runs `headwater forget`.
    pub(super) fn remove(&self, state: &mut State, rw: usize, host: usize) -> Option<()> {
        let id = state.nodes[host].id;
        if !state.nodes[rw].list.ids.contains(id) {
            return None;
        }
        state.reopen(host, Role::Down);
        state.removals -= 1;
        state.removed.add(Set::of(host));

        let node = &state.nodes[rw];
        let plan = plan_removal(
            self.mode_of(node),
            node.list.ids.len().into(),
            state.attached(rw).len().into(),
            false,
        );
        let has_caught_up = state.copies(rw, node.log.len()) >= node.replicas.into();
        let list = &mut state.node(rw).list;
        list.ids = list.ids.without(id);
        list.counts = list.counts.without(id);
        match plan {
            Removal::AfterCatchUp if !has_caught_up && !self.is(Mutant::RemovedAtOnce) => return None,
            Removal::AfterCatchUp => {
                state.node(rw).persist_list();
                state.record(Event::MemberRemoved);
            }
            Removal::InNextEpoch(next) => self.start_next_epoch(state, rw, next),
            Removal::IfDown(next) => {
                self.start_next_epoch(state, rw, next);
                state.record(Event::ContinuedAlone);
            }
        }
        Some(())
    }

    fn start_next_epoch(&self, state: &mut State, rw: usize, next: EpochMode) {
        state.node(rw).replicas = next.mode.replicas();
        self.serve(state, rw, state.nodes[rw].epoch.next());
        if !self.is(Mutant::CountsThroughModeChange) {
            let node = state.node(rw);
            node.list.counts = Set::default();
            node.persist_list();
        }
    }
}
