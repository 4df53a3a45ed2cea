//! Seeds whose nodes keep so little in memory that most scans read history files.

use std::path::Path;

use headwater_harness::cluster::eventually;
use headwater_wal::layers::LayerName;

use super::{Cluster, NODES};
use crate::simulate::features::Feature;

/// The nodes differ, and so do the ranges of their files.
const EVICT_ABOVE: [&str; NODES] = ["64KiB", "72KiB", "80KiB"];

impl Cluster {
    pub(super) fn evict_above(&self, node: usize) -> &'static str {
        if self.has(Feature::Eviction) { EVICT_ABOVE[node] } else { "off" }
    }

    /// If `file` is a history file or its stub, waits until the clients' writes have made every node evict its range. Only
    /// then can they repair it (H7).
    pub(super) async fn until_all_have_evicted(&self, file: &Path) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let Some(layer) = LayerName::parse(name.trim_end_matches(".offloaded")) else { return };
        for node in &self.nodes {
            let has_evicted = async || (node.status().await.history?.end >= layer.to).then_some(());
            eventually("every node has evicted the damaged file's entries", has_evicted).await;
        }
    }

    /// No fault here corrupts a file, so no crash may look like that (H5).
    pub(super) async fn check_history_files(&mut self) -> Result<(), String> {
        for node in &self.nodes {
            let history = node.status().await.history.unwrap_or_default();
            if history.corrupt_files > 0 {
                return Err(format!("{} has corrupt history files: {history:?}", node.address()));
            }
            self.outcome.cold_bytes += history.read_bytes;
            self.outcome.idle_shards += history.idle_shards;
        }
        Ok(())
    }
}
