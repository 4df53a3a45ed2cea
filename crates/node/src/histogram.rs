use std::time::{Duration, Instant};

use headwater_protocol::status::Timing;

/// A latency histogram. Recording writes no memory that another thread writes.
#[derive(Debug, Default)]
pub struct Histogram(pub(crate) headwater_stats::Histogram);

impl Histogram {
    /// Records one duration.
    #[inline]
    pub fn record(&self, took: Duration) {
        self.0.record(took);
    }

    /// Records the time since `began`.
    pub fn record_since(&self, began: Instant) {
        self.0.record_since(began);
    }

    /// A snapshot of the bucket counts and the sum.
    pub fn timing(&self) -> Timing {
        self.0.timing()
    }
}
