//! A node's history files.

use serde::{Deserialize, Serialize};

use crate::Lsn;

/// The entries that a node has moved from memory to its disk.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryStatus {
    /// The number of history files on the disk.
    pub files: u64,
    /// Their total size, with the stubs of offloaded files.
    pub disk_bytes: u64,
    /// The LSN up to which they have all entries.
    pub end: Lsn,
    /// The number of entries that are only in these files.
    pub entries: u64,
    /// The size of their data.
    pub data_bytes: u64,
    /// The bytes of entries that were read from the files, since the state was loaded.
    pub read_bytes: u64,
    /// The bytes that were written to the files in that time.
    pub written_bytes: u64,
    /// The files that are corrupt or missing, and not yet repaired.
    pub corrupt_files: u64,
    /// Why the node cannot write or compact history files.
    pub error: Option<String>,
    /// The history files that the node reads from the archive.
    pub offloaded_files: u64,
    /// Their total size, as of the last listing of the archive.
    pub offloaded_bytes: u64,
    /// The bytes that were downloaded to read or verify them, since the state was loaded.
    pub fetched_bytes: u64,
    /// Why the node cannot offload files, read offloaded ones, or bring them back.
    pub offload_error: Option<String>,
    /// The shards whose heads are only in these files.
    pub idle_shards: u64,
    /// The memory that the node would free by evicting heads, before it rejected a write.
    pub evictable_head_bytes: u64,
}
