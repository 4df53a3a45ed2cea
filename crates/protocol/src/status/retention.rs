//! The RW's enforcement of retention policies.

use serde::{Deserialize, Serialize};

/// The state of retention on the RW. The counts start at 0 in each epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RetentionStatus {
    /// The number of policies that it has loaded.
    pub policies: u64,
    /// The setting `retention_every` is off, so no policy is enforced.
    pub paused: bool,
    /// The completed passes, including those that found the log unchanged and nothing due.
    pub passes: u64,
    /// How long the current pass has been running; 0 between passes.
    pub running_ms: u64,
    /// The number of entries that it has removed.
    pub removed_entries: u64,
    /// How far its clock is behind the wall clock, while it distrusts a jump. Entries expire this much later.
    pub clock_lag_ms: u64,
    /// Why it cannot enforce some policy.
    pub error: Option<String>,
}
