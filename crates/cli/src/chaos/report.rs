use std::collections::BTreeMap;
use std::ops::AddAssign;

use headwater_harness::history::{Case, Counts, Rule, Violation, atomic};
use headwater_protocol::CommitMode;
use serde::Serialize;

use super::ChaosArgs;
use super::catalog::Fault;
use crate::exit::Exit;
use crate::output::{Output, Verdict};
use crate::units;

/// The most violations that a report describes.
const VIOLATIONS_SHOWN: usize = 20;

/// The results of a run.
#[derive(Serialize)]
pub(super) struct Report {
    /// The seed of the fault schedule.
    pub(super) seed: u64,
    /// The duration of the run.
    pub(super) seconds: f64,
    /// The commit mode.
    commit: CommitMode,
    /// Whether the ROs requested read leases.
    read_lease: bool,
    /// Whether the nodes used etcd.
    pub(super) etcd: bool,
    /// The nodes' `election_timeout`, if they had one.
    pub(super) election_timeout_ms: Option<u64>,
    /// Whether nodes and clients used TLS and authenticated.
    tls: bool,
    /// A lower bound on the strong reads served under a read lease: a killed node loses its counters.
    pub(super) lease_reads: u64,
    /// With `--embedded`: a lower bound on the reads that each application served locally.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) embedded_reads: BTreeMap<String, u64>,
    /// The bytes of offloaded history files that the nodes read for one final scan each.
    pub(super) archive_read_bytes: u64,
    /// The objects that prunes deleted from the archive.
    pub(super) pruned_objects: u64,
    /// How often each fault was injected.
    pub(super) faults: BTreeMap<Fault, u64>,
    /// The faults that are unavailable on this machine, and why.
    pub(super) skipped: BTreeMap<Fault, String>,
    /// What the clients did.
    operations: Operations,
    /// The part of `operations` that used HTTP or SQL.
    pub(super) endpoints: EndpointOperations,
    /// What the clients of the atomic workload did.
    pub(super) atomic: atomic::Counts,
    /// Nodes promoted because the RW was lost, or seemed to be.
    pub(super) promotions: u64,
    /// The number of switchovers.
    pub(super) switchovers: u64,
    /// Promotions and switchovers that did not happen.
    pub(super) promotions_refused: u64,
    /// With automatic failover: the epochs after the first that no successful command started.
    pub(super) elections: u64,
    /// How often an RO replaced a working tcp link with a faster one.
    pub(super) transport_switches: u64,
    /// Nodes that were killed at the chosen file operation.
    pub(super) file_operation_kills: u64,
    /// Acknowledged writes that are missing at the end.
    pub(super) lost_writes: u64,
    /// Responses that are older than one that was received before their request was sent.
    stale_strong_reads: u64,
    /// Nodes whose contents differ from the RW's at the end.
    pub(super) diverged: u64,
    /// All other violations in the clients' history.
    other_violations: u64,
    /// Descriptions of the first violations, of any kind.
    violations: Vec<String>,
    /// The few calls that demonstrate the first violation.
    case: Option<Case>,
    /// How often a node quarantined its files and resynchronized.
    pub(super) rebuilt: u64,
    /// How many of those quarantines happened because the node had records that the RW lacked.
    pub(super) rebuilt_diverged: u64,
    /// Nodes that exited unexpectedly.
    pub(super) ended_by_themselves: Vec<String>,
    /// The longest time in which no write was acknowledged, ms.
    pub(super) without_writes_ms_max: u64,
    /// For each fault that checks liveness: the longest time until writes resumed while it lasted, ms.
    pub(super) writes_resumed_ms_max: BTreeMap<Fault, u64>,
    /// What the cluster did not do in time.
    pub(super) stuck: Option<String>,
    /// Where the logs, files and history are kept, if the run failed.
    pub(super) kept_in: Option<String>,
}

#[derive(Serialize, Default)]
pub(super) struct EndpointOperations {
    pub(super) http: Operations,
    pub(super) sql: Operations,
}

