//! Exponential backoff.

use std::time::Duration;

/// A delay that doubles from `min` up to `max`.
pub struct Backoff {
    min: Duration,
    max: Duration,
    current: Duration,
}

impl Backoff {
    /// Starts at `min`.
    pub fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { min, max, current: min }
    }

    /// The next delay.
    pub fn current(&self) -> Duration {
        self.current
    }

    /// Returns the current delay, and doubles it.
    pub fn advance(&mut self) -> Duration {
        let doubled = (self.current * 2).min(self.max);
        std::mem::replace(&mut self.current, doubled)
    }

    /// Returns to `min`.
    pub fn reset(&mut self) {
        self.current = self.min;
    }
}
