//! The result of one seed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Default, Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    pub(crate) commit: String,
    pub(crate) features: Vec<String>,
    pub(crate) faults: BTreeMap<String, u32>,
    pub(crate) committed: usize,
    pub(crate) strong_reads: usize,
    /// The counts of the atomic workload, by name.
    pub(crate) atomic: BTreeMap<String, u64>,
    /// A lower bound on the strong reads served under a read lease.
    pub(crate) lease_reads: u64,
    /// A lower bound on the reads that the embedded replica served itself, by its link when they were counted.
    pub(crate) embedded_reads: BTreeMap<String, u64>,
    /// How long a failed lease holder paused writes, by fault. Empty unless the seed measures it.
    pub(crate) write_pause_ms: BTreeMap<String, u64>,
    /// A lower bound on the bytes that nodes read from history files.
    pub(crate) cold_bytes: u64,
    /// The idle shards of all nodes at the end.
    pub(crate) idle_shards: u64,
    /// How often a name was reused after its tombstone had expired.
    pub(crate) reused_names: u64,
    /// The bytes of offloaded history files that the nodes read for one final scan each.
    pub(crate) archive_read_bytes: u64,
    /// The entries that retention removed while faults were being injected.
    pub(crate) retention_removed: u64,
    pub(crate) promotions: u32,
    /// The turns after which another node was the RW, without an operator's command.
    pub(crate) failovers: u32,
    /// The turns in which writes had to resume while the faults lasted.
    pub(crate) liveness_checks: u32,
    /// The turns in which the cluster waited for an absent member instead, because a write could have been lost.
    pub(crate) justified_waits: u32,
    /// The turns without elections in which the role moved to a node that a fault then kept from serving.
    pub(crate) waits_for_operator: u32,
    /// With elections: the longest time without an acknowledged write after a single fault of the RW, by fault.
    pub(crate) outage_ms: BTreeMap<String, u64>,
    /// The violations that were found. Empty if the seed passed.
    pub(crate) wrong: Vec<String>,
    /// The simulated duration.
    pub(crate) seconds: f64,
    pub(crate) calls: u64,
    /// The same for every run of the seed.
    pub(crate) digest: String,
}
