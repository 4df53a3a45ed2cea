//! Derives problems from reports, without I/O. `status`, `doctor`, the metrics and the status page all use these rules.

mod drift;
mod elections;
mod routes;

use std::fmt::Display;
use std::time::Duration;

use super::ProblemKind::{self, *};
use super::{
    ArchiveStatus, HealthStatus, HistoryStatus, MemoryStatus, NodeStatus, Problem, ReadLeaseState, Role,
    Tolerance, UpstreamStatus,
};
use crate::CommitMode;
use crate::rdma_fallback::verbs_reason;
use crate::replication::Member;

const LAG_MAX_MS: u64 = 1_000;
const DISK_WAIT_MAX_MS: u64 = 5_000;
/// The share of the memory quota from which little is left.
const MEMORY_LOW_PERCENT: u128 = 90;
/// The time allowed for uploads, in addition to two archive intervals.
const UPLOAD_MAX_MS: u64 = 30_000;
/// How long a single event, such as a rejected connection, remains a problem.
const RECENT_MS: u64 = 60_000;
/// The same for a clock jump, which has no counter for its alert.
const RECENT_JUMP_MS: u64 = 15 * 60_000;

/// The problems of a cluster, the most urgent first, given each node's address and its report or error.
pub fn cluster_problems<E: Display>(nodes: &[(String, Result<NodeStatus, E>)]) -> Vec<Problem> {
    let reports = || nodes.iter().filter_map(|(_, report)| report.as_ref().ok());
    let rws = || reports().filter(|report| report.role == Role::Rw);
    let mut problems = Vec::new();
    let responding = Vec::from_iter(reports());
    let has_rw = rws().next().is_some() || routes::follower_of_unreached_rw(&responding).is_some();
    if !responding.is_empty() && !has_rw {
        problems.push(Problem { kind: NoRw, address: None, detail: "no reachable node is the RW".into() });
        problems.extend(missing_quorum(&responding).or_else(|| doubtful_quorum(&responding)));
    }
    for (address, report) in nodes {
        let mut found = Findings { address, problems: &mut problems };
        match report {
            Err(error) => match routes::why_not_down(address, &responding) {
                Some(evidence) => found.add(NoRoute, format!("{evidence}; {error}")),
                None => found.add(Unreachable, error),
            },
            Ok(report) => {
                found.node(report);
                let successor =
                    rws().find(|rw| rw.cluster_id == report.cluster_id && rw.epoch > report.epoch);
                if let Some(rw) = successor.filter(|_| report.role == Role::Rw) {
                    found.add(StaleRw, format!("{} is the RW of the later epoch {}", rw.name, rw.epoch));
                }
                let archiver = reports()
                    .find(|other| other.cluster_id == report.cluster_id && other.has_archive() == Some(true));
                if let Some(other) = archiver.filter(|_| report.has_archive() == Some(false)) {
                    found.add(ArchiveUnset, format!("{} has an archive, but this node has none", other.name));
                }
                if let Some(differences) = drift::differences(report, &responding) {
                    found.add(SettingsDiffer, differences);
                }
            }
        }
    }
    problems.sort_by_key(|problem| problem.kind);
    problems
}

/// Without an RW: whether the responding nodes are too few to promote one.
fn missing_quorum(reports: &[&NodeStatus]) -> Option<Problem> {
    let latest = reports.iter().max_by_key(|report| report.members.version())?;
    let needed = latest.failover.promotion_quorum?;
    let (present, absent): (Vec<_>, Vec<_>) =
        latest.members.nodes.iter().partition(|member| can_promise(member, reports));
    (present.len() < needed).then(|| {
        let detail = format!(
            "a promotion needs {needed} members, and reaches {} from this host; if the others are gone for good, run \
             `headwater promote --force`, which loses any write that only they have, and then {}",
            present.len(),
            forget_commands(absent.iter().map(|member| &member.address))
        );
        Problem { kind: FailoverImpossible, address: None, detail }
    })
}

