//! Chooses among the points at which the records' times pass a given time. No I/O.
//!
//! A clock that jumped can pass it more than once. A jump leaves a wide step between two records, so the crossing with
//! the narrowest step is the likeliest.

use headwater_protocol::Lsn;

use super::{describe_fall, format_time};

/// Records of one millisecond in this many log objects show a clock that stood still. Earlier releases repeated the
/// highest time so far until the clock had caught up.
const STUCK_OBJECTS: u32 = 4;
const LISTED_MAX: usize = 8;

/// A record up to the time, followed by a later one or by the end of the log.
#[derive(Clone, Copy, Default)]
pub(super) struct Crossing {
    pub(super) lsn: Lsn,
    pub(super) last_ms: u64,
    pub(super) next_ms: Option<u64>,
    step_ms: u64,
    /// A jump back that puts a record on the wrong side of these two.
    fall: Option<Fall>,
    stuck_ms: Option<u64>,
}

/// A record's end and time, and the lower time of the next one.
type Fall = (Lsn, u64, u64);

#[derive(Default)]
pub(super) struct Search {
    pub(super) time_ms: u64,
    /// The last record's end and time, and the start of its object.
    last: (Lsn, u64, Lsn),
    /// The number of objects in a row with a record of that time.
    repeats: u32,
    highest_ms: u64,
    fall: Option<Fall>,
    best: Option<Crossing>,
    crossings: Vec<Lsn>,
}

impl Search {
    pub(super) fn new(time_ms: u64) -> Search {
        Search { time_ms, ..Search::default() }
    }

    pub(super) fn has_crossed(&self) -> bool {
        self.best.is_some()
    }

    /// Takes in a record, unless a later one has been observed.
    pub(super) fn observe(&mut self, lsn: Lsn, time_ms: u64, object: Lsn) {
        let (last, last_ms, last_object) = self.last;
        if lsn <= last {
            return;
        }
        if time_ms > self.time_ms {
            self.cross(Some(time_ms));
        }
        if time_ms < last_ms {
            self.fall = Some((last, last_ms, time_ms));
        }
        self.repeats = if time_ms == last_ms { self.repeats + u32::from(object != last_object) } else { 1 };
        match &mut self.best {
            Some(best) if Some(time_ms) < best.next_ms => best.fall = best.fall.or(self.fall),
            Some(best) if Some(time_ms) == best.next_ms && self.repeats >= STUCK_OBJECTS => {
                best.stuck_ms = best.next_ms
            }
            _ => {}
        }
        (self.last, self.highest_ms) = ((lsn, time_ms, object), self.highest_ms.max(time_ms));
    }

    fn cross(&mut self, next_ms: Option<u64>) {
        let (lsn, last_ms, _) = self.last;
        if lsn == Lsn::ZERO || last_ms > self.time_ms {
            return;
        }
        if self.crossings.len() < LISTED_MAX {
            self.crossings.push(lsn);
        }
        let step_ms = next_ms.unwrap_or(self.time_ms) - last_ms;
        if self.best.is_none_or(|best| step_ms < best.step_ms) {
            let fall = self.fall.filter(|_| last_ms < self.highest_ms);
            let stuck_ms = (self.repeats >= STUCK_OBJECTS).then_some(last_ms);
            self.best = Some(Crossing { lsn, last_ms, next_ms, step_ms, fall, stuck_ms });
        }
    }

    /// The likeliest crossing, or LSN 0 if all records are later. Adds the reasons to doubt it.
    pub(super) fn finish(mut self, doubts: &mut Vec<String>) -> Crossing {
        self.cross(None);
        let best = self.best.unwrap_or_default();
        doubts.extend(best.fall.map(|(lsn, from_ms, to_ms)| describe_fall(lsn, from_ms, to_ms)));
        doubts.extend(best.stuck_ms.map(|ms| format!("the log's time stood still at {}", format_time(ms))));
        let others =
            Vec::from_iter(self.crossings.iter().filter(|lsn| **lsn != best.lsn).map(ToString::to_string));
        if !others.is_empty() {
            doubts.push(format!("the clock also passed that time at LSN {}", others.join(", ")));
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_likeliest_point_is_chosen_and_every_disorder_around_it_is_reported() {
        // The records' times; then the records restored as of 50, and the number of doubts.
        for (times, expected) in [
            (&[48, 50, 50, 51, 52][..], (3, 0)),
            (&[48, 49], (2, 0)),
            (&[51, 52], (0, 0)),
            (&[47, 1, 49, 51, 99, 52], (3, 0)),
            (&[47, 99, 48, 49, 51], (4, 2)),
            (&[47, 99, 48, 49], (4, 2)),
            (&[49, 51, 1, 52], (1, 2)),
            (&[49, 51, 1], (1, 2)),
            (&[99, 49, 51], (2, 1)),
            (&[49, 98, 99, 52], (1, 1)),
            (&[49, 1, 2, 52], (3, 1)),
            (&[47, 99, 99, 99, 99], (1, 1)),
            (&[49, 49, 49, 49, 55], (4, 1)),
        ] {
            let (mut search, mut doubts) = (Search::new(50), Vec::new());
            for (lsn, time_ms) in (1..).map(Lsn::new).zip(times) {
                search.observe(lsn, *time_ms, lsn);
            }
            assert_eq!(
                (search.finish(&mut doubts).lsn.get(), doubts.len()),
                expected,
                "{times:?}: {doubts:?}"
            );
        }
    }
}
