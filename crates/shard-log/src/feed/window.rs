//! Keeps the earliest of the changes that it is given in any order, within a memory limit.

use std::io;

use bytes::{Bytes, BytesMut};
use headwater_protocol::feed::{ChangeKind, Cursor, FeedChange, SHARED_BYTES_MIN};
use headwater_protocol::{EntryMeta, Lsn};

use super::Sorted;

/// Receives the memory that a read needs, whenever that makes progress. Its error ends the read.
pub type Meter<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// A slot in a vector that has just grown, a sort key, and the overhead of two allocations.
const CHANGE_BYTES: usize = 2 * size_of::<FeedChange>() + 64;
/// A window that searches for a time keeps only one commit, so it needs little memory.
const SEARCH_BYTES: u64 = 16 << 10;
/// The largest allocation that the copies of small entries share.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

/// The memory of a change in a window. Its data counts even if it is shared, because the log may drop it.
#[inline]
pub fn change_memory(change: &FeedChange) -> u64 {
    changes_memory(1, (change.shard.as_str().len() + change.data.len()) as u64)
}

/// The memory of `count` changes with `bytes` of names and data in total.
#[inline]
pub fn changes_memory(count: u64, bytes: u64) -> u64 {
    count * CHANGE_BYTES as u64 + bytes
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
    /// The free part of the last chunk, once an entry was copied.
    chunk: Option<BytesMut>,
}

impl<'a> Window<'a> {
    pub(super) fn new(after: Cursor, end: Lsn, memory_max: u64, meter: Meter<'a>) -> Window<'a> {
        let memory_max = if after.since_ms > 0 { memory_max.min(SEARCH_BYTES) } else { memory_max };
        Window { after, end, changes: Vec::new(), memory: 0, memory_max, meter, chunk: None }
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

    /// Drops its changes after `lsn`, for the caller to push them again.
    pub fn forget_after(&mut self, lsn: Lsn) {
        let end = std::mem::replace(&mut self.end, lsn);
        self.drop_past_end();
        self.end = end;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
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

    /// Copies the data for a change. Small entries share chunks, because another thread frees them in another order.
    #[inline]
    pub fn copy(&mut self, data: &[u8]) -> Bytes {
        let chunk_bytes = (self.memory / 16).min(CHUNK_BYTES_MAX) as usize;
        // Data that a session queues without a copy must not keep a chunk in memory.
        if data.len() >= SHARED_BYTES_MIN.min(chunk_bytes / 16) {
            return Bytes::copy_from_slice(data);
        }
        let chunk = self.chunk.get_or_insert_default();
        if chunk.capacity() < data.len() {
            *chunk = BytesMut::with_capacity(chunk_bytes);
        }
        chunk.extend_from_slice(data);
        chunk.split().freeze()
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

    /// Lowers the end, so that only the first commit can exceed `memory_max`.
    fn shrink_to(&mut self, memory_max: u64) {
        let mut sizes =
            Vec::from_iter(self.changes.iter().map(|change| (change.lsn(), change_memory(change))));
        sizes.sort_unstable();
        let mut total = 0;
        let excess = sizes.iter().find(|(_, memory)| {
            total += memory;
            total > memory_max
        });
        if let Some((excess, _)) = excess {
            self.end_at(sizes[sizes.partition_point(|(lsn, _)| lsn < excess).saturating_sub(1)].0);
        }
        self.drop_past_end();
    }

    fn drop_past_end(&mut self) {
        let mut changes = std::mem::take(&mut self.changes);
        let count = changes.len();
        changes.retain(|change| change.lsn() <= self.end);
        if changes.len() < count {
            self.memory = changes.iter().map(change_memory).sum();
            if self.chunk.take().is_some() {
                // They are still in the order of their chunks, so this frees one chunk after another.
                for change in changes.iter_mut().filter(|change| change.data.len() < SHARED_BYTES_MIN) {
                    change.data = self.copy(&change.data);
                }
            }
        }
        self.changes = changes;
    }

    /// `meta_since` is the LSN of the format record, and `accepted` that of the last accepted removal.
    pub(super) fn finish(mut self, meta_since: Lsn, accepted: Lsn) -> Sorted {
        let mut end = if self.after.lsn == Lsn::ZERO {
            let last = self.changes.last().filter(|_| self.room() == 0);
            last.map_or(Cursor::after_lsn(meta_since), |last| Cursor::after_change(last, accepted))
        } else {
            // After the first commit at that time, the feed also wants those with an earlier one.
            if self.after.since_ms > 0 {
                self.shrink_to(0);
            }
            self.drop_past_end();
            self.changes.sort_by_cached_key(|change| (change.lsn(), change.meta.map(|meta| meta.step)));
            // T8: a tombstone that expires during a walk can be found twice.
            self.changes.dedup_by(|a, b| a.kind == ChangeKind::Delete && a == b);
            Cursor::after_lsn(self.end)
        };
        (end.accepted, end.since_ms) =
            (accepted, if self.changes.is_empty() { self.after.since_ms } else { 0 });
        self.changes.shrink_to_fit();
        Sorted { changes: self.changes.into(), gap: None, hides_deletion: false, end, memory: self.memory }
    }
}