/// F17. Without an RW: what is at risk if a log is in doubt while members are absent, and what an operator can do.
fn doubtful_quorum(reports: &[&NodeStatus]) -> Option<Problem> {
    let latest = reports.iter().max_by_key(|report| report.members.version())?;
    let logs = || reports.iter().map(|report| (report, &report.failover));
    let (doubter, _) = logs().find(|(_, log)| log.doubt.is_some())?;
    let absent = latest.members.nodes.iter().filter(|member| !can_promise(member, reports));
    let absent = Vec::from_iter(absent.map(|member| format!("{} at {}", member.name, member.address)));
    let ends = logs().filter_map(|(_, log)| log.epochs.last());
    let (epoch, lsn) = ends.map(|end| (end.epoch, end.lsn)).max().unwrap_or_default();
    let trusted = logs().filter(|(report, log)| report.keeps_log && log.doubt.is_none()).count();
    let needed = latest.failover.promotion_quorum?;
    (!absent.is_empty() && trusted < needed).then(|| {
        let detail = format!(
            "any write that was acknowledged after LSN {lsn} of epoch {epoch} may now exist only on {}, because the log of \
             {} is in doubt. `headwater promote` succeeds if it can rule that out. Otherwise start the absent members, \
             which loses nothing, or run `headwater promote --force`, which gives up those writes",
            absent.join(" or "),
            doubter.name
        );
        Problem { kind: LogInDoubt, address: None, detail }
    })
}

fn can_promise(member: &Member, reports: &[&NodeStatus]) -> bool {
    let has_log = |report: &NodeStatus| report.keeps_log || report.failover.is_non_voter;
    reports.iter().any(|report| report.node == member.node && has_log(report))
}

fn forget_commands<'a>(addresses: impl Iterator<Item = &'a String>) -> String {
    Vec::from_iter(addresses.map(|address| format!("`headwater forget {address}`"))).join(", ")
}

impl NodeStatus {
    /// Whether the node would archive as the RW. `None` if that is unknown, or if it can never be the RW.
    pub fn has_archive(&self) -> Option<bool> {
        self.health.has_archive.filter(|_| self.role == Role::Rw || self.keeps_log)
    }

    /// This node's problems, the most urgent first.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        Findings { address: &self.address, problems: &mut problems }.node(self);
        problems.sort_by_key(|problem| problem.kind);
        problems
    }
}

impl UpstreamStatus {
    /// Whether the RO has applied every commit that it knows of, and its epoch lease shows that this knowledge is recent.
    pub fn is_caught_up(&self) -> bool {
        self.connected && self.lease_ms > 0 && self.lag_bytes == 0 && self.lag_ms.is_some()
    }
}

struct Findings<'a> {
    address: &'a str,
    problems: &'a mut Vec<Problem>,
}

