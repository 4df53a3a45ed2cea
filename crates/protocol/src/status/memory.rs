//! A node's memory quota and its use of it.

use serde::{Deserialize, Serialize};

/// The memory that a node's shards and clients take, and may take.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryStatus {
    /// The data and the overhead of all resident entries and shards. On the RW, it includes uncommitted writes.
    pub used_bytes: u64,
    /// The setting `memory_quota`, or its default.
    pub quota_bytes: u64,
    /// Where the quota comes from: the setting, or the limit that determined the default.
    pub quota_source: String,
    /// The RW rejects appends for lack of memory, or the RO has stopped replicating for that reason.
    pub exhausted: bool,
    /// The memory that is charged to clients: their connections, requests, responses, watches and transactions.
    pub client_bytes: u64,
    /// The budget for `client_bytes`. It shrinks as the data grows. 0 from a node that has no such budget.
    pub client_budget_bytes: u64,
}
