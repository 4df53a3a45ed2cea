//! Drives [`headwater_failover::membership`] as the RW does (F3, F10).

use headwater_failover::membership::{self, Claim, IdClaims};
use headwater_protocol::Epoch;
use headwater_protocol::replication::{Member, Members};

use super::node::Node;
use super::view::{address, host_at, id_of, uuid};
use super::{Event, Failover, Mutant, Set, State};

/// A compact form of [`Members`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct List {
    pub(super) epoch: Epoch,
    revision: u64,
    pub(super) ids: Set,
    pub(super) counts: Set,
    /// By id.
    hosts: [u8; Set::CAPACITY],
    /// The epoch of the election permit that is stored with it. An RW that records none passes the previous one on.
    pub(super) permit: Option<Epoch>,
}

fn member(id: usize, host: usize, counts: bool) -> Member {
    Member { node: uuid(id), name: address(host), address: address(host), counts }
}

impl List {
    pub(super) fn of(members: &Members) -> List {
        let mut list = List { epoch: members.epoch, revision: members.revision, ..List::default() };
        for member in &members.nodes {
            let id = id_of(member.node);
            list.ids.add(Set::of(id));
            list.hosts[id] = host_at(&member.address) as u8;
            if member.counts {
                list.counts.add(Set::of(id));
            }
        }
        list
    }

    pub(super) fn members(&self) -> Members {
        let nodes = self.ids.iter().map(|id| member(id, self.hosts[id].into(), self.counts.contains(id)));
        Members { epoch: self.epoch, revision: self.revision, nodes: nodes.collect() }
    }

    pub(super) fn hosts(&self) -> Set {
        self.ids.iter().map(|id| self.hosts[id].into()).collect()
    }

    /// Lists `id` at `host`. Returns whether the list changed.
    fn enter(&mut self, id: usize, host: usize) -> bool {
        let mut members = self.members();
        let changed = membership::enroll(&mut members.nodes, member(id, host, self.ids.is_empty()));
        *self = List { permit: self.permit, ..List::of(&members) };
        changed
    }
}

impl Node {
    /// Starts the list of a new epoch.
    pub(super) fn open_list(&mut self, host: usize, permits_elections: bool) {
        let before = self.list;
        let permit = permits_elections.then_some(self.epoch).or(before.permit);
        self.list = List { epoch: self.epoch, revision: 0, permit, ..before };
        self.list.enter(self.id, host);

        self.persist_list();
        // The previous list's author knows all of these members. That matters only while one does not count.
        let author = self.log.iter().find(|record| record.epoch == before.epoch);
        if let Some(author) = author.filter(|_| before.ids.contains(self.id) && before.counts != before.ids) {
            self.primary.has_list.add(Set::of(author.rw));
        }
    }

    pub(super) fn persist_list(&mut self) {
        self.list.revision += 1;
        self.primary.has_list = Set::of(self.id);
        self.primary.counted = membership::counted(&self.list.members(), uuid(self.id)).map(id_of).collect();
    }
}

impl Failover {
    /// Whether the RW refuses `ro` as a copy of another node.
    pub(super) fn is_duplicate(&self, state: &State, ro: usize, rw: usize) -> bool {
        let id = state.nodes[ro].id;
        let is_attached = !state.hosts(|other| other.id == id && other.rw() == Some(rw)).is_empty();
        // The newcomer retries, and the attached RO has echoed a later clock reading by then.
        let mut claims = IdClaims::default();
        id == state.nodes[rw].id
            || (is_attached && (0..2).any(|now| claims.claim(now, now) == Claim::Duplicate))
    }

    pub(super) fn join(&self, state: &mut State, ro: usize, rw: usize) {
        let id = state.nodes[ro].id;
        if state.node(rw).list.enter(id, ro) {
            state.node(rw).persist_list();
            state.check_limits_of_move(ro);
        }
    }

    pub(super) fn send_list(&self, state: &mut State, ro: usize) -> Option<()> {
        let rw = state.nodes[ro].rw().filter(|rw| state.nodes[*rw].is_rw())?;
        let (id, list) = (state.nodes[ro].id, state.nodes[rw].list);
        if state.nodes[ro].list == list {
            return None;
        }
        state.node(ro).list = list;
        state.node(ro).replicas = state.nodes[rw].replicas;
        if list.counts != list.ids {
            state.node(rw).primary.has_list.add(Set::of(id));
            self.count_members(state, rw);
        }
        Some(())
    }

    /// F10. Makes all members count, if enough of them have the list.
    pub(super) fn count_members(&self, state: &mut State, rw: usize) {
        let node = &state.nodes[rw];
        let has_list = |member: &Member| {
            node.primary.has_list.contains(id_of(member.node)) || self.is(Mutant::JoinerCountsAtOnce)
        };
        let replicas = self.replicas_of(node).into();
        if membership::missing_confirmations(&node.list.members(), replicas, has_list).0 == 0
            && self.protects_earlier_writes(state, rw)
        {
            let node = state.node(rw);
            node.list.counts = node.list.ids;
            node.persist_list();
            state.record(Event::JoinerCounted);
        }
    }
}