#[derive(Serialize, Default)]
pub(super) struct Operations {
    committed: usize,
    mismatched: usize,
    /// Writes that may have happened.
    unknown: usize,
    /// Writes that did not happen.
    refused: usize,
    strong_reads: usize,
    weak_reads: usize,
}

impl AddAssign<Counts> for Operations {
    fn add_assign(&mut self, counts: Counts) {
        self.committed += counts.committed;
        self.mismatched += counts.mismatched;
        self.unknown += counts.unknown;
        self.refused += counts.refused;
        self.strong_reads += counts.strong_reads;
        self.weak_reads += counts.weak_reads;
    }
}

impl Operations {
    fn summary(&self) -> String {
        let Operations { committed, mismatched, unknown, refused, strong_reads, .. } = self;
        format!(
            "{committed} committed, {mismatched} mismatched, {unknown} unknown, {refused} refused; {strong_reads} strong reads"
        )
    }
}

impl Report {
    /// The report of a run that has not started.
    pub(super) fn new(seed: u64, args: &ChaosArgs) -> Report {
        Report {
            seed,
            seconds: 0.0,
            commit: args.commit,
            read_lease: args.read_lease,
            etcd: args.etcd,
            election_timeout_ms: args.election_timeout.map(|timeout| timeout.as_millis() as u64),
            tls: args.tls,
            lease_reads: 0,
            embedded_reads: BTreeMap::new(),
            archive_read_bytes: 0,
            pruned_objects: 0,
            faults: BTreeMap::new(),
            skipped: BTreeMap::new(),
            operations: Operations::default(),
            endpoints: EndpointOperations::default(),
            atomic: atomic::Counts::default(),
            promotions: 0,
            switchovers: 0,
            promotions_refused: 0,
            elections: 0,
            transport_switches: 0,
            file_operation_kills: 0,
            lost_writes: 0,
            stale_strong_reads: 0,
            diverged: 0,
            other_violations: 0,
            violations: Vec::new(),
            case: None,
            rebuilt: 0,
            rebuilt_diverged: 0,
            ended_by_themselves: Vec::new(),
            without_writes_ms_max: 0,
            writes_resumed_ms_max: BTreeMap::new(),
            stuck: None,
            kept_in: None,
        }
    }

    /// Whether the nodes fail over automatically.
    pub(super) fn has_elections(&self) -> bool {
        self.etcd || self.election_timeout_ms.is_some()
    }

    /// Records the result of the latest check of the history.
    pub(super) fn judged(&mut self, counts: Counts, violations: &[Violation], case: Option<Case>) {
        let Counts { committed, mismatched, refused, unknown, strong_reads, weak_reads } = counts;
        self.operations = Operations { committed, mismatched, unknown, refused, strong_reads, weak_reads };
        self.stale_strong_reads = violations.iter().filter(|one| one.rule == Rule::Stale).count() as u64;
        self.other_violations = violations.len() as u64 - self.stale_strong_reads;
        self.case = case;
        self.violations.clear();
        self.violations(violations.iter().map(Violation::to_string));
    }

    /// Adds the result of the atomic workload's check. Call it after [`Report::judged`].
    pub(super) fn add_atomic(&mut self, counts: atomic::Counts, violations: &[atomic::Violation]) {
        self.atomic = counts;
        let stale = violations.iter().filter(|violation| violation.rule == atomic::Rule::Stale).count();
        self.stale_strong_reads += stale as u64;
        self.other_violations += (violations.len() - stale) as u64;
        self.violations(violations.iter().map(ToString::to_string));
    }

    /// Adds descriptions of violations, up to the limit.
    pub(super) fn violations(&mut self, more: impl Iterator<Item = String>) {
        self.violations.extend(more.take(VIOLATIONS_SHOWN));
    }

    /// The description of the first violation.
    pub(super) fn first_violation(&self) -> &str {
        self.violations.first().map_or("", String::as_str)
    }

