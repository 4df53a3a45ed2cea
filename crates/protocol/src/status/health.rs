//! A node's observations about its process, disk and dependencies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::DiskStatus;
use crate::election::{ElectionMethod, EtcdMembers};

/// The facts that [`NodeStatus::problems`](super::NodeStatus::problems) needs beyond the rest of the report.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthStatus {
    /// The process's resident memory; `None` if `/proc` is unavailable.
    pub memory_bytes: Option<u64>,
    /// On an RO: the upper bound on staleness. Even without lag, it grows between two heartbeats.
    pub staleness_ms: Option<u64>,
    /// How long the WAL write or flush in progress has taken; 0 if there is none.
    pub disk_wait_ms: u64,
    /// How long the latest WAL write and flush took, if several in a row were slow recently.
    pub disk_slow_ms: Option<u64>,
    /// The free disk space, if it is less than one segment.
    pub disk_low_bytes: Option<u64>,
    /// The disk budget; `None` without a data directory, or if the file system reports no size.
    pub disk: Option<DiskStatus>,
    /// Why the disk space for a failover is not reserved.
    pub reserve_error: Option<String>,
    /// On the RW: too few ROs have confirmed it within one lease.
    pub quorum_lease_expired: bool,
    /// Whether the setting `archive` is set.
    pub has_archive: Option<bool>,
    /// Why the node cannot write a checkpoint or delete old files.
    pub checkpoint_error: Option<String>,
    /// Time since the last complete scrub pass; `None` before this process's first.
    pub scrubbed_ms_ago: Option<u64>,
    /// How often this process's scrub has found a corrupt or missing file; `None` without a data directory.
    pub scrub_corruptions: Option<u64>,
    /// Why requests to etcd fail.
    pub etcd_error: Option<String>,
    /// Why a changed users file, cluster secret or certificate cannot be loaded.
    pub reload_errors: Vec<String>,
    /// Why other nodes will reject the loaded certificate.
    pub certificate_errors: Vec<String>,
    /// The certificate files that have expired or will soon, each with its date.
    pub expiring_certificates: Vec<String>,
    /// Time since a request was last rejected as `overloaded`.
    pub overloaded_ms_ago: Option<u64>,
    /// Time since a connection was last rejected at the connection limit.
    pub connection_rejected_ms_ago: Option<u64>,
    /// Time since a log line was last dropped.
    pub log_dropped_ms_ago: Option<u64>,
    /// On the RW: the latest jump of its wall clock.
    pub clock_jump: Option<ClockJump>,
    /// The node's wall clock, in Unix ms.
    pub wall_ms: u64,
    /// The longer of the last two WAL writes, or 0 if they are old.
    pub disk_latency_ms: Option<u64>,
    /// On an RO: its latest election, until it has an RW.
    pub election: ElectionStatus,
    /// On an RO that could use RDMA but does not: `mtu`, `unreachable`, `locked_memory`, `address`, `link_failed` or
    /// `other`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rdma_fallback: Option<String>,
    /// On a node whose settings name an `election_timeout`: what chooses the node that starts a promotion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_method: Option<ElectionMethod>,
    /// On an RW that uses etcd: its members, once they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_members: Option<EtcdMembers>,
    /// Whether the node forwards native writes as an RO. Clients of release db3af3b2 check it.
    pub forwards_writes: bool,
    /// With authentication: a digest of its users' names, permissions and salts. No secret enters it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users_digest: Option<String>,
    /// The values of the settings that all voters should share.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub voter_settings: BTreeMap<String, String>,
}

/// What an RO found when it last tried to elect an RW.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ElectionStatus {
    /// The highest epoch that etcd has recorded. Only a later one can start.
    pub etcd_epoch: Option<crate::Epoch>,
    /// Why electing one of the responding nodes could lose writes, and the command that accepts that.
    pub error: Option<String>,
    /// The epoch in the leader key, if this RO's latest probe found its holder serving with enough ROs attached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reached_epoch: Option<crate::Epoch>,
}

/// A step of a wall clock by more than 2 s.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClockJump {
    /// Its size; negative for a jump back.
    pub by_ms: i64,
    /// Time since it was noticed.
    pub ms_ago: u64,
}
