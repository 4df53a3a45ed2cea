//! Counts and latencies of the read path.

use std::sync::atomic::Ordering;

use headwater_protocol::Served;
use headwater_protocol::status::{NodeStatus, SERVED_BY_LEASE};
use headwater_stats::{Counts, Histogram};

use crate::ablations;

/// Indexes into `ReadStats::counts`. The lower indexes belong to the variants of [`Served`].
pub(crate) const BY_LEASE: usize = Served::ALL.len();
pub(crate) const STRONG: usize = BY_LEASE + 1;
/// Counts executed queries, so that every n-th can be timed.
pub(crate) const EXECUTED: usize = STRONG + 1;
pub(crate) const FETCHES: usize = EXECUTED + 1;

/// How a replica's reads were served, and how long their stages took.
#[derive(Debug, Default)]
pub struct ReadStats {
    pub(crate) counts: Counts<{ FETCHES + 1 }>,
    /// Fetching a timestamp from the RW, for all reads that share it.
    pub(crate) fetch: Histogram,
    /// Waiting for the log to be applied up to a timestamp.
    pub(crate) wait: Histogram,
    /// Reading the state.
    pub(crate) serve: Histogram,
}

impl ReadStats {
    /// The number of timestamp fetches.
    pub fn fetches(&self) -> u64 {
        self.counts.get(FETCHES)
    }

    /// Copies the figures into `status`.
    pub fn report(&self, status: &mut NodeStatus) {
        let ways = Served::ALL.map(|way| (way.name(), way as usize));
        for (name, index) in ways.into_iter().chain([(SERVED_BY_LEASE, BY_LEASE)]) {
            status.served.insert(name.into(), self.counts.get(index));
        }
        if ablations::BUILT {
            status.served.insert("waited-falsely".into(), ablations::FALSE_WAITS.load(Ordering::Relaxed));
        }
        (status.strong_reads, status.fetches) = (self.counts.get(STRONG), self.fetches());
        for (name, histogram) in [("fetch", &self.fetch), ("wait", &self.wait), ("serve", &self.serve)] {
            status.timings.insert(name.into(), histogram.timing());
        }
    }
}
