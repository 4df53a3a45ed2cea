//! Decides whether to poll for the response to a read over tcp or a direct read, instead of sleeping.
//!
//! On a fast link, waking the thread is a large part of a read. On a slow link, or if the peer needs this CPU to
//! respond, polling only wastes CPU time. So each poll that times out doubles the distance to the next.

use std::time::Duration;

/// How long after sending a read over tcp the thread polls. It serves its other tasks meanwhile.
pub const READ_POLL_MAX: Duration = Duration::from_micros(100);
const SKIPS_MAX: u32 = 1024;

/// One reader's record of its polls.
#[derive(Default)]
pub struct ReadPolling {
    /// The reads that are left until the next poll.
    skips: u32,
    backoff: u32,
}

impl ReadPolling {
    /// Returns whether to poll for the read that was just sent.
    pub fn sent(&mut self) -> bool {
        let polls = self.skips == 0;
        self.skips = self.skips.saturating_sub(1);
        polls
    }

    /// Whether the link has been too slow for so long that it is hardly polled.
    pub fn has_given_up(&self) -> bool {
        self.backoff == SKIPS_MAX
    }

    /// Records that a response has come during its poll.
    pub fn succeeded(&mut self) {
        self.backoff /= 2;
    }

    /// Records that a poll has ended without the response.
    pub fn timed_out(&mut self) {
        self.backoff = (2 * self.backoff).clamp(1, SKIPS_MAX);
        self.skips = self.backoff;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of polls among `fetches`.
    fn polls(polling: &mut ReadPolling, fetches: u32, is_fast: impl Fn(u32) -> bool) -> u32 {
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
        let mut polling = ReadPolling::default();
        assert!(polls(&mut polling, 100_000, |_| false) < 110);
        assert!(polling.has_given_up());
        polls(&mut polling, SKIPS_MAX, |_| true);
        assert_eq!(polls(&mut polling, 100, |_| true), 100);
        assert!(!polling.has_given_up());
    }

    #[test]
    fn an_occasional_slow_fetch_costs_one_poll() {
        assert_eq!(polls(&mut ReadPolling::default(), 1000, |fetch| fetch % 10 != 0), 900);
    }
}
