//! The RW's enforcement of retention policies.

use serde::{Deserialize, Serialize};

/// A pass that runs for longer counts as stalled.
const PASS_MAX_MS: u64 = 30 * 60_000;

/// The state of retention on the RW. The counts start at 0 in each epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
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
    /// How far the trusted time is behind the wall clock. It is 0 without an age limit.
    pub clock_lag_ms: u64,
    /// Why the RW does not trust its clock, so that age limits count only running time (T5). It is `None` without an
    /// age limit.
    pub clock_doubt: Option<String>,
    /// Why it cannot enforce some policy.
    pub error: Option<String>,
}

impl RetentionStatus {
    /// Why the RW does not enforce its policies, or would not if it had any.
    pub fn why_unenforced(&self) -> Option<String> {
        if self.paused {
            return Some("`retention_every` is off on the RW".into());
        }
        let stalled = || format!("a pass has been running for {} minutes", self.running_ms / 60_000);
        self.error.clone().or_else(|| (self.running_ms > PASS_MAX_MS).then(stalled))
    }
}
