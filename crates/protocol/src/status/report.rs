//! The complete status response. [`NodeStatus`] is exhaustive, so further fields belong here.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::{
    ArchiveStatus, EmbeddedStatus, ErasureStatus, FailoverStatus, HealthStatus, HistoryStatus, MemoryStatus,
    NodeStatus, Positions, RetentionStatus, Tolerance,
};
use crate::annotations::WriteLoss;
use crate::{History, Lsn};

/// The key in [`NodeStatus::served`] that counts strong reads served under a read lease, without a fetch or a wait.
pub const SERVED_BY_LEASE: &str = "lease";

/// A node's status. In JSON, the fields of [`NodeStatus`] are at the top level.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    /// The fields that every version reports.
    #[serde(flatten)]
    pub status: NodeStatus,
    /// On an RO: its read lease.
    #[serde(default)]
    pub read_lease: Option<ReadLeaseStatus>,
    /// On the RW: the read leases that it grants.
    #[serde(default)]
    pub read_lease_grants: Option<ReadLeaseGrants>,
    /// Its log and its part in a failover.
    #[serde(default)]
    pub failover: Option<FailoverStatus>,
    /// On an RW with an archive: the archiver's state.
    #[serde(default)]
    pub archive: Option<ArchiveStatus>,
    /// The state of its process, disk and dependencies.
    #[serde(default)]
    pub health: Option<HealthStatus>,
    /// Its memory quota and usage.
    #[serde(default)]
    pub memory: Option<MemoryStatus>,
    /// Its history files; `None` without a data directory.
    #[serde(default)]
    pub history: Option<HistoryStatus>,
    /// On the RW: its embedded replicas.
    #[serde(default)]
    pub embedded: Option<EmbeddedStatus>,
    /// On the RW: its enforcement of retention policies.
    #[serde(default)]
    pub retention: Option<RetentionStatus>,
    /// The format of the log that it has applied.
    #[serde(default)]
    pub log_format: Option<u32>,
    /// For each of its positions, the bytes of log before it. LSNs jump between epochs (E2), so only the difference of two
    /// offsets is an amount of log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets: Option<Positions>,
    /// The LSN of the latest deletion whose tombstone has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_deletion: Option<Lsn>,
    /// Its progress, once it has applied an erasure record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureStatus>,
    /// On the RW: how many more members can fail.
    #[serde(default)]
    pub tolerance: Option<Tolerance>,
    /// On the RW: the promotions that lost writes or may have, until an operator acknowledges them.
    #[serde(default)]
    pub write_losses: Vec<WriteLoss>,
}

// These are not generic, so the large derived code is compiled once, and not again in each crate that calls them.
impl NodeReport {
    /// Decodes a status response.
    #[inline(never)]
    pub fn from_json(json: &[u8]) -> serde_json::Result<NodeReport> {
        serde_json::from_slice(json)
    }

    /// Encodes a status response.
    #[inline(never)]
    pub fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(self)
    }
}

impl NodeReport {
    /// Derives [`NodeReport::offsets`] from the positions, which are in the log with this `history`.
    #[doc(hidden)]
    pub fn set_offsets(&mut self, history: &History) {
        let offset = |lsn: Option<Lsn>| lsn.map(|lsn| Lsn::new(history.bytes_between(Lsn::ZERO, lsn)));
        let at = &self.status.positions;
        self.offsets = Some(Positions {
            appended: offset(at.appended),
            flushed: offset(at.flushed),
            visible: offset(at.visible),
            archived: offset(at.archived),
            received: offset(at.received),
            applied: offset(at.applied),
        });
    }
}

impl From<NodeStatus> for NodeReport {
    fn from(status: NodeStatus) -> NodeReport {
        NodeReport {
            status,
            read_lease: None,
            read_lease_grants: None,
            failover: None,
            archive: None,
            health: None,
            memory: None,
            history: None,
            embedded: None,
            retention: None,
            log_format: None,
            offsets: None,
            erasure: None,
            expired_deletion: None,
            tolerance: None,
            write_losses: Vec::new(),
        }
    }
}

impl Deref for NodeReport {
    type Target = NodeStatus;

    fn deref(&self) -> &NodeStatus {
        &self.status
    }
}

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
    /// The RW's version has no read leases.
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
