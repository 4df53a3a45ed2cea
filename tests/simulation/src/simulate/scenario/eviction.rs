//! Seeds whose nodes keep so little in memory that most scans read history files.

use super::{Cluster, NODES};
use crate::simulate::features::Feature;

/// The nodes differ, and so do the ranges of their files.
const EVICT_ABOVE: [&str; NODES] = ["64KiB", "72KiB", "80KiB"];

impl Cluster {
    pub(super) fn evict_above(&self, node: usize) -> &'static str {
        if self.has(Feature::Eviction) { EVICT_ABOVE[node] } else { "off" }
    }

    /// No fault here corrupts a file, so no crash may look like that (H5).
    pub(super) async fn check_history_files(&mut self) -> Result<(), String> {
        for node in &self.nodes {
            let history = node.report().await.history.unwrap_or_default();
            if history.corrupt_files > 0 {
                return Err(format!("{} has corrupt history files: {history:?}", node.address()));
            }
            self.outcome.cold_bytes += history.read_bytes;
            self.outcome.idle_shards += history.idle_shards;
        }
        Ok(())
    }
}