    /// Whether nothing is wrong so far.
    pub(super) fn is_right(&self) -> bool {
        let wrong = [self.lost_writes, self.stale_strong_reads, self.diverged, self.other_violations];
        wrong.iter().all(|count| *count == 0)
    }

    /// The exit code for the run's result.
    pub(super) fn exit(&self) -> Exit {
        if !self.is_right() {
            Exit::Damaged
        } else if self.stuck.is_some() || !self.ended_by_themselves.is_empty() {
            Exit::Failed
        } else {
            Exit::Done
        }
    }

    /// The report as text: what the run did, and whether it passed.
    pub(super) fn people(&self, out: Output) -> String {
        let mut table = out.table(["verified", "result"], &[]);
        let mut row = |what: &str, wrong: u64, text: String| {
            let verdict = if wrong == 0 { Verdict::Ok } else { Verdict::Fail };
            table.add_row([what.into(), out.verdict(verdict, text)]);
        };
        row("acknowledged writes lost", self.lost_writes, units::count(self.lost_writes));
        row("stale reads", self.stale_strong_reads, units::count(self.stale_strong_reads));
        row("nodes that differ", self.diverged, units::count(self.diverged));
        row("other violations", self.other_violations, units::count(self.other_violations));
        for violation in &self.violations {
            row("", 1, violation.clone());
        }
        let rebuilt = format!("{} ({} with a diverged log)", self.rebuilt, self.rebuilt_diverged);
        row("nodes resynchronized", 0, rebuilt);
        let ended = self.ended_by_themselves.len() as u64;
        row("unexpected node exits", ended, units::count(ended));
        for (fault, ms) in &self.writes_resumed_ms_max {
            row(&format!("writes during {fault}"), 0, format!("resumed within {ms} ms"));
        }
        if let Some(stuck) = &self.stuck {
            row("stuck", 1, stuck.clone());
        }
        let Operations { committed, mismatched, unknown, refused, strong_reads, weak_reads } =
            self.operations;
        let faults: u64 = self.faults.values().sum();
        let kinds: Vec<_> = self.faults.iter().map(|(fault, count)| format!("{count} {fault}")).collect();
        let kinds = kinds.join(", ");
        let by_lease = if self.read_lease {
            format!(" (at least {} under a read lease)", self.lease_reads)
        } else {
            String::new()
        };
        let elections = if self.has_elections() {
            units::of(self.elections, "election", "elections") + ", "
        } else {
            String::new()
        };
        let mut text = format!(
            "\n{} in {:.0} s (seed {}, {}), {elections}{}, {}, {} refused\n\
             faults: {kinds}\n\
             transport switches: {}\n\
             writes: {committed} committed, {mismatched} mismatched, {unknown} unknown, {refused} refused; longest write pause {} ms\n\
             reads: {strong_reads} strong{by_lease}, {weak_reads} eventual\n\
             of these, over HTTP: {}\n\
             of these, over SQL: {}\n\
             archive: {} objects pruned, {} bytes read for the final scans\n\
             atomic commits: {} committed with {} deletions, {} in conflict, {} rejected; {} entries watched\n{table}",
            units::of(faults, "fault", "faults"),
            self.seconds,
            self.seed,
            self.commit,
            units::of(self.promotions, "promotion", "promotions"),
            units::of(self.switchovers, "switchover", "switchovers"),
            self.promotions_refused,
            self.transport_switches,
            self.without_writes_ms_max,
            self.endpoints.http.summary(),
            self.endpoints.sql.summary(),
            self.pruned_objects,
            self.archive_read_bytes,
            self.atomic.committed,
            self.atomic.deletions,
            self.atomic.conflicts,
            self.atomic.rejected,
            self.atomic.watched_entries,
        );
        if let Some(case) = &self.case {
            text.push_str(&format!("\n\n{case}"));
        }
        if let Some(kept_in) = &self.kept_in {
            text.push_str(&format!("\nlogs, files and history are kept in {kept_in}"));
        }
        text
    }
}
