//! A node's status: the response to [`Request::Status`](crate::request::Request::Status), as JSON.

mod archive;
mod diagnose;
mod embedded;
mod erasure;
mod failover;
mod disk;
mod health;
mod history;
mod memory;
mod problem;
mod read_leases;
mod retention;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::annotations::WriteLoss;
use crate::replication::Members;
use crate::{CommitMode, Epoch, History, Lsn};
pub use archive::ArchiveStatus;
pub use diagnose::cluster_problems;
pub use disk::DiskStatus;
pub use embedded::{EmbeddedReplica, EmbeddedStatus};
pub use erasure::ErasureStatus;
pub use failover::{Absence, ElectionFloor, FailoverStatus, LogPosition, Tolerance};
pub use health::{ClockJump, ElectionStatus, HealthStatus};
pub use history::HistoryStatus;
pub use memory::MemoryStatus;
pub use problem::{Problem, ProblemKind, Severity};
pub use read_leases::{LeaseHolder, ReadLeaseGrants, ReadLeaseState, ReadLeaseStatus, SERVED_BY_LEASE};
pub use retention::RetentionStatus;

/// A node's role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The primary, which orders writes.
    Rw,
    /// A read replica.
    #[default]
    Ro,
}

/// A node's identity, log positions and statistics (E5).
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node id from its data directory. An RO without one generates an id at each start.
    #[serde(default)]
    pub node: Uuid,
    /// RW or RO.
    pub role: Role,
    /// The node's name.
    pub name: String,
    /// Where clients reach it.
    pub address: String,
    /// Its PostgreSQL and HTTP listeners.
    #[serde(default)]
    pub doors: Doors,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster id; `None` on an RO that has never attached.
    pub cluster_id: Option<Uuid>,
    /// The program's version.
    pub version: String,
    /// Seconds since the process started.
    pub uptime_s: u64,
    /// The epoch it is in.
    pub epoch: Epoch,
    /// Its log positions.
    pub positions: Positions,
    /// Shards in the state that reads see.
    pub shards: u64,
    /// Entries in it.
    pub entries: u64,
    /// Bytes of their data.
    pub data_bytes: u64,
    /// Open client connections.
    pub connections: u64,
    /// Reads by how they were served.
    pub served: BTreeMap<String, u64>,
    /// Reads that were not served in time.
    pub timed_out: u64,
    /// Strong reads answered.
    pub strong_reads: u64,
    /// Timestamps fetched from the RW.
    pub fetches: u64,
    /// Failed requests by error name, and rejected connections as `too-many-connections`.
    #[serde(default)]
    pub errors: BTreeMap<String, u64>,
    /// Latency histograms: `read` and `write` for whole requests, and one for each commit stage (RW) or read
    /// stage (RO) in `docs/operations/monitoring.md`.
    #[serde(default)]
    pub timings: BTreeMap<String, Timing>,
    /// The ring buffer size, the same on the RW and its ROs; 0 on an RO that has never attached.
    #[serde(default)]
    pub ring_bytes: u64,
    /// Whether the WAL cannot grow. An RW then rejects writes, and an RO stops flushing.
    #[serde(default)]
    pub disk_full: bool,
    /// Whether the setting `fsync` is off, which is unsafe.
    #[serde(default)]
    pub fsync_off: bool,
    /// The epoch that it has promised. It takes part in no earlier one.
    #[serde(default)]
    pub pledged: Epoch,
    /// Whether it is a voter: it keeps a log on disk, and can be promoted.
    #[serde(default)]
    pub keeps_log: bool,
    /// The voters, as far as it knows.
    #[serde(default)]
    pub members: Members,
    /// The default commit mode; on an RO, that of its latest RW.
    #[serde(default)]
    pub commit: Option<CommitMode>,
    /// On the RW: every RO that is attached.
    #[serde(default)]
    pub replicas: Vec<ReplicaStatus>,
    /// On an RO: its RW.
    #[serde(default)]
    pub upstream: Option<UpstreamStatus>,
    /// On an RO: its read lease.
    #[serde(default)]
    pub read_lease: Option<ReadLeaseStatus>,
    /// On the RW: the read leases that it grants.
    #[serde(default)]
    pub read_lease_grants: Option<ReadLeaseGrants>,
    /// Its log and its part in a failover.
    #[serde(default)]
    pub failover: FailoverStatus,
    /// On an RW with an archive: the archiver's state.
    #[serde(default)]
    pub archive: Option<ArchiveStatus>,
    /// The state of its process, disk and dependencies.
    #[serde(default)]
    pub health: HealthStatus,
    /// Its memory quota and usage; `None` without a quota.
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
    pub log_format: u32,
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

