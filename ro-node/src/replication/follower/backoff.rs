//! Exponential backoff.

use std::time::Duration;

/// A delay that doubles from `min` up to `max`.
pub(super) struct Backoff {
    min: Duration,
    max: Duration,
    current: Duration,
}

impl Backoff {
    pub(super) fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { min, max, current: min }
    }

    pub(super) fn current(&self) -> Duration {
        self.current
    }

    /// Returns the current delay, and doubles it.
    pub(super) fn advance(&mut self) -> Duration {
        let doubled = (self.current * 2).min(self.max);
        std::mem::replace(&mut self.current, doubled)
    }

    pub(super) fn reset(&mut self) {
        self.current = self.min;
    }
}
