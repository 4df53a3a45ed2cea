//! Measures the age of a `bounded` read across suspends, which the clock of arrivals and fetches does not count.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use headwater_timestamp::lease_clock_us;

/// If the clocks have diverged by more than this, a new period starts. Reading them in turn accounts for less.
const DIVERGENCE_MAX: Duration = Duration::from_millis(1);

/// One moment on both clocks.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    /// The lease clock, which counts suspends, just before `instant`.
    before_us: u64,
    instant: Instant,
    /// The same clock, just after it.
    after_us: u64,
}

impl Moment {
    pub(crate) fn now() -> Moment {
        Moment { before_us: lease_clock_us(), instant: Instant::now(), after_us: lease_clock_us() }
    }

    /// An upper bound on how long the host was suspended since `earlier`.
    fn suspended_since(self, earlier: Moment) -> Duration {
        let total = Duration::from_micros(self.after_us.saturating_sub(earlier.before_us));
        total.saturating_sub(self.instant.saturating_duration_since(earlier.instant))
    }
}

/// The period since the last suspend that was noticed.
pub(crate) struct Awake {
    /// Any past moment is safe here, so concurrent reads may store theirs in any order.
    since: ArcSwap<Moment>,
}

impl Awake {
    pub(crate) fn since(start: Moment) -> Awake {
        Awake { since: ArcSwap::from_pointee(start) }
    }

    /// An instant after which every fetch was sent at most `age` before `arrival`. It is not later than `arrival`.
    pub(crate) fn backdate(
        &self,
        arrival: Instant,
        age: Duration,
        clocks: impl FnOnce() -> Moment,
    ) -> Instant {
        // Loaded first, so that it precedes `now`.
        let mut since = **self.since.load();
        let now = clocks();
        if now.suspended_since(since) > DIVERGENCE_MAX {
            since = now;
            self.since.store(Arc::new(now));
        }
        let age = age.saturating_sub(now.suspended_since(since));
        // The age of a fetch from before this period is unknown.
        let start = since.instant.min(arrival);
        arrival.checked_sub(age).map_or(start, |backdated| backdated.max(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn after(earlier: Moment, awake: Duration, suspended: Duration) -> Moment {
        let clock_us = earlier.after_us + u64::try_from((awake + suspended).as_micros()).unwrap();
        Moment { before_us: clock_us, instant: earlier.instant + awake, after_us: clock_us }
    }

    fn start() -> Moment {
        after(Moment::now(), Duration::ZERO, Duration::ZERO)
    }

    #[test]
    fn a_bounded_read_reuses_no_fetch_from_before_a_suspend() {
        let start = start();
        let awake = Awake::since(start);
        let resumed = after(start, 10 * SECOND, 2 * SECOND);
        assert_eq!(awake.backdate(resumed.instant, 3 * SECOND, || resumed), resumed.instant);
        // This read was waiting during the suspend.
        let early = resumed.instant - SECOND;
        assert_eq!(awake.backdate(early, 3 * SECOND, || resumed), early);

        let soon = after(resumed, SECOND, Duration::ZERO);
        assert_eq!(awake.backdate(soon.instant, 3 * SECOND, || soon), resumed.instant);
        assert_eq!(awake.backdate(soon.instant, Duration::MAX, || soon), resumed.instant);
    }

    #[test]
    fn a_bounded_read_has_its_whole_age_again_after_a_suspend() {
        let start = start();
        let awake = Awake::since(start);
        let resumed = after(start, SECOND, 3600 * SECOND);
        awake.backdate(resumed.instant, SECOND, || resumed);
        let later = after(resumed, 10 * SECOND, Duration::ZERO);
        assert_eq!(awake.backdate(later.instant, 3 * SECOND, || later), later.instant - 3 * SECOND);
    }

    #[test]
    fn a_brief_divergence_counts_toward_the_age_of_a_bounded_read() {
        let start = start();
        let awake = Awake::since(start);
        let now = after(start, 10 * SECOND, DIVERGENCE_MAX);
        assert_eq!(awake.backdate(now.instant, SECOND, || now), now.instant - SECOND + DIVERGENCE_MAX);
    }
}
