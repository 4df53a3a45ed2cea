//! The catalogue of degraded states.

use std::cmp::Ordering;

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

macro_rules! problem_kinds {
    ($($kind:ident = $number:literal, $name:literal, $severity:ident, $summary:literal, $remedy:literal;)*) => {
        /// A degraded state. Kinds are ordered by urgency, the most urgent first.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum ProblemKind {
            $(#[doc = $summary] $kind = $number,)*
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

// Listed by urgency. Programs can cast a kind to its number, so a new kind takes the next free one.
problem_kinds! {
    NoRw = 0, "no-rw", Critical, "No RW accepts writes",
        "Restart the RW. If it is lost, run `headwater promote`.";
    RollbackDetected = 1, "rollback-detected", Critical, "The RW has lost committed records",
        "Keep this RO's data directory, and run `headwater promote`.";
    StaleRw = 2, "stale-rw", Critical, "A superseded RW is still running",
        "Stop it, or restore its network so that it steps down.";
    DiskFull = 3, "disk-full", Critical, "The disk is full",
        "Truncate or delete shards, or free disk space or file descriptors; the node resumes automatically.";
    DiskStalled = 4, "disk-stalled", Critical, "The disk does not respond",
        "Check the device. To move the RW off it, stop the node and run `headwater promote`.";
    MemoryFull = 5, "memory-full", Critical, "The memory quota is exhausted",
        "Truncate or delete shards, let tombstones expire, or restart the nodes with more memory or a higher `memory_quota`.";
    ReplicaTooSmall = 6, "replica-too-small", Critical, "The data does not fit in an RO's memory",
        "Restart the RO with more memory or a higher `memory_quota`.";
    TooFewReplicas = 7, "too-few-replicas", Critical, "Too few ROs to commit",
        "Start the missing ROs, or restore their network.";
    HistoryCorrupt = 27, "history-corrupt", Critical, "A history file is corrupt or missing",
        "The node repairs it from another node or the archive. Without a copy, restore it or truncate its entries.";
    ArchiveGap = 8, "archive-gap", Critical, "The archive has a gap",
        "Make the archive writable; the next archived checkpoint makes it usable again.";
    FsyncOff = 9, "fsync-off", Critical, "Unsafe: fsync is off",
        "Restart the node with `fsync` on.";
    Unreachable = 10, "unreachable", Warning, "The node is unreachable",
        "Check that it runs and listens at this address, and check firewalls and credentials.";
    WritesLost = 38, "writes-lost", Warning, "A promotion may have lost acknowledged writes",
        "Check the applications' latest writes, then run `headwater acknowledge-loss`.";
    LogInDoubt = 37, "log-in-doubt", Warning, "A log may have lost acknowledged records",
        "Start the absent members; a failover that depends on this node waits for them.";
    RetentionClock = 35, "retention-clock", Warning,
        "Age limits count only running time, because the RW's clock is in doubt",
        "Correct the RW's clock if it is wrong. If it is right, run `headwater retention confirm-clock`.";
    HistoryFailing = 28, "history-failing", Warning, "History files cannot be written",
        "Check the data directory's free space and permissions; the memory quota fills meanwhile.";
    OffloadFailing = 36, "offload-failing", Warning, "Shared storage is failing",
        "Fix the reported error. Meanwhile the disk fills, and reads of offloaded entries can fail.";
    MemoryLow = 11, "memory-low", Warning, "The memory quota is nearly exhausted",
        "If it lasts, check that eviction keeps up. Then truncate or delete shards, or add memory.";
    ArchiveFailing = 12, "archive-failing", Warning, "Archiving fails",
        "Check the archive's mount, credentials, free space and storage class.";
    ArchiveLate = 13, "archive-late", Warning, "The archive is late",
        "Check the archive's latency and bandwidth.";
    ArchiveUnset = 14, "archive-unset", Warning, "A node lacks the cluster's archive",
        "Set the same `archive` on all nodes; nothing is archived while this node is the RW.";
    CheckpointFailing = 15, "checkpoint-failing", Warning, "Checkpoints fail",
        "Check the data directory's free space and permissions; the WAL grows meanwhile.";
    RetentionUnenforced = 34, "retention-unenforced", Warning, "Retention policies are not enforced",
        "Check the RW's `retention_every`, its log and its disk; shards grow beyond their limits meanwhile.";
    EtcdUnavailable = 16, "etcd-unavailable", Warning, "Requests to etcd fail, or it has lost a member",
        "Restore etcd; the RW steps down when its etcd leader lease expires.";
    SettingsDiffer = 41, "settings-differ", Warning, "The nodes' users or settings differ",
        "Copy the current users file to every node. Give all voters the same settings, and restart them one at a time.";
    ReloadFailing = 17, "reload-failing", Warning, "A security file cannot be reloaded",
        "Fix the file; its previous contents stay in use, and a restart would fail.";
    CertificateInvalid = 18, "certificate-invalid", Warning, "Peers will reject the TLS certificate",
        "Install a current certificate for the advertised address, signed by `tls_ca`.";
    Detached = 19, "detached", Warning, "Not attached to the RW",
        "Check the RW, the network and this RO's log.";
    Lagging = 20, "lagging", Warning, "Replication lags",
        "Check this RO's network, disk and CPU.";
    MemberMissing = 21, "member-missing", Warning, "A member is missing",
        "Start it. If it is lost, remove it with `headwater forget`.";
    FailoverImpossible = 39, "failover-impossible", Warning, "No failover is possible",
        "Start the absent members, or remove them with `headwater forget`. The detail names any other cause.";
    ReplicaUncounted = 22, "replica-uncounted", Warning, "An RO does not count toward the commit quorum",
        "Start the absent members, or remove them with `headwater forget`.";
    ReadLeaseMissing = 23, "read-lease-missing", Warning, "No read lease",
        "Check this RO's link, and the RW's version and `read_lease_duration`.";
    RdmaUnused = 40, "rdma-unused", Warning, "An RO cannot use RDMA",
        "Fix the reported cause, and the RO switches by itself. If RDMA is not wanted, set `rdma` to off.";
    Overloaded = 24, "overloaded", Warning, "Requests are rejected as overloaded",
        "Check the flush latency, then reduce the load.";
    ConnectionsRejected = 25, "connections-rejected", Warning, "Connections are rejected",
        "Raise `connections_max` or the open file limit.";
    LogLinesDropped = 26, "log-lines-dropped", Warning, "Log lines are dropped",
        "Check the log collector, or the disk of the log file.";
    ReserveMissing = 29, "reserve-missing", Warning, "No disk space is reserved for a failover",
        "Free disk space; until then, this node may be unable to take part in a failover.";
    DiskLow = 30, "disk-low", Warning, "The disk is nearly full",
        "Add disk space, truncate or delete shards, or set a retention policy.";
    DiskSlow = 31, "disk-slow", Warning, "The disk is slow",
        "Check the device and its other load; commits and failovers that need this node wait for it.";
    CertificateExpiring = 32, "certificate-expiring", Warning, "A TLS certificate needs renewal",
        "Replace the named file; with an expired certificate, new connections and failovers fail.";
    ClockJumped = 33, "clock-jumped", Warning, "The wall clock jumped",
        "Check the host's time synchronization. To restore to a point around the jump, use `--lsn`.";
    NoRoute = 42, "no-route", Warning, "This client cannot reach the node",
        "The cluster has a working RW. For the complete status and for control commands, use a host that reaches every node.";
}

impl ProblemKind {
    /// Whether one node's report shows this state. The others need a view of the whole cluster.
    pub const fn is_local(self) -> bool {
        !matches!(
            self,
            ProblemKind::NoRw
                | ProblemKind::StaleRw
                | ProblemKind::Unreachable
                | ProblemKind::ArchiveUnset
                | ProblemKind::SettingsDiffer
                | ProblemKind::NoRoute
        )
    }
}

impl Ord for ProblemKind {
    fn cmp(&self, other: &ProblemKind) -> Ordering {
        let rank = |kind: &ProblemKind| ProblemKind::ALL.iter().position(|listed| listed == kind);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for ProblemKind {
    fn partial_cmp(&self, other: &ProblemKind) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// How serious a problem is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster works with less redundancy, capacity or visibility.
    Warning,
    /// Writes may fail, or acknowledged data is at risk.
    Critical,
}

/// One occurrence of a degraded state. Its JSON includes the kind's severity, summary and remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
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
