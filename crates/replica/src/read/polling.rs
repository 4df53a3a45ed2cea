//! Decides whether to poll for the response to a tcp fetch or a direct read, instead of sleeping.
//!
//! On a fast link, waking the thread is a large part of a fetch. On a slow link, or if the RW needs this CPU to
//! respond, polling only wastes CPU time. So each poll that times out doubles the distance to the next.

use std::time::Duration;

/// How long after sending a tcp fetch the thread polls. It serves its other tasks meanwhile.
pub(super) const POLL_MAX: Duration = Duration::from_micros(100);
const SKIPS_MAX: u32 = 1024;

#[derive(Default)]
pub(crate) struct Polling {
    /// The fetches that are left until the next poll.
    skips: u32,
    backoff: u32,
}

impl Polling {
    /// Returns whether to poll for the fetch that was just sent.
    pub(crate) fn sent(&mut self) -> bool {
        let polls = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        polls
    }

    /// Whether the link has been too slow for so long that it is hardly polled.
    pub(crate) fn has_given_up(&self) -> bool {
        self.backoff == SKIPS_MAX
    }

    pub(crate) fn succeeded(&mut self) {
        self.backoff /= 2;
    }

    pub(crate) fn timed_out(&mut self) {
        self.backoff = (2 * self.backoff).clamp(1, SKIPS_MAX);
        self.skips = self.backoff;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of polls among `fetches`.
    fn polls(polling: &mut Polling, fetches: u32, is_fast: impl Fn(u32) -> bool) -> u32 {
        let mut polls = 0;
        for fetch in 0..fetches {
            if polling.sent() {
                polls += 1;
                if is_fast(fetch) { polling.succeeded() } else { polling.timed_out() }
            }
        }
        polls
    }

    #[test]
    fn a_slow_link_is_rarely_polled_until_it_is_fast_again() {
        let mut polling = Polling::default();
        assert!(polls(&mut polling, 100_000, |_| false) < 110);
        assert!(polling.has_given_up());
        polls(&mut polling, SKIPS_MAX, |_| true);
        assert_eq!(polls(&mut polling, 100, |_| true), 100);
        assert!(!polling.has_given_up());
    }

    #[test]
    fn an_occasional_slow_fetch_costs_one_poll() {
        assert_eq!(polls(&mut Polling::default(), 1000, |fetch| fetch % 10 != 0), 900);
    }
}
