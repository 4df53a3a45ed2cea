//! A sparse index of the places at which the log can be read and verified.

use std::collections::BTreeMap;

use headwater_protocol::{LastRecord, Lsn};

/// The distance between the newest marks.
pub(super) const STRIDE_BYTES: u64 = 16 << 10;
const MARKS_MAX: usize = 4096;

/// The end of a committed record.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) lsn: Lsn,
    pub(super) chain: u64,
    pub(super) time_ms: u64,
}

impl From<LastRecord> for Mark {
    fn from(LastRecord { lsn, chain, time_ms, .. }: LastRecord) -> Mark {
        Mark { lsn, chain, time_ms }
    }
}

/// Invariant: no log after the first mark is known to be missing.
#[derive(Default)]
pub(super) struct Marks(BTreeMap<Lsn, Mark>);

impl Marks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn at_or_before(&self, lsn: Lsn) -> Option<Mark> {
        self.0.range(..=lsn).next_back().map(|(_, mark)| *mark)
    }

    /// Times can fall, so this does not bisect.
    pub(super) fn before_time(&self, time_ms: u64) -> Option<Lsn> {
        self.0.values().take_while(|mark| mark.time_ms < time_ms).last().map(|mark| mark.lsn)
    }

    pub(super) fn add(&mut self, mark: Mark) {
        self.0.insert(mark.lsn, mark);
        if self.0.len() > MARKS_MAX {
            self.thin();
        }
    }

    /// Adds a mark that a reader has passed, unless it is near another or before the first.
    pub(super) fn refine(&mut self, mark: Mark) {
        if self.at_or_before(mark.lsn).is_some_and(|before| mark.lsn.since(before.lsn) >= STRIDE_BYTES) {
            self.add(mark);
        }
    }

    pub(super) fn drop_before(&mut self, lsn: Lsn) {
        while let Some(first) = self.0.first_entry().filter(|first| *first.key() < lsn) {
            first.remove();
        }
    }

    /// Keeps the first mark and the newest quarter, and spreads another quarter between them.
    fn thin(&mut self) {
        let (Some(&first), Some(&recent)) = (self.0.keys().next(), self.0.keys().nth_back(MARKS_MAX / 4))
        else {
            return;
        };
        let (distance, mut next) = (recent.since(first) / (MARKS_MAX / 4) as u64, first);
        self.0.retain(|lsn, _| {
            let is_kept = *lsn >= next.min(recent);
            if is_kept {
                next = lsn.advance(distance);
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_has_a_bounded_number_of_evenly_spread_marks() {
        let (mut marks, count) = (Marks::default(), 100_000);
        let mark =
            |number: u64| Mark { lsn: Lsn::new(number * STRIDE_BYTES), chain: number, time_ms: number };
        (1..=count).for_each(|number| marks.add(mark(number)));
        marks.refine(mark(0));
        assert!(marks.0.len() <= MARKS_MAX && marks.at_or_before(mark(0).lsn).is_none());
        for number in 1..=count {
            let distance = number - marks.at_or_before(mark(number).lsn).unwrap().chain;
            assert!(distance <= if number > count - 1000 { 0 } else { count / 250 }, "{number}: {distance}");
        }
    }
}
