//! What a shard remembers of its evicted entries.

use std::ops::{Range, RangeInclusive};

use headwater_protocol::{Lsn, Seqno};

use crate::packed::{put, take};

/// More marks shorten the search for an entry's layer, and take 16 bytes each.
const MARKS_MAX: usize = 32;
/// The memory of a [`Cold`] without its marks, with the headers of both allocations.
const COLD_BYTES: u64 = 96;

/// The oldest entries of a shard, which are only in layers. Its size does not grow with their number (H1).
///
/// - `seqnos` is not empty, and ends at the shard's first resident entry, or after the head of an idle one.
/// - `marks` holds the LSNs of some seqnos, ascending. Only the first is at or below `seqnos.start`.
/// - Without marks, it stands for entries that an embedded replica has dropped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cold {
    seqnos: Range<u64>,
    data_bytes: u64,
    is_exact: bool,
    last_lsn: Lsn,
    marks: Vec<(u64, Lsn)>,
    /// The first entry's time or marked LSN once retention has looked it up, or else 0. It is not stored.
    pub(crate) first_ms: u64,
}

impl Cold {
    /// The longest encoding.
    pub const WORDS_MAX: usize = 4 + 2 * MARKS_MAX;

    /// The size of dropped entries, and of their shard, after a truncate has removed some of them.
    pub const UNKNOWN_BYTES: u64 = u64::MAX;

    /// Entries that only the nodes have. `None` if there are none.
    pub(crate) fn dropped(seqnos: Range<u64>, data_bytes: u64) -> Option<Cold> {
        let cold =
            Cold { seqnos, data_bytes, is_exact: true, last_lsn: Lsn::ZERO, marks: Vec::new(), first_ms: 0 };
        (!cold.seqnos.is_empty()).then_some(cold)
    }

    /// The state before the entry `seqno` is [added](Cold::extend).
    pub(crate) fn starting_at(seqno: u64, lsn: Lsn) -> Cold {
        Cold {
            seqnos: seqno..seqno,
            data_bytes: 0,
            is_exact: true,
            last_lsn: lsn,
            marks: vec![(seqno, lsn)],
            first_ms: 0,
        }
    }

    /// One entry with an LSN in `lsns`. It serves only to find that entry.
    pub(crate) fn of_one(seqno: u64, lsns: RangeInclusive<Lsn>) -> Cold {
        let marked = seqno.checked_sub(1).or((lsns.start() == lsns.end()).then_some(0));
        let marks = Vec::from_iter(marked.map(|marked| (marked, *lsns.start())));
        Cold {
            seqnos: seqno..seqno + 1,
            data_bytes: 0,
            is_exact: false,
            last_lsn: *lsns.end(),
            marks,
            first_ms: 0,
        }
    }

    /// The entries' seqnos.
    #[inline]
    pub fn seqnos(&self) -> Range<u64> {
        self.seqnos.clone()
    }

    /// The size of their data.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// False after a truncate: the size is then an upper bound, until it is [corrected](crate::ShardLog::correct_size).
    pub fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// The LSN of the last entry. Up to the LSN at which the shard was loaded or last idle, it may be only an upper bound.
    pub fn last_lsn(&self) -> Lsn {
        self.last_lsn
    }

    /// Bounds on the LSNs of all entries. Those of any other shard that has had the name are outside them (T6).
    #[inline]
    pub fn lsns(&self) -> RangeInclusive<Lsn> {
        self.marks.first().map_or(Lsn::ZERO, |(_, lsn)| *lsn)..=self.last_lsn
    }

    /// Whether a layer of `range` may have one of the entries.
    pub fn may_overlap(&self, range: &Range<Lsn>) -> bool {
        *self.lsns().start() <= range.end && (range.start == Lsn::ZERO || self.last_lsn > range.start)
    }

    /// Bounds on the LSN of one of the entries.
    pub fn lsn_of(&self, seqno: u64) -> RangeInclusive<Lsn> {
        let before = self.marks.iter().rfind(|(marked, _)| *marked <= seqno);
        let after = self.marks.iter().find(|(marked, _)| *marked >= seqno);
        before.map_or(Lsn::ZERO, |(_, lsn)| *lsn)..=after.map_or(self.last_lsn, |(_, lsn)| *lsn)
    }

    /// A seqno below which its entries are certainly no later than `lsn`.
    pub(crate) fn end_at(&self, lsn: Lsn) -> u64 {
        let marked = self.marks.iter().rfind(|(_, marked)| *marked <= lsn).map_or(0, |(seqno, _)| seqno + 1);
        if self.last_lsn <= lsn { self.seqnos.end } else { marked }
    }

    /// The entries below `head`, of a shard that had `lsn`, and `data_bytes` below it, when that was its head.
    pub fn below(&self, head: Seqno, lsn: Lsn, data_bytes: u64) -> Option<Cold> {
        let mut cold = (self.seqnos.start < head.get()).then(|| self.clone())?;
        cold.narrow(0..head.get());
        (cold.last_lsn, cold.data_bytes) = (cold.last_lsn.min(lsn), cold.data_bytes.min(data_bytes));
        Some(cold)
    }

    /// Encodes all but the end of its seqnos.
    pub fn to_words(&self) -> Vec<u64> {
        let marks = self.marks.iter().flat_map(|(seqno, lsn)| [*seqno, lsn.get()]);
        [self.seqnos.start, self.data_bytes, self.is_exact.into(), self.last_lsn.get()]
            .into_iter()
            .chain(marks)
            .collect()
    }

