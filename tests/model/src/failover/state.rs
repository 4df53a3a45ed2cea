//! The state of the whole cluster.

use std::fmt;
use std::sync::Arc;

use headwater_protocol::Epoch;

use super::node::{Node, Role};
use super::properties::Oracle;
use super::run::Run;
use super::{Accident, Event, Failover};

/// A set of hosts, ids or writes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Set(u8);

impl Set {
    pub(crate) const CAPACITY: usize = 8;

    pub(crate) fn of(item: usize) -> Set {
        Set(1 << item)
    }

    pub(crate) fn contains(self, item: usize) -> bool {
        self.0 >> item & 1 == 1
    }

    pub(crate) fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn add(&mut self, other: Set) {
        self.0 |= other.0;
    }

    pub(crate) fn minus(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }

    pub(crate) fn without(self, item: usize) -> Set {
        self.minus(Set::of(item))
    }

    /// Whether this set consists of the lowest items of `other`.
    pub(crate) fn is_prefix_of(self, other: Set) -> bool {
        self.0 == other.0 & u8::MAX.unbounded_shr(self.0.leading_zeros())
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> + Clone {
        (0..Set::CAPACITY).filter(move |item| self.contains(*item))
    }

    pub(crate) fn subsets(self) -> impl Iterator<Item = Set> {
        (0..=self.0).map(Set).filter(move |subset| subset.minus(self).is_empty())
    }
}

impl FromIterator<usize> for Set {
    fn from_iter<I: IntoIterator<Item = usize>>(items: I) -> Set {
        Set(items.into_iter().fold(0, |bits, item| bits | 1 << item))
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The state of the whole cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    /// By host. States share the nodes that a step did not change.
    pub(super) nodes: Vec<Arc<Node>>,
    /// By command.
    pub(super) runs: Vec<Run>,
    pub(super) oracle: Oracle,
    /// The events of the last step, one bit each.
    pub(super) events: u64,
    // The remaining budgets.
    pub(super) records: u8,
    pub(super) crashes: u8,
    pub(super) timeouts: u8,
    pub(super) removals: u8,
    /// The hosts of the removed members.
    pub(super) removed: Set,
    pub(super) accidents: [Option<Accident>; 2],
}

impl State {
    pub(super) fn new(model: &Failover) -> State {
        let Failover { records, crashes, timeouts, removals, accident, second_accident, .. } = *model;
        let accidents = [accident, second_accident];
        let nodes = (0..model.nodes).map(|id| Arc::new(Node::empty(id, Role::Ro))).collect();
        let runs = vec![Run::Waiting; model.promotions.len()];
        let oracle = Oracle::default();
        let removed = Set::default();
        State { nodes, runs, oracle, events: 0, records, crashes, timeouts, removals, removed, accidents }
    }

    pub(super) fn node(&mut self, host: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[host])
    }

    pub(super) fn hosts(&self, condition: impl Fn(&Node) -> bool) -> Set {
        (0..self.nodes.len()).filter(|host| condition(&self.nodes[*host])).collect()
    }

    pub(super) fn running(&self) -> Set {
        self.hosts(|node| node.role != Role::Down)
    }

    /// The attached ROs that count toward the commit quorum.
    pub(super) fn followers(&self, rw: usize) -> Set {
        self.hosts(|ro| ro.rw() == Some(rw) && self.nodes[rw].primary.counted.contains(ro.id))
    }

    /// The epoch in which `host` is the RW.
    pub(crate) fn serves(&self, host: usize) -> Option<Epoch> {
        self.nodes[host].is_rw().then_some(self.nodes[host].epoch)
    }

    /// An RO and its RW.
    pub(crate) fn link(&self, ro: usize) -> Set {
        self.nodes[ro].rw().into_iter().chain([ro]).collect()
    }

    pub(super) fn unused_id(&self) -> usize {
        self.nodes.iter().map(|node| node.id + 1).max().unwrap_or_default()
    }

    pub(super) fn record(&mut self, event: Event) {
        self.events |= event.bit();
    }
}
