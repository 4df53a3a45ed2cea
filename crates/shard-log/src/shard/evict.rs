//! The boundary between a shard's evicted and resident entries.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno};

use super::{Shard, Size};
use crate::{Cold, entries_memory, metas_memory};

impl Shard {
    /// Sets its evicted entries. Panics unless they end at its first resident one.
    pub fn with_cold(self, cold: Option<Cold>) -> Shard {
        assert!(cold.as_ref().is_none_or(|cold| cold.seqnos().end == self.first()), "the shard has a gap");
        Shard { cold: cold.map(Box::new), ..self }
    }

    /// Its evicted entries, if it has any.
    #[inline]
    pub fn cold(&self) -> Option<&Cold> {
        self.cold.as_deref()
    }

    /// Its evicted entries, if a scan from `from` starts with one.
    #[inline]
    pub fn cold_from(&self, from: Seqno) -> Option<&Cold> {
        self.cold().filter(|cold| from.get() < cold.seqnos().end)
    }

    /// The lowest seqno whose [metadata](Shard::meta) is in memory.
    #[inline]
    pub fn first_with_meta(&self) -> Seqno {
        self.first_resident().min(self.head)
    }

    /// The lowest seqno in memory. For an idle shard, that is the one after its head.
    pub fn first_resident(&self) -> Seqno {
        self.seqno(0)
    }

    /// The size of all its entries' data.
    pub fn data_bytes(&self) -> u64 {
        self.size().data_bytes.saturating_add(self.cold().map_or(0, Cold::data_bytes))
    }

    /// The size of its data without a resident head.
    pub fn bytes_below_head(&self) -> u64 {
        self.data_bytes() - self.newest.data().len() as u64
    }

    /// The seqnos of the resident entries that belong in a layer of `range`.
    pub fn resident_in(&self, range: &Range<Lsn>) -> Range<u64> {
        let after = |lsn| {
            self.first()
                + self.evictable(lsn) as u64
                + u64::from(self.newest_meta.lsn() <= lsn && !self.is_idle())
        };
        (if range.start == Lsn::ZERO { self.first() } else { after(range.start) })..after(range.end)
    }

    /// Whether a layer of `range` may have one of its entries.
    pub fn may_overlap(&self, range: &Range<Lsn>) -> bool {
        self.cold().is_some_and(|cold| cold.may_overlap(range)) || !self.resident_in(range).is_empty()
    }

    /// Whether it certainly has no entry from `lsn` or earlier. That holds if its name has since been reused, so a reader
    /// that knew the shard at `lsn` must check this before it relies on a seqno (T6).
    #[inline]
    pub fn is_newer_than(&self, lsn: Lsn) -> bool {
        self.cold().map_or_else(|| self.meta(self.first_with_meta()).lsn(), |cold| *cold.lsns().start()) > lsn
    }

    /// The number of resident entries up to `end`, without the head.
    pub(crate) fn evictable(&self, end: Lsn) -> usize {
        self.older.len() - self.older.count_after(end)
    }

    /// The memory of the resident entries below the head, and that of the head.
    pub(crate) fn memory(&self) -> (u64, u64) {
        let older = entries_memory(self.older.len() as u64, self.older.bytes())
            + metas_memory(self.older.metas() as u64);
        (older, entries_memory(1, self.newest.data().len() as u64))
    }

    /// The LSN at `part / whole` of the way from the first resident entry to the head.
    pub(crate) fn lsn_at_fraction(&self, part: u64, whole: u64) -> Lsn {
        self.meta(self.seqno((self.older.len() as u128 * u128::from(part) / u128::from(whole)) as usize))
            .lsn()
    }

    /// Takes out the first `count` resident entries, for the caller to drop without a lock.
    pub(crate) fn evict(&mut self, count: usize) -> (VecDeque<Bytes>, Size) {
        let Some(last) = count.checked_sub(1) else { return Default::default() };
        let (first, before) = (self.first(), self.size());
        let lsns = self.older.meta(0).lsn()..=self.older.meta(last).lsn();
        let entries = self.older.remove(count);
        let size = before.minus(self.size());
        let cold = self.cold.get_or_insert_with(|| Box::new(Cold::starting_at(first, *lsns.start())));
        cold.extend(size.entries, size.data_bytes, lsns);
        (entries, size)
    }

    /// Like [`Shard::data_bytes`], but [`Cold::UNKNOWN_BYTES`] in place of an upper bound.
    pub(crate) fn exact_bytes(&self) -> u64 {
        if self.cold().is_none_or(Cold::is_exact) { self.data_bytes() } else { Cold::UNKNOWN_BYTES }
    }

    /// Takes out all but the newest `count` resident entries, and keeps its bounds and size.
    pub(crate) fn keep_newest(&mut self, count: usize) -> (VecDeque<Bytes>, Size) {
        let (lo, data_bytes, before) = (self.lo(), self.exact_bytes(), self.size());
        let entries = self.older.remove(self.len().saturating_sub(count));
        self.set_dropped(lo, data_bytes);
        (entries, before.minus(self.size()))
    }

    /// Sets its lowest seqno and its size on the nodes, which have entries that it lacks. It must not be idle.
    pub(crate) fn set_dropped(&mut self, lo: Seqno, data_bytes: u64) {
        let resident = if data_bytes == Cold::UNKNOWN_BYTES { 0 } else { self.size().data_bytes };
        match (
            &mut self.cold,
            Cold::dropped(
                lo.get()..self.head.get() - self.older.len() as u64,
                data_bytes.saturating_sub(resident),
            ),
        ) {
            (Some(cold), Some(dropped)) => **cold = dropped,
            (cold, dropped) => *cold = dropped.map(Box::new),
        }
    }

    /// Removes the evicted entries below `cut`, and returns their number.
    pub(crate) fn truncate_cold(&mut self, cut: Seqno) -> u64 {
        let before = self.cold().map_or(0, Cold::len);
        self.cold.take_if(|cold| cut.get() >= cold.seqnos().end);
        let Some(cold) = &mut self.cold else { return before };
        cold.narrow(cut.get()..u64::MAX);
        before - cold.len()
    }

    pub(crate) fn set_first_time(&mut self, seqno: u64, time_ms: u64) {
        if let Some(cold) = self.cold.as_mut().filter(|cold| cold.seqnos().start == seqno) {
            cold.first_ms = time_ms;
        }
    }

    pub(crate) fn correct_size(&mut self, earlier: &Cold, data_bytes: u64) {
        if let Some(cold) = &mut self.cold {
            cold.correct(earlier, data_bytes);
        }
    }
}
