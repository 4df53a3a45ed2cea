//! Latency histograms for the read path.

use std::collections::BTreeMap;

use headwater_node::Histogram;
use headwater_protocol::status::Timing;

/// How long the stages of reads take.
#[derive(Debug, Default)]
pub(crate) struct Stages {
    /// Fetching a timestamp from the RW, for all reads that share it.
    pub(crate) fetch: Histogram,
    /// Waiting for the log to be applied up to there, where it was not.
    pub(crate) wait: Histogram,
    /// Looking at the state.
    pub(crate) serve: Histogram,
}

impl Stages {
    /// Each by its name.
    pub(crate) fn timings(&self) -> BTreeMap<String, Timing> {
        let stages = [("fetch", &self.fetch), ("wait", &self.wait), ("serve", &self.serve)];
        stages.into_iter().map(|(name, histogram)| (name.into(), histogram.timing())).collect()
    }
}
