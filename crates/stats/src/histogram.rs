use std::time::{Duration, Instant};

use headwater_protocol::status::Timing;

use crate::Counts;

/// Up to 2^0, 2^1, ... 2^23 µs, which is 8 s; and longer.
const BUCKETS: usize = 25;

/// A latency histogram: the buckets, and then the sum in nanoseconds.
#[derive(Debug, Default)]
pub struct Histogram(Counts<{ BUCKETS + 1 }>);

impl Histogram {
    /// Records one duration.
    #[inline]
    pub fn record(&self, took: Duration) {
        self.record_many(took, 1);
    }

    /// Records one duration `count` times.
    #[inline]
    pub fn record_many(&self, took: Duration, count: u64) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = ns.div_ceil(1000).max(1).next_power_of_two().trailing_zeros() as usize;
        self.0.add(bucket.min(BUCKETS - 1), count);
        self.0.add(BUCKETS, ns.wrapping_mul(count));
    }

    /// Records the time since `began`.
    pub fn record_since(&self, began: Instant) {
        self.record(began.elapsed());
    }

    /// A snapshot of the bucket counts and the sum.
    pub fn timing(&self) -> Timing {
        Timing {
            counts: (0..BUCKETS).map(|bucket| self.0.get(bucket)).collect(),
            sum_s: self.0.get(BUCKETS) as f64 / 1e9,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_counted_below_the_next_power_of_two() {
        let histogram = Histogram::default();
        for (ns, bucket) in [
            (0, 0),
            (1000, 0),
            (1001, 1),
            (2000, 1),
            (2001, 2),
            (1_000_000, 10),
            (8_388_608_000, 23),
            (8_388_608_001, 24),
            (u64::MAX >> 1, 24),
        ] {
            let before = histogram.timing().counts;
            histogram.record(Duration::from_nanos(ns));
            let mut expected = before;
            expected[bucket] += 1;
            assert_eq!(histogram.timing().counts, expected, "{ns} ns");
        }
    }
}
