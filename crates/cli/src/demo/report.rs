use std::time::Duration;

use headwater_protocol::status::NodeStatus;
use serde::Serialize;

use super::DemoArgs;
use super::embedded::Embedded;
use crate::counters::{Counters, Served};
use crate::exit::Exit;
use crate::import;
use crate::output::{Output, Verdict};
use crate::units;
use headwater_harness::bench::load::{Measured, Summary};
use headwater_harness::cluster::{LocalCluster, Member};

/// The results of a demo.
#[derive(Serialize)]
pub(crate) struct Report {
    /// The imported directory; `None` for the built-in logs.
    dir: Option<String>,
    /// The shards that were imported completely. The workload's own (`demo/…`) are not counted.
    shards: u64,
    /// Entries of these shards.
    entries: u64,
    /// The duration of the workload.
    seconds: u64,
    /// Whether the ROs requested read leases.
    read_lease: bool,
    /// Compare-and-sets per second.
    cas_per_s: f64,
    /// Compare-and-sets.
    cas: Summary,
    /// Strong reads on the ROs.
    strong: Summary,
    /// Eventual reads on the ROs.
    eventual: Summary,
    /// Reads on the ROs by how they were served.
    served: Served,
    /// Round trips to the RW per strong read; `None` without strong reads.
    fetches_per_strong_read: Option<f64>,
    /// The ROs' lag.
    pub(crate) lag: Lag,
    /// The embedded replica; `None` without a workload, or if it failed.
    pub(crate) embedded: Option<Embedded>,
    /// Acknowledged writes that are missing at the end.
    pub(crate) lost_writes: u64,
    /// Strong reads that missed a write acknowledged before they were sent.
    pub(crate) stale_strong_reads: u64,
    /// Entries that were read with the wrong bytes or the wrong seqno.
    pub(crate) wrong_entries: u64,
    /// The description of the first violation.
    pub(crate) first_violation: Option<String>,
    /// Operations that failed.
    errors: u64,
    /// The first of these failures.
    first_error: Option<String>,
    /// The comparison of all nodes at the end.
    pub(crate) verified: Verified,
    /// The nodes.
    nodes: Vec<NodeReport>,
    /// The results of the import.
    pub(crate) import: import::Report,
}

/// The ROs' highest lag in all samples.
#[derive(Serialize, Default)]
pub(crate) struct Lag {
    /// The most committed bytes that an RO had not applied.
    pub(crate) bytes_max: u64,
    /// The longest time by which an RO's state was behind, in ms.
    pub(crate) ms_max: u64,
}

impl Lag {
    /// Adds a sample from an RO's status.
    pub(crate) fn look(&mut self, status: &NodeStatus) {
        if let Some(upstream) = &status.upstream {
            self.bytes_max = self.bytes_max.max(upstream.lag_bytes);
            self.ms_max = self.ms_max.max(upstream.lag_ms.unwrap_or(0));
        }
    }
}

/// The comparison of all nodes at the end, the workload's shards included.
#[derive(Serialize, Default)]
pub(crate) struct Verified {
    /// Shards on the RW.
    pub(crate) shards: u64,
    /// Entries on the RW.
    pub(crate) entries: u64,
    /// Shards that differ between an RO and the RW.
    pub(crate) differences: Vec<String>,
}

#[derive(Serialize)]
struct NodeReport {
    name: String,
    address: String,
}

impl Report {
    /// Creates the report from what is known before the workload starts.
    pub(crate) fn new(args: &DemoArgs, nodes: &LocalCluster, import: import::Report) -> Report {
        let errors = import.unfinished().count() as u64;
        let first_error = import.unfinished().find_map(|shard| shard.error.clone());
        Report {
            dir: args.dir.as_ref().map(|dir| dir.display().to_string()),
            shards: import.complete().count() as u64,
            entries: import.complete().map(|shard| shard.entries).sum(),
            seconds: args.seconds,
            read_lease: args.read_lease,
            cas_per_s: 0.0,
            cas: Summary::default(),
            strong: Summary::default(),
            eventual: Summary::default(),
            served: Served::default(),
            fetches_per_strong_read: None,
            lag: Lag::default(),
            embedded: None,
            lost_writes: 0,
            stale_strong_reads: 0,
            wrong_entries: 0,
            first_violation: None,
            errors,
            first_error,
            verified: Verified::default(),
            nodes: nodes
                .members()
                .iter()
                .map(|Member { node, .. }| NodeReport {
                    name: node.name().into(),
                    address: node.address().into(),
                })
                .collect(),
            import,
        }
    }

