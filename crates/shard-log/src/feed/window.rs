//! Keeps the earliest of the changes that it is given in any order, within a memory limit.

use std::io;

use headwater_protocol::feed::{Cursor, FeedChange};
use headwater_protocol::{EntryMeta, Lsn};

use super::Sorted;

/// Receives the memory that a read needs, whenever that makes progress. Its error ends the read.
pub type Meter<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// A slot in a vector that has just grown, a sort key, and the overhead of two allocations.
const CHANGE_BYTES: usize = 2 * size_of::<FeedChange>() + 64;
/// A window that searches for a time keeps only one commit, so it needs little memory.
const SEARCH_BYTES: u64 = 16 << 10;

/// The memory of a change in a window. Its data counts even if it is shared, because the log may drop it.
#[inline]
pub fn change_memory(change: &FeedChange) -> u64 {
    (CHANGE_BYTES + change.shard.as_str().len() + change.data.len()) as u64
}

/// The changes after a cursor, up to an LSN that falls as the memory fills.
///
/// O1: it has every pushed change up to `end`, which is a whole LSN. It always keeps the first commit.
pub struct Window<'a> {
    after: Cursor,
    end: Lsn,
    changes: Vec<FeedChange>,
    memory: u64,
    memory_max: u64,
    meter: Meter<'a>,
}

impl<'a> Window<'a> {
    pub(super) fn new(after: Cursor, end: Lsn, memory_max: u64, meter: Meter<'a>) -> Window<'a> {
        let memory_max = if after.since_ms > 0 { memory_max.min(SEARCH_BYTES) } else { memory_max };
        Window { after, end, changes: Vec::new(), memory: 0, memory_max, meter }
    }

    /// Where it starts.
    pub fn after(&self) -> &Cursor {
        &self.after
    }

    /// The LSN after which it takes no change.
    pub fn end(&self) -> Lsn {
        self.end
    }

    /// Lowers its end to `lsn`.
    pub fn end_at(&mut self, lsn: Lsn) {
        self.end = self.end.min(lsn);
    }

    /// The memory that it has left.
    pub fn room(&self) -> u64 {
        self.memory_max.saturating_sub(self.memory)
    }

    /// Whether a change belongs in it.
    #[inline]
    pub fn wants(&self, meta: EntryMeta) -> bool {
        meta.lsn <= self.end && self.after.precedes(meta)
    }

    /// Reports progress, and reserves `more` bytes beyond its changes.
    pub fn reserve(&mut self, more: u64) -> io::Result<()> {
        (self.meter)(self.memory + more)
    }

    /// Adds a change, unless it is unwanted. Entries without an LSN must come in order, and only while there is room.
    #[inline]
    pub fn push(&mut self, change: FeedChange) {
        if change.meta.is_none_or(|meta| self.wants(meta)) {
            let is_ordered = change.meta.is_some();
            self.memory += change_memory(&change);
            self.changes.push(change);
            if self.memory > self.memory_max && is_ordered {
                self.shrink_to(self.memory_max / 3 * 2);
                // Otherwise each step of a larger commit would cause a sort.
                self.memory_max = self.memory_max.max(self.memory / 4 * 5);
            }
        }
    }

    /// Sorts the changes, and drops the commits that are past the end or exceed `memory_max`.
    fn shrink_to(&mut self, memory_max: u64) {
        self.changes
            .sort_by_cached_key(|change| change.meta.map_or((Lsn::ZERO, 0), |meta| (meta.lsn, meta.step)));
        let (mut count, mut memory, end) = (0, 0, self.end);
        for commit in
            self.changes.chunk_by(FeedChange::shares_commit).take_while(|commit| commit[0].lsn() <= end)
        {
            let total = memory + commit.iter().map(change_memory).sum::<u64>();
            if count > 0 && total > memory_max {
                self.end = self.changes[count - 1].lsn();
                break;
            }
            (count, memory) = (count + commit.len(), total);
        }
        self.changes.truncate(count);
        self.memory = memory;
    }

    /// `meta_since` is the LSN of the format record, and `accepted` that of the last accepted removal.
    pub(super) fn finish(mut self, meta_since: Lsn, accepted: Lsn) -> Sorted {
        let mut end = if self.after.lsn == Lsn::ZERO {
            let last = self.changes.last().filter(|_| self.room() == 0);
            last.map_or(Cursor::after_lsn(meta_since), |last| Cursor::after_change(last, accepted))
        } else {
            // After the first commit at that time, the feed also wants those with an earlier one.
            let is_search = self.after.since_ms > 0;
            self.shrink_to(if is_search { 0 } else { u64::MAX });
            Cursor::after_lsn(self.changes.first().filter(|_| is_search).map_or(self.end, FeedChange::lsn))
        };
        (end.accepted, end.since_ms) =
            (accepted, if self.changes.is_empty() { self.after.since_ms } else { 0 });
        self.changes.shrink_to_fit();
        Sorted { changes: self.changes.into(), gap: None, end, memory: self.memory }
    }
}
