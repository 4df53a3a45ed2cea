//! The shards that a feed has to visit next, so that a window need not visit all.

use std::collections::BTreeSet;

use headwater_protocol::{Lsn, ShardName};

/// The memory of an item without the text of its name.
const ITEM_BYTES: u64 = 96;
/// This many items are kept whatever the memory limit.
const ITEMS_MIN: usize = 256;
const UNBOUNDED: Lsn = Lsn::new(u64::MAX);

/// A shard, and bounds on the LSNs of its changes that are still to come.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Due {
    pub(super) first: Lsn,
    pub(super) name: ShardName,
    pub(super) last: Lsn,
}

impl Due {
    /// A shard that the next window must visit.
    pub(super) fn now(name: ShardName) -> Due {
        Due { first: Lsn::ZERO, name, last: UNBOUNDED }
    }

    fn memory(&self) -> u64 {
        ITEM_BYTES + self.name.as_str().len() as u64
    }
}

/// Invariant: it has every added item whose `first` is below `limit`. A name can repeat.
pub(super) struct Schedule {
    items: BTreeSet<Due>,
    limit: Lsn,
    pub(super) memory: u64,
}

impl Schedule {
    pub(super) fn new() -> Schedule {
        Schedule { items: BTreeSet::new(), limit: UNBOUNDED, memory: 0 }
    }

    pub(super) fn len(&self) -> u64 {
        self.items.len() as u64
    }

    /// Whether it has dropped no item for lack of memory.
    pub(super) fn is_complete(&self) -> bool {
        self.limit == UNBOUNDED
    }

    /// The LSN up to which it knows the changed shards.
    pub(super) fn end(&self) -> Lsn {
        Lsn::new(self.limit.get().saturating_sub(1))
    }

    /// The earliest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Due> {
        self.items.iter()
    }

    /// Beyond `memory_max`, it drops the latest items.
    pub(super) fn add(&mut self, due: Due, memory_max: u64) {
        let memory = due.memory();
        if due.first < self.limit && self.items.insert(due) {
            self.memory += memory;
        }
        while self.memory > memory_max
            && self.items.len() > ITEMS_MIN
            && let Some(last) = self.items.pop_last()
        {
            (self.limit, self.memory) = (self.limit.min(last.first), self.memory - last.memory());
        }
    }

    /// Replaces the first `count` items with those of `found` that have a change after `passed`.
    pub(super) fn replace_first(&mut self, count: u64, found: Schedule, passed: Lsn, memory_max: u64) {
        self.memory -= (0..count).filter_map(|_| self.items.pop_first()).map(|due| due.memory()).sum::<u64>();
        self.limit = self.limit.min(found.limit);
        found.items.into_iter().filter(|due| due.last > passed).for_each(|due| self.add(due, memory_max));
    }
}
