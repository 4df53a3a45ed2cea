//! A node's disk budget.

use serde::{Deserialize, Serialize};

use super::HealthStatus;

/// How much of the disk is left for appends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskStatus {
    /// The free space beyond the headroom.
    pub available_bytes: u64,
    /// The space that is kept free for removals, checkpoints and compaction: the setting `disk_headroom`, or its default.
    pub headroom_bytes: u64,
    /// Little is available, so the node frees the space of removed entries sooner.
    pub low: bool,
    /// No further segment is available.
    pub exhausted: bool,
}

impl HealthStatus {
    /// Whether only the headroom is left, and that still has room for a segment.
    pub fn is_at_headroom(&self) -> bool {
        self.disk.is_some_and(|disk| disk.exhausted) && self.disk_low_bytes.is_none()
    }
}
