//! Counters and latency histograms for hot paths.
//!
//! Each thread counts on its own cache lines, and a report adds them up. A new thread continues the counts of one that
//! has ended, so memory follows the peak number of threads.

mod counts;
mod histogram;

pub use counts::Counts;
pub use histogram::Histogram;
