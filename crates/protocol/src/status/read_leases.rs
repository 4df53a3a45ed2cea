//! The status of read leases.

use serde::{Deserialize, Serialize};

/// The key in [`NodeStatus::served`](super::NodeStatus::served) that counts strong reads served under a read lease, without a fetch or a wait.
pub const SERVED_BY_LEASE: &str = "lease";

/// An RO's read lease.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReadLeaseStatus {
    /// Whether the RO holds a lease, or why not.
    pub state: ReadLeaseState,
    /// Time until the lease expires unless it is renewed; 0 if none is held.
    pub remaining_ms: u64,
}

/// Whether an RO holds a read lease. In every state but `Held`, strong reads fetch timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ReadLeaseState {
    /// The setting `read_lease` is off.
    #[default]
    Off,
    /// The RO serves strong reads locally.
    Held,
    /// The RO is detached, catching up, too far away, or waiting for a grant.
    Waiting,
    /// The RO delayed commits, and must wait before it requests a lease again.
    Suspended,
    /// The link uses shared memory, where a fetch is already a local load.
    Unneeded,
    /// The RW grants no read leases on this link.
    Unsupported,
    /// A state from a later version.
    #[serde(other)]
    Unknown,
}

impl ReadLeaseState {
    /// The state's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            ReadLeaseState::Off => "off",
            ReadLeaseState::Held => "held",
            ReadLeaseState::Waiting => "waiting",
            ReadLeaseState::Suspended => "suspended",
            ReadLeaseState::Unneeded => "unneeded",
            ReadLeaseState::Unsupported => "unsupported",
            ReadLeaseState::Unknown => "unknown",
        }
    }
}

/// The read leases that an RW grants.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReadLeaseGrants {
    /// The setting `read_lease_duration`.
    pub duration_ms: u64,
    /// The ROs whose leases have not ended. Commits wait for them, even if their links are closed.
    pub holders: Vec<LeaseHolder>,
    /// How often an RO was suspended in this epoch because it delayed commits.
    pub suspensions: u64,
    /// How many leases expired in this epoch without a release.
    pub expirations: u64,
}

/// An RO that commits wait for. An RO that has just reconnected can appear once per link.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LeaseHolder {
    /// The RO's name.
    pub name: String,
    /// Where its clients reach it.
    pub address: String,
    /// Time until commits stop waiting for it, unless it renews.
    pub remaining_ms: u64,
}
