//! The changed shards of one prefix that some subscriber has not taken yet.

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::{Lsn, ShardName};

use crate::log::free;

/// The names that a subscriber may lag behind. Beyond that, it must list the prefix again.
const CHANGED_MAX: usize = 100_000;
/// The memory of a name beside its text: its allocation, and its places in both maps.
const NAME_BYTES: u64 = 128;
/// Memory is reserved in steps of this size.
const STEP_BYTES: u64 = 4 << 10;

/// Sets a subscriber's memory to this many bytes, and returns whether it is granted. Lowering must succeed.
pub(crate) type Reserve = Box<dyn FnMut(u64) -> bool + Send>;

struct Subscriber {
    /// The number of the first change that it has not taken. `None` after an overflow.
    cursor: Option<u64>,
    reserve: Reserve,
}

/// Invariants, between calls:
///
/// - `changes` and `numbers` are inverse. They hold each shard's last change, from the lowest cursor on.
/// - `cursors` holds the cursor and id of each subscriber that has one.
/// - The first of those pays: it has `reserved` at least `bytes`, and the others nothing.
#[derive(Default)]
pub(super) struct Backlog {
    changes: BTreeMap<u64, ShardName>,
    numbers: BTreeMap<ShardName, u64>,
    /// The number of the next change.
    next: u64,
    /// The number and LSN of the last change that a subscriber was waiting for.
    awaited: (u64, Lsn),
    subscribers: BTreeMap<u64, Subscriber>,
    cursors: BTreeSet<(u64, u64)>,
    bytes: u64,
    /// The payer's id, and its bytes.
    reserved: (u64, u64),
}

fn memory(name: &ShardName) -> u64 {
    NAME_BYTES + name.as_str().len() as u64
}

impl Backlog {
    /// Returns the new subscriber's id.
    pub(super) fn subscribe(&mut self, reserve: Reserve) -> u64 {
        let id = self.subscribers.last_key_value().map_or(0, |(id, _)| id + 1);
        self.subscribers.insert(id, Subscriber { cursor: None, reserve });
        self.set_cursor(id, Some(self.next));
        id
    }

    /// Returns whether it was the last subscriber.
    pub(super) fn unsubscribe(&mut self, id: u64) -> bool {
        self.set_cursor(id, None);
        self.restore_invariants();
        self.subscribers.remove(&id);
        self.subscribers.is_empty()
    }

    /// Returns whether the change is new to any subscriber.
    pub(super) fn note(&mut self, shard: &ShardName, lsn: Lsn) -> bool {
        let Some(&(highest, _)) = self.cursors.last() else { return false };
        match self.numbers.get_mut(shard) {
            Some(number) if *number >= highest => return false,
            Some(number) => {
                let name = self.changes.remove(&std::mem::replace(number, self.next));
                self.changes.extend(name.map(|name| (self.next, name)));
            }
            None => {
                self.numbers.insert(shard.clone(), self.next);
                self.changes.insert(self.next, shard.clone());
                self.bytes += memory(shard);
            }
        }
        if highest == self.next {
            self.awaited = (self.next, lsn);
        }
        self.next += 1;
        self.restore_invariants();
        true
    }

    /// Makes every subscriber list the prefix again.
    pub(super) fn overflow(&mut self) {
        while let Some(&(_, id)) = self.cursors.first() {
            self.set_cursor(id, None);
        }
        self.restore_invariants();
    }

    pub(super) fn waiting(&self, id: u64) -> u64 {
        self.subscribers[&id].cursor.map_or(u64::MAX, |cursor| self.next - cursor)
    }

    pub(super) fn first_lsn(&self, id: u64) -> Lsn {
        match self.subscribers[&id].cursor {
            Some(cursor) if cursor == self.next => Lsn::new(u64::MAX),
            Some(cursor) if cursor == self.awaited.0 => self.awaited.1,
            _ => Lsn::ZERO,
        }
    }

    /// Up to `limit` names, oldest change first. `None` once after an overflow.
    pub(super) fn take(&mut self, id: u64, limit: usize) -> Option<Vec<ShardName>> {
        let cursor = self.subscribers[&id].cursor;
        let mut rest = self.changes.range(cursor.unwrap_or(self.next)..);
        let names = rest.by_ref().take(limit).map(|(_, name)| name.clone()).collect();
        let next = rest.next().map_or(self.next, |(number, _)| *number);
        self.set_cursor(id, Some(next));
        self.restore_invariants();
        cursor.map(|_| names)
    }

    pub(super) fn clear(&mut self, id: u64) {
        self.set_cursor(id, Some(self.next));
        self.restore_invariants();
    }

    fn set_cursor(&mut self, id: u64, cursor: Option<u64>) {
        let Some(subscriber) = self.subscribers.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut subscriber.cursor, cursor) {
            self.cursors.remove(&(before, id));
        }
        self.cursors.extend(cursor.map(|cursor| (cursor, id)));
    }

    /// A subscriber that cannot pay for its lag overflows, and no other is affected.
    fn restore_invariants(&mut self) {
        loop {
            let first = self.cursors.first().copied();
            self.drop_below(first.map_or(self.next, |(cursor, _)| cursor));
            if first.is_none_or(|(_, id)| id != self.reserved.0) {
                self.reserve(self.reserved.0, 0);
            }
            let Some((_, id)) = first else { return };
            if self.changes.len() <= CHANGED_MAX && self.reserve(id, self.bytes.next_multiple_of(STEP_BYTES))
            {
                return;
            }
            self.set_cursor(id, None);
        }
    }

    fn reserve(&mut self, id: u64, bytes: u64) -> bool {
        let is_granted = bytes == self.reserved.1
            || self.subscribers.get_mut(&id).is_some_and(|subscriber| (subscriber.reserve)(bytes));
        if is_granted {
            self.reserved = (id, bytes);
        }
        is_granted
    }

    /// The time that this takes grows with the smaller of the dropped and the kept part.
    fn drop_below(&mut self, cursor: u64) {
        if self.changes.first_key_value().is_none_or(|(first, _)| *first >= cursor) {
            return;
        }
        let kept = self.changes.split_off(&cursor);
        let dropped = std::mem::replace(&mut self.changes, kept);
        if dropped.len() <= self.changes.len() {
            for name in dropped.values() {
                self.numbers.remove(name);
                self.bytes -= memory(name);
            }
        } else {
            let numbers = self.changes.iter().map(|(number, name)| (name.clone(), *number)).collect();
            self.bytes = self.changes.values().map(memory).sum();
            free(4 * dropped.len(), (dropped, std::mem::replace(&mut self.numbers, numbers)));
        }
    }
}
