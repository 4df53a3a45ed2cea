use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use headwater_protocol::status::Timing;

/// Up to 2^0, 2^1, ... 2^23 µs, which is 8 s; and longer.
const BUCKETS: usize = 25;

/// A latency histogram. Recording costs two atomic additions and never allocates.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BUCKETS],
    sum_ns: AtomicU64,
}

impl Histogram {
    /// Records one duration.
    pub fn record(&self, took: Duration) {
        let ns = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bucket = ns.div_ceil(1000).max(1).next_power_of_two().trailing_zeros() as usize;
        self.counts[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
        self.sum_ns.fetch_add(ns, Relaxed);
    }

    /// Records the time since `began`.
    pub fn record_since(&self, began: Instant) {
        self.record(began.elapsed());
    }

    /// A snapshot of the bucket counts and the sum.
    pub fn timing(&self) -> Timing {
        Timing {
            counts: self.counts.iter().map(|count| count.load(Relaxed)).collect(),
            sum_s: self.sum_ns.load(Relaxed) as f64 / 1e9,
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
