//! The embedded replicas in an RW's status.

use serde::{Deserialize, Serialize};

use crate::Lsn;

/// An RW's embedded replicas, and its settings for them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EmbeddedStatus {
    /// The setting `embedded_max`.
    pub max: u64,
    /// The setting `embedded_read_leases`.
    pub read_leases: bool,
    /// The attached replicas.
    pub replicas: Vec<EmbeddedReplica>,
}

/// An attached embedded replica.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct EmbeddedReplica {
    /// The name that its application chose. It need not be unique.
    pub name: String,
    /// The address from which it connected. Nothing listens there.
    pub peer: String,
    /// `shm`, `verbs` or `tcp`.
    pub transport: String,
    /// The applied LSN that it has reported.
    pub applied: Lsn,
    /// The committed log that it has not applied.
    pub lag_bytes: u64,
    /// The time since its last report.
    pub silent_ms: u64,
    /// Whether it holds a read lease, so that commits wait for it.
    pub read_lease: bool,
    /// Why it does not use RDMA although it could, as in [`HealthStatus::rdma_fallback`](super::HealthStatus).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rdma_fallback: Option<String>,
}
