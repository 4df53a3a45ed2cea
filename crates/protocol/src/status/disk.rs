//! A node's disk budget.

use serde::{Deserialize, Serialize};

/// How much of the disk is left for appends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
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
