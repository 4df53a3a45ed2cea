//! How far a node has erased removed entries.

use serde::{Deserialize, Serialize};

use crate::Lsn;

/// What is left of the entries that were removed before the last erasure record.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ErasureStatus {
    /// The LSN of that record.
    pub lsn: Lsn,
    /// The history files that the node has yet to replace.
    pub history_files: u64,
    /// Whether it has yet to delete earlier log or checkpoints.
    pub log_pending: bool,
    /// On the RW: whether the archive lacks something without which a prune keeps such entries.
    pub archive_pending: bool,
    /// On the RW: whether it is still searching the producers' receipts.
    pub producers_pending: bool,
    /// On the RW: the producers whose receipts may name a shard that is gone. Its log lists them.
    pub producers: u64,
    /// On the RW: why it cannot commit the records that let the nodes delete their log.
    pub error: Option<String>,
    /// Some of the quarantined and corrupt files that may have such entries. The node does not erase them.
    pub copies: Vec<String>,
}
