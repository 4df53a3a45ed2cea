//! Latency histograms for the write path.

use std::collections::BTreeMap;

use headwater_node::Histogram;
use headwater_protocol::status::Timing;

/// How long the stages of commits take. All but the first go by batches.
#[derive(Debug, Default)]
pub(crate) struct Stages {
    /// Deciding a write, and its copy into the ring.
    pub(crate) append: Histogram,
    /// Writing a batch to the disk, until it is durable.
    pub(crate) flush: Histogram,
    /// Writing a piece of the log into the ring of one RO.
    pub(crate) ship: Histogram,
    /// Stamping a batch, making it visible, and telling the ROs.
    pub(crate) stamp: Histogram,
    /// Waking those who wait for it.
    pub(crate) answer: Histogram,
}

impl Stages {
    /// Each by its name.
    pub(crate) fn timings(&self) -> BTreeMap<String, Timing> {
        let Stages { append, flush, ship, stamp, answer } = self;
        let stages =
            [("append", append), ("flush", flush), ("ship", ship), ("stamp", stamp), ("answer", answer)];
        stages.into_iter().map(|(name, histogram)| (name.into(), histogram.timing())).collect()
    }
}
