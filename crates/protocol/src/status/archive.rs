//! The state of the RW's archiver.

use serde::{Deserialize, Serialize};

/// How well the archive keeps up with the log.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ArchiveStatus {
    /// The setting `archive_every`.
    pub interval_ms: u64,
    /// How long the oldest committed change that is not archived has waited; 0 if there is none.
    pub lag_ms: u64,
    /// Why the log, a checkpoint or a history file cannot be archived now.
    pub error: Option<String>,
    /// Log is missing from the archive, and no later checkpoint is archived with its history files: recent changes
    /// cannot be restored.
    pub has_gap: bool,
    /// The number of history files in the archive. A prune shows only after the RW's next listing.
    #[serde(default)]
    pub history_files: u64,
    /// Their total size.
    #[serde(default)]
    pub history_bytes: u64,
}