    /// Records the results of the writers and readers.
    pub(crate) fn loads(&mut self, writes: &Measured, strong: &Measured, eventual: &Measured) {
        self.cas = writes.writes();
        self.cas_per_s = self.cas.per_s;
        self.strong = strong.reads();
        self.eventual = eventual.reads();
        let all = [writes, strong, eventual];
        self.errors += all.iter().map(|load| load.errors).sum::<u64>();
        let first_error = all.iter().find_map(|load| load.first_error.clone());
        self.first_error = self.first_error.take().or(first_error);
    }

    /// Counts a failed operation.
    pub(crate) fn add_error(&mut self, error: String) {
        self.errors += 1;
        self.first_error.get_or_insert(error);
    }

    /// Records what the ROs have counted during the workload.
    pub(crate) fn counters(&mut self, counters: Counters) {
        self.served = counters.served;
        self.fetches_per_strong_read = counters.fetches_per_strong_read();
    }

    /// The exit code for the demo's result. Gaps in the imported logs are the input's, not the demo's.
    pub(crate) fn exit(&self) -> Exit {
        let is_wrong = self.lost_writes + self.stale_strong_reads + self.wrong_entries > 0;
        if is_wrong || !self.verified.differences.is_empty() {
            Exit::Damaged
        } else if self.errors > 0 {
            Exit::Failed
        } else {
            Exit::Done
        }
    }

    /// The report as text: the import, the workload's figures, and whether the checks passed.
    pub(crate) fn people(&self, out: Output) -> String {
        let mut text = format!("{}\n", self.import.people(out));
        if self.seconds > 0 {
            text.push_str(&format!("\n{}\n{}\n{}\n", self.load_table(out), self.reads(), self.read_leases()));
        }
        if let Some(embedded) = &self.embedded {
            text.push_str(&format!("\n{}\n", embedded.text(out)));
        }
        text + &format!("\n{}", self.verdict_table(out))
    }

    fn load_table(&self, out: Output) -> String {
        let header = ["operation", "rate", "p50", "p99", "max"];
        let mut table = out.table(header, &header[1..]);
        let rows =
            [("compare-and-set", self.cas), ("strong reads", self.strong), ("eventual reads", self.eventual)];
        for (what, summary) in rows {
            let time = |us: f64| units::time(Duration::from_secs_f64(us / 1e6));
            let times = [time(summary.p50_us), time(summary.p99_us), time(summary.max_us)];
            let [p50, p99, max] = times;
            table.add_row([what.to_owned(), units::rate(summary.per_s), p50, p99, max]);
        }
        table.to_string()
    }

    fn reads(&self) -> String {
        let served = self.served;
        let fetches =
            self.fetches_per_strong_read.map_or_else(|| "no".into(), |fetches| format!("{fetches:.3}"));
        format!(
            "reads on the ROs: {} reused a timestamp, {} passed the global check, {} the shard check, {} the page check, {} waited, \
             {} needed no timestamp; {fetches} fetches per strong read\nreplication lag: at most {} and {} ms",
            units::count(served.reused),
            units::count(served.global),
            units::count(served.shard),
            units::count(served.page),
            units::count(served.waited),
            units::count(served.local),
            units::bytes(self.lag.bytes_max),
            self.lag.ms_max,
        )
    }

    fn read_leases(&self) -> String {
        if self.read_lease {
            let reads = units::of(self.served.lease, "strong read", "strong reads");
            format!("read leases: {reads} served under a lease, with no fetch and no wait")
        } else {
            "read leases: off; pass `--read-lease on` to serve strong reads over tcp or verbs without a fetch"
                .into()
        }
    }

    fn verdict_table(&self, out: Output) -> String {
        let mut table = out.table(["verified", "result"], &[]);
        let mut row = |what: &str, wrong: u64, text: String| {
            let verdict = if wrong == 0 { Verdict::Ok } else { Verdict::Fail };
            table.add_row([what.into(), out.verdict(verdict, text)]);
        };
        row("acknowledged writes lost", self.lost_writes, units::count(self.lost_writes));
        row("stale strong reads", self.stale_strong_reads, units::count(self.stale_strong_reads));
        row("entries with wrong bytes", self.wrong_entries, units::count(self.wrong_entries));
        let failed = self.first_error.as_ref().map_or_else(String::new, |error| format!(": {error}"));
        row("failed operations", self.errors, format!("{}{failed}", units::count(self.errors)));
        let verified = &self.verified;
        let nodes = match &verified.differences[..] {
            [] => format!(
                "all {} nodes hold the same {}",
                self.nodes.len(),
                units::of(verified.entries, "entry", "entries")
            ),
            differences => format!("these shards differ: {}", differences.join(", ")),
        };
        row("nodes, byte for byte", verified.differences.len() as u64, nodes);
        if let Some(violation) = &self.first_violation {
            row("first violation", 1, violation.clone());
        }
        table.to_string()
    }
}