impl Findings<'_> {
    fn add(&mut self, kind: ProblemKind, detail: impl Display) {
        self.problems.push(Problem { kind, address: Some(self.address.into()), detail: detail.to_string() });
    }

    fn node(&mut self, report: &NodeStatus) {
        self.disk(report);
        if let Some(memory) = &report.memory {
            self.memory(
                report.role,
                memory,
                report.history.as_ref().map_or(0, |history| history.evictable_head_bytes),
            );
        }
        if let Some(history) = &report.history {
            self.history(history);
        }
        // Policies that cannot be decoded are not counted.
        if let Some(retention) = &report.retention
            && (retention.policies > 0 || retention.error.is_some())
            && let Some(why) = retention.why_unenforced()
        {
            self.add(RetentionUnenforced, why);
        }
        if let Some(why) = report.retention.as_ref().and_then(|retention| retention.clock_doubt.clone()) {
            self.add(RetentionClock, why);
        }
        if report.role == Role::Rw {
            self.quorum(report);
            self.members(report);
            report.write_losses.iter().for_each(|loss| self.add(WritesLost, loss));
        }
        if let Some(why) = elections::obstacle(report) {
            self.add(FailoverImpossible, why);
        }
        match report.failover.doubt {
            Some(crate::Epoch::MAX) => {
                self.add(LogInDoubt, "the data directory is a copy, and may be outdated")
            }
            Some(epoch) => {
                self.add(LogInDoubt, format!("its end in epoch {epoch} was torn, corrupt or missing"))
            }
            None => {}
        }
        if let Some(upstream) = &report.upstream {
            self.replication(report, upstream);
        }
        if let Some(archive) = &report.archive {
            self.archive(archive);
        }
        self.process(&report.health);
    }

    fn disk(&mut self, report: &NodeStatus) {
        let wait_ms = report.health.disk_wait_ms;
        match (report.disk_full, report.role) {
            (true, Role::Rw) => self.add(DiskFull, "appends are rejected once the preallocated log is full"),
            (true, Role::Ro) => self.add(DiskFull, "the RO cannot flush the log"),
            _ if wait_ms > DISK_WAIT_MAX_MS => {
                self.add(DiskStalled, format!("a WAL write has been pending for {}", seconds(wait_ms)));
            }
            _ => {}
        }
        let low_bytes = report.health.disk_low_bytes;
        if let Some(bytes) = low_bytes.filter(|_| !report.disk_full) {
            self.add(DiskLow, format!("{} KiB free", bytes >> 10));
        } else if let Some(disk) = report.health.disk.filter(|disk| disk.low && !report.disk_full) {
            let [available, headroom] = [disk.available_bytes, disk.headroom_bytes].map(|bytes| bytes >> 20);
            self.add(DiskLow, format!("{available} MiB free beyond the headroom of {headroom} MiB"));
        }
        if let Some(ms) = report.health.disk_slow_ms {
            self.add(DiskSlow, format!("consecutive WAL flushes were slow; the latest took {ms} ms"));
        }
        if report.fsync_off {
            self.add(FsyncOff, "a host crash loses acknowledged writes");
        }
    }

    fn memory(&mut self, role: Role, memory: &MemoryStatus, evictable: u64) {
        let MemoryStatus { used_bytes, quota_bytes, quota_source, exhausted, .. } = memory;
        let mib = |bytes: &u64| *bytes as f64 / f64::from(1 << 20);
        let quota = format!("{:.1} MiB ({quota_source})", mib(quota_bytes));
        let usage = format!("{:.1} MiB used of {quota}", mib(used_bytes));
        match (exhausted, role) {
            (true, Role::Rw) => self.add(MemoryFull, format!("appends are rejected: {usage}")),
            (true, Role::Ro) => {
                self.add(ReplicaTooSmall, format!("replication has stopped: the quota is {quota}"));
            }
            _ if u128::from(used_bytes.saturating_sub(evictable)) * 100
                > u128::from(*quota_bytes) * MEMORY_LOW_PERCENT =>
            {
                self.add(MemoryLow, usage);
            }
            _ => {}
        }
    }

    fn history(&mut self, history: &HistoryStatus) {
        if history.corrupt_files > 0 {
            self.add(
                HistoryCorrupt,
                format!("{} awaiting repair; see the node's log", history.corrupt_files),
            );
        }
        if let Some(error) = &history.error {
            self.add(HistoryFailing, error);
        }
        if let Some(error) = &history.offload_error {
            self.add(OffloadFailing, error);
        }
    }

    fn quorum(&mut self, rw: &NodeStatus) {
        let needed = usize::from(rw.commit.map_or(0, CommitMode::replicas));
        let counted = rw.replicas.iter().filter(|ro| ro.uncounted.is_empty()).count();
        if counted < needed {
            self.add(TooFewReplicas, format!("{needed} required, {counted} attached and counted"));
        } else if rw.health.quorum_lease_expired {
            self.add(TooFewReplicas, "the quorum lease has expired");
        }
        // The tolerance is also 0 with `local`, and for lack of etcd members. Neither is cured by removing a member.
        let lacks_quorum = |tolerance: &&Tolerance| {
            let others = rw.members.nodes.len().saturating_sub(1);
            let spare = if needed == 0 { others } else { needed };
            let is_joining = rw.members.nodes.iter().any(|member| !member.counts);
            let is_short = tolerance.absent.len() >= spare || needed > others;
            tolerance.failover == 0 && (is_short || (is_joining && needed > 0))
        };
        let is_auto = rw.failover.annotations.commit_auto == Some(true);
        // `elections::obstacle` names the absent members of a cluster that waits to leave `local`.
        let tolerance = rw.tolerance.as_ref().filter(|it| !it.absent.is_empty() && (needed > 0 || !is_auto));
        if let Some(tolerance) = tolerance.filter(lacks_quorum) {
            let can_continue_alone = is_auto && rw.members.nodes.len() == 2;
            let first = if counted < needed && !can_continue_alone { "add an RO and " } else { "" };
            let commands = forget_commands(tolerance.absent.iter());
            self.add(
                FailoverImpossible,
                format!("no RO could replace this RW; start the absent members, or {first}run {commands}"),
            );
        }
    }

    fn members(&mut self, rw: &NodeStatus) {
        let members = &rw.members.nodes;
        for (at, member) in members.iter().enumerate().filter(|(_, member)| member.node != rw.node) {
            // Attached ROs are reported without ids. An address belongs to the member that joined last.
            let is_replaced = members[at + 1..].iter().any(|later| later.address == member.address);
            match rw.replicas.iter().find(|ro| ro.address == member.address && !is_replaced) {
                None => {
                    self.add(MemberMissing, format!("{} at {} is not attached", member.name, member.address))
                }
                Some(ro) if ro.uncounted.is_empty() => {}
                Some(ro) => self.add(ReplicaUncounted, format!("{}: {}", ro.name, ro.uncounted)),
            }
        }
    }

    fn replication(&mut self, ro: &NodeStatus, upstream: &UpstreamStatus) {
        use ReadLeaseState::{Suspended, Unsupported, Waiting};
        let lease = ro.read_lease.as_ref().map(|lease| lease.state);
        match upstream.lag_ms {
            _ if ro.failover.candidate => {}
            _ if ro.failover.rollback_detected => {
                self.add(RollbackDetected, "this RO has them and stays detached");
            }
            // `ReplicaTooSmall` names the cause.
            _ if ro.memory.as_ref().is_some_and(|memory| memory.exhausted) => {}
            _ if !upstream.connected => self.add(Detached, &upstream.why),
            None => self.add(Lagging, "it has not caught up since it started"),
            Some(ms) if ms > LAG_MAX_MS && !upstream.is_caught_up() => {
                self.add(Lagging, format!("up to {} behind the RW", seconds(ms)));
            }
            _ => {
                if let Some(state @ (Waiting | Suspended | Unsupported)) = lease {
                    self.add(ReadLeaseMissing, format!("{}; strong reads fetch timestamps", state.name()));
                }
            }
        }
        if ro.health.rdma_fallback.is_some() {
            self.add(RdmaUnused, verbs_reason(&upstream.why).unwrap_or(&upstream.why));
        }
    }

    fn archive(&mut self, archive: &ArchiveStatus) {
        if archive.has_gap {
            self.add(ArchiveGap, "recent changes cannot be restored");
        }
        if let Some(error) = &archive.error {
            self.add(ArchiveFailing, error);
        }
        if archive.lag_ms > archive.interval_ms.saturating_mul(2).saturating_add(UPLOAD_MAX_MS) {
            self.add(ArchiveLate, format!("the oldest unarchived change is {} old", seconds(archive.lag_ms)));
        }
    }

    fn process(&mut self, health: &HealthStatus) {
        for (kind, errors) in [
            (CheckpointFailing, health.checkpoint_error.as_slice()),
            (EtcdUnavailable, health.etcd_error.as_slice()),
            (FailoverImpossible, health.election.error.as_slice()),
            (ReloadFailing, health.reload_errors.as_slice()),
            (CertificateInvalid, health.certificate_errors.as_slice()),
            (ReserveMissing, health.reserve_error.as_slice()),
            (CertificateExpiring, health.expiring_certificates.as_slice()),
        ] {
            errors.iter().for_each(|error| self.add(kind, error));
        }
        if let Some(why) = elections::missing_etcd_members(health) {
            self.add(EtcdUnavailable, why);
        }
        for (kind, ms_ago) in [
            (Overloaded, health.overloaded_ms_ago),
            (ConnectionsRejected, health.connection_rejected_ms_ago),
            (LogLinesDropped, health.log_dropped_ms_ago),
        ] {
            if let Some(ms) = ms_ago.filter(|ms| *ms < RECENT_MS) {
                self.add(kind, format!("most recently {} ago", seconds(ms)));
            }
        }
        if let Some(jump) = health.clock_jump.filter(|jump| jump.ms_ago < RECENT_JUMP_MS) {
            let direction = if jump.by_ms < 0 { "back" } else { "forward" };
            let size = seconds(jump.by_ms.unsigned_abs().saturating_sub(500));
            self.add(ClockJumped, format!("{direction} by {size}, noticed {} ago", seconds(jump.ms_ago)));
        }
    }
}

fn seconds(ms: u64) -> impl Display {
    humantime::format_duration(Duration::from_secs(ms.div_ceil(1000)))
}

#[cfg(test)]
mod tests;
