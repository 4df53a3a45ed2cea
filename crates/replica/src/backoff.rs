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

    /// Half to all of `pause`, so that replicas that lose their RW together do not return together.
    pub fn jittered(pause: Duration) -> Duration {
        pause - pause / 510 * u32::from(uuid::Uuid::new_v4().as_bytes()[0])
    }

    /// Returns to `min`.
    pub fn reset(&mut self) {
        self.current = self.min;
    }
}
