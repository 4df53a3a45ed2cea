//! The buffered writes to one shard, and the operations that they amount to.

use std::mem::replace;

use bytes::Bytes;
use headwater_protocol::ShardName;
use headwater_protocol::commit::{Condition, Operation};

use crate::node::{State, seqno_of};

pub(crate) enum Edit {
    /// Adds the entry after the head, or the first one of a shard without entries.
    Append(i64, Bytes),
    /// Removes the entries below this seqno, which is at most the head.
    Cut(i64),
    /// Removes all entries.
    Clear,
}

/// A shard as a transaction sees it.
#[derive(Clone, Debug)]
pub(crate) struct VisibleShard {
    pub(crate) shard: ShardName,
    pub(crate) stored: State,
    /// The first and last seqno, if it has entries.
    pub(crate) span: Option<(i64, i64)>,
    /// The entries from this seqno on are in the transaction's buffer.
    pub(crate) buffered_from: Option<i64>,
}

impl VisibleShard {
    pub(crate) fn of(shard: ShardName, stored: State) -> VisibleShard {
        VisibleShard { shard, stored, span: stored.span(), buffered_from: None }
    }
}

pub(super) struct Pending {
    /// The newest state for which [`Pending::fits`] held.
    pub(super) stored: State,
    /// Whether the stored entries are deleted.
    is_cleared: bool,
    /// Entries below this seqno are deleted, stored or appended.
    cut: Option<i64>,
    /// The seqno of the first appended entry.
    first: i64,
    appended: Vec<Bytes>,
}

/// Reverses one [`Pending::apply`].
pub(super) enum Undo {
    /// Restores the state, and removes the last appended entry.
    Append(State),
    /// Restores the state and the cut.
    Cut(State, Option<i64>),
    Clear(Box<Pending>),
}

impl Pending {
    pub(super) fn new(stored: State) -> Pending {
        Pending { stored, is_cleared: false, cut: None, first: 0, appended: Vec::new() }
    }

    pub(super) fn appended(&self) -> &[Bytes] {
        &self.appended
    }

    pub(super) fn apply(&mut self, stored: State, edit: Edit) -> Undo {
        match edit {
            Edit::Append(seqno, data) => {
                if self.appended.is_empty() {
                    self.first = seqno;
                    // Most shards get one entry.
                    self.appended.reserve_exact(1);
                }
                self.appended.push(data);
                Undo::Append(replace(&mut self.stored, stored))
            }
            Edit::Cut(cut) => Undo::Cut(replace(&mut self.stored, stored), self.cut.replace(cut)),
            Edit::Clear => {
                Undo::Clear(Box::new(replace(self, Pending { is_cleared: true, ..Pending::new(stored) })))
            }
        }
    }

    /// Reverses the newest edit that is still applied.
    pub(super) fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Append(stored) => {
                self.stored = stored;
                self.appended.pop();
                if self.appended.capacity() > 4 * self.appended.len() {
                    self.appended.shrink_to(2 * self.appended.len());
                }
            }
            Undo::Cut(stored, cut) => (self.stored, self.cut) = (stored, cut),
            Undo::Clear(before) => *self = *before,
        }
    }

    /// Whether no edit is applied.
    pub(super) fn is_empty(&self) -> bool {
        self.appended.is_empty() && !self.removes()
    }

    fn removes(&self) -> bool {
        self.is_cleared || self.cut.is_some()
    }

    /// Whether the writes have the same effect on `now`. Appends depend on the head, and cuts on the first seqno.
    pub(super) fn fits(&self, now: State) -> bool {
        let lo = |state: State| state.span().map(|(lo, _)| lo);
        let needs_head = self.is_cleared || !self.appended.is_empty();
        lo(now).is_some() == lo(self.stored).is_some()
            && (!needs_head || now.head() == self.stored.head())
            && (!self.removes() || lo(now) == lo(self.stored))
    }

    /// A condition that implies [`Pending::fits`]. No condition tests only the first seqno, so it may fail
    /// although the writes fit.
    pub(super) fn condition(&self, shard: &ShardName) -> Condition {
        let shard = shard.clone();
        match self.stored {
            State::Live { head, .. } if !self.removes() => {
                Condition::Head { shard, expected: Some(seqno_of(head)) }
            }
            stored => Condition::Version { shard, lsn: stored.lsn() },
        }
    }

    /// The shard after these writes, which must fit `stored`.
    pub(super) fn view(&self, shard: ShardName, stored: State) -> VisibleShard {
        let kept = stored.span().filter(|_| !self.is_cleared);
        let added = self.appended.len().checked_sub(1).map(|more| (self.first, self.first + more as i64));
        let span = kept.or(added).zip(added.or(kept));
        let span = span.map(|((lo, _), (_, head))| (lo.max(self.cut.unwrap_or(0)), head));
        VisibleShard { shard, stored, span, buffered_from: added.map(|(first, _)| first) }
    }

    pub(super) fn operations(&self, shard: &ShardName, operations: &mut Vec<Operation>) {
        let is_live = self.stored.span().is_some();
        if self.is_cleared && is_live {
            operations.push(Operation::Delete { shard: shard.clone() });
        }
        let starts = self.is_cleared || !is_live;
        operations.extend(self.appended.iter().enumerate().map(|(index, data)| {
            let (shard, seqno, data) = (shard.clone(), seqno_of(self.first), data.clone());
            match self.stored {
                _ if index > 0 || !starts => Operation::Append { shard, data },
                State::Unwritten => Operation::Begin { shard, seqno, data },
                _ => Operation::Recreate { shard, seqno, data },
            }
        }));
        operations
            .extend(self.cut.map(|cut| Operation::Truncate { shard: shard.clone(), cut: seqno_of(cut) }));
    }
}