    /// Decodes the entries below `end`. `None` if the words break an invariant.
    pub fn from_words(words: &[u64], end: Seqno) -> Option<Cold> {
        let (&[lo, data_bytes, is_exact, last_lsn], marks) = words.split_first_chunk()?;
        let ((marks, []), 0..=1) = (marks.as_chunks(), is_exact) else { return None };
        let cold = Cold {
            seqnos: lo..end.get(),
            data_bytes,
            is_exact: is_exact == 1,
            last_lsn: Lsn::new(last_lsn),
            marks: marks.iter().map(|[seqno, lsn]| (*seqno, Lsn::new(*lsn))).collect(),
            first_ms: 0,
        };
        cold.is_valid().then_some(cold)
    }

    /// Like [`Cold::to_words`], in fewer bytes. Each mark is the difference from the next.
    pub(crate) fn pack(&self, out: &mut Vec<u8>) {
        put(
            out,
            [self.len(), self.data_bytes, self.last_lsn.get(), 2 * self.marks() + u64::from(self.is_exact)],
        );
        let mut next = (self.seqnos.end, self.last_lsn);
        for mark in self.marks.iter().rev() {
            put(out, [next.0 - mark.0, next.1.get().wrapping_sub(mark.1.get())]);
            next = *mark;
        }
    }

    /// Decodes the entries below `end`. The caller checks [`Cold::is_valid`] if the input comes from outside.
    pub(crate) fn unpack(input: &mut &[u8], end: u64) -> Option<Cold> {
        let [len, data_bytes, last_lsn, flags] = take(input)?;
        let count = usize::try_from(flags / 2).ok().filter(|count| *count <= MARKS_MAX)?;
        let (mut marks, mut next) = (vec![(0, Lsn::ZERO); count], (end, last_lsn));
        for mark in marks.iter_mut().rev() {
            let [seqnos, lsns] = take(input)?;
            next = (next.0.checked_sub(seqnos)?, next.1.wrapping_sub(lsns));
            *mark = (next.0, Lsn::new(next.1));
        }
        let (seqnos, last_lsn) = (end.checked_sub(len)?..end, Lsn::new(last_lsn));
        Some(Cold { seqnos, data_bytes, is_exact: flags % 2 == 1, last_lsn, marks, first_ms: 0 })
    }

    pub(crate) fn is_valid(&self) -> bool {
        let ([(first, _), later @ ..], Range { start, end }) = (&self.marks[..], self.seqnos()) else {
            return false;
        };
        self.marks.len() <= MARKS_MAX
            && (*first..end).contains(&start)
            && later.iter().all(|(seqno, _)| (start + 1..end).contains(seqno))
            && self.marks.iter().all(|(_, lsn)| *lsn <= self.last_lsn)
            && self.marks.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1)
    }

    pub(crate) fn marks(&self) -> u64 {
        self.marks.len() as u64
    }

    /// Drops the last of several entries, which has `data_bytes`.
    pub(crate) fn pop(&mut self, data_bytes: u64) {
        self.seqnos.end -= 1;
        self.data_bytes = self.data_bytes.saturating_sub(data_bytes);
        self.marks.retain(|(seqno, _)| *seqno < self.seqnos.end);
    }

    pub(crate) fn len(&self) -> u64 {
        self.seqnos.end - self.seqnos.start
    }

    /// The memory that it takes in an active shard.
    pub fn memory(&self) -> u64 {
        COLD_BYTES + (self.marks.capacity() * size_of::<(u64, Lsn)>()) as u64
    }

    /// Adds the next `count` entries.
    pub(crate) fn extend(&mut self, count: u64, data_bytes: u64, lsns: RangeInclusive<Lsn>) {
        if self.marks.len() == MARKS_MAX {
            // The marks stay spread over the log.
            let gap_without = |index: &usize| self.marks[index + 1].1.since(self.marks[index - 1].1);
            self.marks.remove((1..MARKS_MAX - 1).min_by_key(gap_without).expect("there are inner marks"));
        }
        if self.len() > 0 {
            self.marks.reserve_exact(1);
            self.marks.push((self.seqnos.end, *lsns.start()));
        }
        self.seqnos.end += count;
        self.data_bytes = self.data_bytes.saturating_add(data_bytes);
        self.last_lsn = *lsns.end();
    }

    /// Keeps only the entries in `kept`, which must include one. The size of the others is unknown (H1).
    pub(crate) fn narrow(&mut self, kept: Range<u64>) {
        let before = self.len();
        if kept.start > self.seqnos.start {
            self.first_ms = 0;
        }
        self.seqnos = self.seqnos.start.max(kept.start)..self.seqnos.end.min(kept.end);
        self.is_exact &= self.len() == before;
        if self.marks.is_empty() {
            self.data_bytes = if self.is_exact { self.data_bytes } else { Cold::UNKNOWN_BYTES };
            return;
        }
        self.marks.retain(|(seqno, _)| *seqno < kept.end);
        self.marks.drain(..self.marks.partition_point(|(seqno, _)| *seqno <= self.seqnos.start) - 1);
    }

    /// Sets the size of the entries that it had as `earlier`. If it has since lost some, that only tightens the bound.
    pub(crate) fn correct(&mut self, earlier: &Cold, data_bytes: u64) {
        // If an idle shard's head has returned to memory since, this is smaller than `earlier`, or starts after it.
        if !self.is_exact
            && earlier.seqnos.contains(&self.seqnos.start)
            && *self.lsns().start() <= earlier.last_lsn
        {
            self.data_bytes = self.data_bytes.saturating_add(data_bytes).saturating_sub(earlier.data_bytes);
            self.is_exact = self.seqnos.start == earlier.seqnos.start;
        }
    }
}
