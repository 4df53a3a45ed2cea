use headwater_protocol::Lsn;
use headwater_protocol::status::ReadLeaseState;

/// A replica's state and counters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// Why reads go to a node; `None` while the replica is attached and current.
    pub problem: Option<String>,
    /// The address of the RW to which it attached last.
    pub rw: String,
    /// `shm`, `verbs` or `tcp`; empty while it is detached.
    pub transport: String,
    /// Why no faster transport is used; empty if there is none, and while it is detached.
    pub why: String,
    /// Whether it holds a read lease, or why not. `Unsupported` means that the RW grants none to embedded replicas.
    pub read_lease: ReadLeaseState,
    /// The applied LSN.
    pub applied: Lsn,
    /// The memory that counts toward `memory_bytes_max`.
    pub memory_bytes: u64,
    /// The reads that it has served from its own memory.
    pub local_reads: u64,
    /// The reads that it has sent to a node.
    pub remote_reads: u64,
}