impl NodeStatus {
    /// Decodes a status response. It is not generic, so the large derived code is compiled only once.
    #[inline(never)]
    pub fn from_json(json: &[u8]) -> serde_json::Result<NodeStatus> {
        serde_json::from_slice(json)
    }

    /// Encodes a status response.
    #[inline(never)]
    pub fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(self)
    }

    /// Derives [`NodeStatus::offsets`] from the positions, which are in the log with this `history`.
    pub fn set_offsets(&mut self, history: &History) {
        let offset = |lsn: Option<Lsn>| lsn.map(|lsn| Lsn::new(history.bytes_between(Lsn::ZERO, lsn)));
        let at = &self.positions;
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

/// A latency histogram since the node's last role change.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Timing {
    /// Samples per bucket, not cumulative. The upper bounds double from 1 µs; the last bucket has none.
    pub counts: Vec<u64>,
    /// The sum of all samples, in seconds.
    pub sum_s: f64,
}

/// The addresses of a node's other listeners; `None` for one that is off.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Doors {
    /// The PostgreSQL listener.
    pub pg: Option<String>,
    /// The HTTP listener: metrics, probes and the status page.
    pub http: Option<String>,
}

/// Positions in the log. Those of the other role are `None`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Positions {
    /// RW: copied into the ring.
    pub appended: Option<Lsn>,
    /// RW: on its disk. RO: the last commit LSN received.
    pub flushed: Option<Lsn>,
    /// RW: stamped and readable.
    pub visible: Option<Lsn>,
    /// RW: in the archive; none if there is none.
    pub archived: Option<Lsn>,
    /// RO: received and verified without a gap.
    pub received: Option<Lsn>,
    /// RO: in the state that reads see.
    pub applied: Option<Lsn>,
}

/// An RO as its RW sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// Its name.
    pub name: String,
    /// Where its clients reach it.
    pub address: String,
    /// The link's transport.
    pub transport: String,
    /// Why no faster transport is used; empty if there is none.
    pub why: String,
    /// Written into its ring up to here.
    pub shipped: Lsn,
    /// Where the bytes came from last: "ring", or "segments" while it is more than a ring behind.
    pub source: String,
    /// It has received up to here.
    pub received: Lsn,
    /// It has applied up to here.
    pub applied: Lsn,
    /// It has flushed up to here; 0 if it keeps no log.
    #[serde(default)]
    pub persisted: Lsn,
    /// Why it does not count toward the commit quorum; empty if it does.
    #[serde(default)]
    pub uncounted: String,
    /// Bytes of log that it has not applied.
    pub lag_bytes: u64,
    /// Time since it last reported progress.
    pub silent_ms: u64,
}

/// An RW as one of its ROs sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct UpstreamStatus {
    /// The address it attaches to.
    pub address: String,
    /// Whether it is attached.
    pub connected: bool,
    /// The link's transport; empty while it is not attached.
    pub transport: String,
    /// Why no faster transport is used, or why it is not attached.
    pub why: String,
    /// Time left on the epoch lease, which strong reads require.
    pub lease_ms: u64,
    /// Bytes of log that it knows to be visible on the RW and has not applied.
    pub lag_bytes: u64,
    /// 0 if it [is caught up](Self::is_caught_up), otherwise an upper bound on staleness; `None` until it first catches up.
    pub lag_ms: Option<u64>,
}
