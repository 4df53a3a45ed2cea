//! Merges adjacent log objects as they are listed, in bounded memory. No I/O.
//!
//! A bucket lists in order, so its objects merge at once. A file system does not, and may need several passes.

use std::collections::BTreeMap;

use headwater_protocol::Lsn;
use object_store::path::Path;

use crate::contents::LogObject;

/// Invariant: `runs` cover every added object that starts in `start..horizon`, and do not touch each other.
pub(super) struct Runs {
    /// By start: the end, and the end when written.
    runs: BTreeMap<Lsn, (Lsn, Lsn)>,
    capacity: usize,
    start: Lsn,
    horizon: Option<Lsn>,
}

impl Runs {
    pub(super) fn new(start: Lsn, capacity: usize) -> Runs {
        Runs { runs: BTreeMap::new(), capacity, start, horizon: None }
    }

    pub(super) fn add(&mut self, object: &LogObject) {
        let LogObject { mut from, mut to, mut written_to, .. } = *object;
        if from < self.start || self.horizon.is_some_and(|horizon| from >= horizon) {
            return;
        }
        while let Some((&start, &(end, written))) = self.runs.range(..=to).next_back()
            && end >= from
        {
            self.runs.remove(&start);
            (from, to, written_to) = (from.min(start), to.max(end), written_to.max(written));
        }
        self.runs.insert(from, (to, written_to));
        if self.runs.len() > self.capacity {
            self.horizon = self.runs.pop_last().map(|(from, _)| from);
        }
    }

    /// Visits the runs in order, and returns the start of the next pass if one is needed.
    pub(super) fn finish(self, mut visit: impl FnMut(LogObject)) -> Option<Lsn> {
        for (from, (to, written_to)) in self.runs {
            visit(LogObject { path: Path::default(), from, to, written_to, uploaded_ms: 0 });
        }
        self.horizon
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_runs_cover_exactly_the_objects_in_any_order() {
        for stride in [1, 7, 389, 999] {
            // Some overlap, some are empty, and some are missing.
            let starts = (0..1000).map(|i| i * stride % 1000).filter(|from| from % 100 > 3);
            let objects = Vec::from_iter(starts.map(|from| from..from + from % 3));
            let (mut pass, mut covered, mut count) = (Some(Lsn::ZERO), BTreeSet::new(), 0);
            while let Some(start) = pass {
                let mut runs = Runs::new(start, 20);
                for (from, to) in objects.iter().map(|range| (Lsn::new(range.start), Lsn::new(range.end))) {
                    runs.add(&LogObject { path: Path::default(), from, to, written_to: to, uploaded_ms: 0 });
                    assert!(runs.runs.len() <= 20);
                }
                pass = runs.finish(|run| {
                    covered.extend(run.from.get()..run.to.get());
                    count += 1;
                });
            }
            assert_eq!(covered, objects.into_iter().flatten().collect());
            assert!(count < 60, "{count} runs with the stride {stride}");
        }
    }
}
