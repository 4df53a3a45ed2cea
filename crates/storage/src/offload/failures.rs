//! Decides which of the archive's layers a pass skips because they have failed, without I/O (A9).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use headwater_wal::layers::LayerName;

/// A round retries this many unreadable layers, because a lifecycle rule can affect thousands.
const RETRIES_PER_ROUND: usize = 4;
/// The first pause before a round.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause before a round doubles up to this many of the longest pauses between passes.
const PAUSES_PER_ROUND: u32 = 2;
/// A corrupt layer takes a whole download to retry, so it waits for this many. It may then have been uploaded again.
const PAUSES_PER_DOWNLOAD: u32 = 5;

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Cause {
    Corrupt,
    /// A request has failed with this error.
    Unreadable(String),
}

struct Failure {
    cause: Cause,
    at: Instant,
    /// The current pass has had a use for the layer.
    is_needed: bool,
}

impl Failure {
    fn is_corrupt(&self) -> bool {
        self.cause == Cause::Corrupt
    }
}

/// The layers to skip. A layer is retried by forgetting its failure.
pub(super) struct Failures {
    layers: BTreeMap<LayerName, Failure>,
    /// The unreadable layers that the last round has forgotten.
    retried: BTreeSet<LayerName>,
    /// The time between the last failure and the next round.
    pause: Duration,
    /// The longest pause between passes.
    pause_max: Duration,
}

impl Failures {
    pub(super) fn new(pause_max: Duration) -> Failures {
        Failures { layers: BTreeMap::new(), retried: BTreeSet::new(), pause: PAUSE_MIN, pause_max }
    }

    /// Forgets the layers that the archive no longer has, and those whose retry is due.
    pub(super) fn begin_pass(&mut self, now: Instant, is_listed: impl Fn(&LayerName) -> bool) {
        self.layers.retain(|name, failure| {
            failure.is_needed = false;
            is_listed(name)
                && !(failure.is_corrupt() && now - failure.at >= self.pause_max * PAUSES_PER_DOWNLOAD)
        });
        let unreadable = self.layers.iter().filter(|(_, failure)| !failure.is_corrupt());
        let mut waiting = Vec::from_iter(unreadable.map(|(name, failure)| (failure.at, *name)));
        waiting.sort_unstable();
        // From the last failure, so that requests that take long to fail leave time for other work.
        if waiting.last().is_some_and(|(at, _)| now - *at >= self.pause) {
            self.pause = (self.pause * 2).min(self.pause_max * PAUSES_PER_ROUND);
            self.retried = waiting.iter().take(RETRIES_PER_ROUND).map(|(_, name)| *name).collect();
            self.layers.retain(|name, _| !self.retried.contains(name));
        }
    }

    /// After a pass that has considered all its work, forgets the unreadable layers for which it had no use.
    pub(super) fn end_pass(&mut self) {
        self.layers.retain(|_, failure| failure.is_needed || failure.is_corrupt());
        if self.layers.values().all(Failure::is_corrupt) {
            self.pause = PAUSE_MIN;
        }
    }

    pub(super) fn is_corrupt(&self, name: &LayerName) -> bool {
        self.layers.get(name).is_some_and(Failure::is_corrupt)
    }

    /// Whether to skip work that needs all of `names`.
    pub(super) fn skips(&mut self, names: &[LayerName]) -> bool {
        let mut has_failed = false;
        for name in names {
            if let Some(failure) = self.layers.get_mut(name) {
                failure.is_needed = true;
                has_failed = true;
            }
        }
        has_failed
    }

    pub(super) fn add(&mut self, name: LayerName, cause: Cause, now: Instant) {
        self.layers.insert(name, Failure { cause, at: now, is_needed: true });
    }

    /// Notes a successful read. If that was a retry, the others' cause has probably been fixed too.
    pub(super) fn succeeded(&mut self, name: &LayerName) {
        if self.retried.remove(name) {
            self.layers.retain(|other, failure| failure.is_corrupt() || self.retried.contains(other));
        }
    }

    /// The failure to report. Corruption comes first, because it needs an operator even after an outage has ended.
    pub(super) fn first(&self) -> Option<(&LayerName, &Cause)> {
        let first = self.layers.iter().min_by_key(|(_, failure)| !failure.is_corrupt());
        first.map(|(name, failure)| (name, &failure.cause))
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn name(number: u64) -> LayerName {
        LayerName::new(Lsn::new(number)..Lsn::new(number + 1), Lsn::new(number + 1), 0)
    }

    /// Runs a pass that needs the layers in `left`, and removes those that it can read. Returns those that it tried.
    fn pass(failures: &mut Failures, now: Instant, left: &mut Vec<u64>, readable_from: u64) -> Vec<u64> {
        let mut tried = Vec::new();
        failures.begin_pass(now, |_| true);
        left.retain(|&number| {
            if failures.skips(&[name(number)]) {
                return true;
            }
            tried.push(number);
            if number < readable_from {
                failures.add(name(number), Cause::Unreadable("403".into()), now);
            } else {
                failures.succeeded(&name(number));
            }
            number < readable_from
        });
        failures.end_pass();
        tried
    }

    #[test]
    fn a9_unreadable_layers_are_retried_rarely_and_in_turn_until_one_succeeds() {
        let mut failures = Failures::new(MINUTE);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut left = Vec::from_iter(0..102);
        assert_eq!(pass(&mut failures, start, &mut left, 100).len(), 102);
        let mut retries = Vec::new();
        for second in 0..600 {
            retries.extend(pass(&mut failures, at(second), &mut left, 100));
            assert_eq!(failures.first().map(|(name, _)| *name), Some(name(0)));
        }
        assert_eq!(retries, Vec::from_iter(0..40));
        for _ in 0..2 {
            pass(&mut failures, at(720), &mut left, 0);
        }
        assert_eq!((left, failures.first()), (Vec::new(), None));
    }

    #[test]
    fn a9_a_failure_is_reported_only_while_it_matters() {
        let mut failures = Failures::new(MINUTE);
        let start = Instant::now();
        pass(&mut failures, start, &mut vec![0], 1);
        pass(&mut failures, start, &mut Vec::new(), 1);
        assert_eq!(failures.first(), None);

        failures.add(name(5), Cause::Corrupt, start);
        failures.add(name(6), Cause::Corrupt, start + MINUTE);
        assert_eq!(pass(&mut failures, start + 4 * MINUTE, &mut vec![0, 5], 1), [0]);
        assert_eq!(failures.first(), Some((&name(5), &Cause::Corrupt)));
        assert_eq!(pass(&mut failures, start + 5 * MINUTE, &mut vec![5, 6], 1), [5]);
        failures.begin_pass(start + 5 * MINUTE, |_| false);
        assert_eq!(failures.first(), None);
    }
}
