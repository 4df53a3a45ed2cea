//! Limits the log bytes that wait for one tcp link, according to the link's recent throughput (S8).
//!
//! Heartbeats share a connection with the log. Behind megabytes on a slow link, they would arrive after the leases
//! that they renew have expired. A fixed small limit would cost a fast link system calls and copies.

use std::time::{Duration, Instant};

/// The limit is this fraction of what the link takes in one period.
const PERIOD_PARTS: u64 = 8;
/// A link of 10 Mbit/s sends this in 52 ms.
const BYTES_MIN: u64 = 64 << 10;
const BYTES_MAX: u64 = 16 << 20;

/// Counts the bytes that were posted in the current period and in the previous one.
pub(super) struct QueueLimit {
    period: Duration,
    began: Instant,
    current: u64,
    previous: u64,
}

impl QueueLimit {
    pub(super) fn new(period: Duration, now: Instant) -> QueueLimit {
        QueueLimit { period, began: now, current: 0, previous: 0 }
    }

    /// The largest shipment, and the most unsent bytes in the socket. It is a power of two, so it rarely changes.
    ///
    /// Filling a larger queue counts as throughput. That adds less than the fraction takes away, so the limit settles.
    pub(super) fn bytes(&mut self, now: Instant) -> u64 {
        let elapsed = now.saturating_duration_since(self.began);
        if elapsed >= self.period {
            self.previous = if elapsed < 2 * self.period { self.current } else { 0 };
            self.current = 0;
            self.began = now;
        }
        1 << (self.current.max(self.previous) / PERIOD_PARTS).clamp(BYTES_MIN, BYTES_MAX).ilog2()
    }

    pub(super) fn posted(&mut self, bytes: u64) {
        self.current += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(125);

    /// Ships for two seconds to a socket that drains at this rate. Returns the last limit, and the longest queue.
    fn saturate(limit: &mut QueueLimit, now: &mut Instant, bytes_per_ms: u64) -> (u64, u64) {
        let mut queued = 0;
        let mut longest = 0;
        for _ in 0..2000 {
            while queued < limit.bytes(*now) {
                let shipment = limit.bytes(*now).min(1 << 20);
                limit.posted(shipment);
                queued += shipment;
            }
            longest = longest.max(queued);
            queued = queued.saturating_sub(bytes_per_ms);
            *now += Duration::from_millis(1);
        }
        (limit.bytes(*now), longest)
    }

    #[test]
    fn s8_a_heartbeat_waits_for_less_than_its_interval_at_any_rate() {
        for bytes_per_ms in [1250, 12_500, 125_000, 1_250_000] {
            let mut now = Instant::now();
            let (_, longest) = saturate(&mut QueueLimit::new(PERIOD, now), &mut now, bytes_per_ms);
            assert!(u128::from(longest / bytes_per_ms) < PERIOD.as_millis(), "{longest} at {bytes_per_ms}");
        }
    }

    #[test]
    fn s8_a_fast_link_gets_large_shipments_until_it_slows_down_or_is_idle() {
        let mut now = Instant::now();
        let mut limit = QueueLimit::new(PERIOD, now);
        assert!(saturate(&mut limit, &mut now, 125_000).0 >= 1 << 20);
        assert_eq!(saturate(&mut limit, &mut now, 1250).0, BYTES_MIN);
        assert!(saturate(&mut limit, &mut now, 125_000).0 >= 1 << 20);
        assert_eq!(limit.bytes(now + 2 * PERIOD), BYTES_MIN);
    }
}
