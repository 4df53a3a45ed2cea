//! The catalogue of degraded states.

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

macro_rules! problem_kinds {
    ($($kind:ident, $name:literal, $severity:ident, $summary:literal, $remedy:literal;)*) => {
        /// A degraded state. Kinds are ordered by urgency, the most urgent first.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[non_exhaustive]
        pub enum ProblemKind {
            $(#[doc = $summary] $kind,)*
        }

        impl ProblemKind {
            /// Every kind.
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind),*];

            /// The stable name in JSON and metrics.
            pub const fn name(self) -> &'static str {
                match self { $(ProblemKind::$kind => $name,)* }
            }

            /// How serious the state is.
            pub const fn severity(self) -> Severity {
                match self { $(ProblemKind::$kind => Severity::$severity,)* }
            }

            /// A headline.
            pub const fn summary(self) -> &'static str {
                match self { $(ProblemKind::$kind => $summary,)* }
            }

            /// What the operator should do. Commands and settings are in backticks.
            pub const fn remedy(self) -> &'static str {
                match self { $(ProblemKind::$kind => $remedy,)* }
            }
        }
    };
}

problem_kinds! {
    NoRw, "no-rw", Critical, "No RW accepts writes",
        "Restart the RW. If it is lost, run `headwater promote`.";
    RollbackDetected, "rollback-detected", Critical, "The RW has lost committed records",
        "Keep this RO's data directory, and run `headwater promote`.";
    StaleRw, "stale-rw", Critical, "A superseded RW is still running",
        "Stop it, or restore its network so that it steps down.";
    DiskFull, "disk-full", Critical, "The disk is full",
        "Free disk space or file descriptors; the node resumes automatically.";
    DiskStalled, "disk-stalled", Critical, "The disk does not respond",
        "Check the device. To move the RW off it, stop the node and run `headwater promote`.";
    MemoryFull, "memory-full", Critical, "The memory quota is exhausted",
        "Truncate or delete shards, or restart the nodes with more memory or a higher `memory_quota`.";
    ReplicaTooSmall, "replica-too-small", Critical, "The data does not fit in an RO's memory",
        "Restart the RO with more memory or a higher `memory_quota`.";
    TooFewReplicas, "too-few-replicas", Critical, "Too few ROs to commit",
        "Start the missing ROs, or restore their network.";
    HistoryCorrupt, "history-corrupt", Critical, "A history file is corrupt or missing",
        "The node repairs it from another node or the archive. Without a copy, restore it or truncate its entries.";
    ArchiveGap, "archive-gap", Critical, "The archive has a gap",
        "Make the archive writable; the next archived checkpoint makes it usable again.";
    FsyncOff, "fsync-off", Critical, "Unsafe: fsync is off",
        "Restart the node with `fsync` on.";
    Unreachable, "unreachable", Warning, "The node is unreachable",
        "Check that it runs and listens at this address, and check firewalls and credentials.";
    HistoryFailing, "history-failing", Warning, "History files cannot be written",
        "Check the data directory's free space and permissions; the memory quota fills meanwhile.";
    MemoryLow, "memory-low", Warning, "The memory quota is nearly exhausted",
        "If it lasts, check that eviction keeps up. Then truncate or delete shards, or add memory.";
    ArchiveFailing, "archive-failing", Warning, "Archiving fails",
        "Check the archive's mount, credentials, free space and storage class.";
    ArchiveLate, "archive-late", Warning, "The archive is late",
        "Check the archive's latency and bandwidth.";
    ArchiveUnset, "archive-unset", Warning, "A node lacks the cluster's archive",
        "Set the same `archive` on all nodes; nothing is archived while this node is the RW.";
    CheckpointFailing, "checkpoint-failing", Warning, "Checkpoints fail",
        "Check the data directory's free space and permissions; the WAL grows meanwhile.";
    EtcdUnavailable, "etcd-unavailable", Warning, "Requests to etcd fail",
        "Restore etcd; the RW steps down when its etcd leader lease expires.";
    ReloadFailing, "reload-failing", Warning, "A security file cannot be reloaded",
        "Fix the file; its previous contents stay in use, and a restart would fail.";
    CertificateInvalid, "certificate-invalid", Warning, "Peers will reject the TLS certificate",
        "Install a current certificate for the advertised address, signed by `tls_ca`.";
    Detached, "detached", Warning, "Not attached to the RW",
        "Check the RW, the network and this RO's log.";
    Lagging, "lagging", Warning, "Replication lags",
        "Check this RO's network, disk and CPU.";
    MemberMissing, "member-missing", Warning, "A member is missing",
        "Start it. If it is lost, remove it with `headwater forget`.";
    ReplicaUncounted, "replica-uncounted", Warning, "An RO does not count toward the commit quorum",
        "Start the absent members, or remove them with `headwater forget`.";
    ReadLeaseMissing, "read-lease-missing", Warning, "No read lease",
        "Check this RO's link, and the RW's version and `read_lease_duration`.";
    Overloaded, "overloaded", Warning, "Requests are rejected as overloaded",
        "Check the flush latency, then reduce the load.";
    ConnectionsRejected, "connections-rejected", Warning, "Connections are rejected",
        "Raise `connections_max` or the open file limit.";
    LogLinesDropped, "log-lines-dropped", Warning, "Log lines are dropped",
        "Check the log collector, or the disk of the log file.";
    ReserveMissing, "reserve-missing", Warning, "No disk space is reserved for a failover",
        "Free disk space; until then, this node may be unable to take part in a failover.";
    DiskLow, "disk-low", Warning, "The disk is nearly full",
        "Free disk space; the next segment does not fit.";
    DiskSlow, "disk-slow", Warning, "The disk is slow",
        "Check the device and its other load; commits and failovers that need this node wait for it.";
    CertificateExpiring, "certificate-expiring", Warning, "A TLS certificate needs renewal",
        "Replace the named file; with an expired certificate, new connections and failovers fail.";
    ClockJumped, "clock-jumped", Warning, "The wall clock jumped",
        "Check the host's time synchronization. To restore to a point around the jump, use `--lsn`.";
}

impl ProblemKind {
    /// Whether one node's report shows this state. The others need a view of the whole cluster.
    pub const fn is_local(self) -> bool {
        !matches!(
            self,
            ProblemKind::NoRw | ProblemKind::StaleRw | ProblemKind::Unreachable | ProblemKind::ArchiveUnset
        )
    }
}

/// How serious a problem is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    /// The cluster works with less redundancy, capacity or visibility.
    Warning,
    /// Writes may fail, or acknowledged data is at risk.
    Critical,
}

/// One occurrence of a degraded state. Its JSON includes the kind's severity, summary and remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Problem {
    /// The state.
    pub kind: ProblemKind,
    /// The address of the node that has it; `None` for the whole cluster.
    pub address: Option<String>,
    /// The cause or extent. It can contain users' text, unescaped.
    pub detail: String,
}

impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut json = serializer.serialize_struct("Problem", 6)?;
        json.serialize_field("problem", self.kind.name())?;
        json.serialize_field("severity", &self.kind.severity())?;
        json.serialize_field("address", &self.address)?;
        json.serialize_field("summary", self.kind.summary())?;
        json.serialize_field("detail", &self.detail)?;
        json.serialize_field("remedy", self.kind.remedy())?;
        json.end()
    }
}
