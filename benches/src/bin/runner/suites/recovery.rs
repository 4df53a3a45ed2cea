//! Restarts, memory and the cost of a checkpoint with 1 GiB of data; automatic failover and switchovers.

mod applications;
mod data;
mod elections;
mod fabric;
mod failover;
mod many_clients;
mod overload;
mod restarts;
mod resume;
mod switchover;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;

use self::elections::{WITH_ETCD, WITHOUT_ETCD};
pub(crate) use self::restarts::restart;
use crate::engine::{Run, seconds};
use crate::network::PrivateNetwork;
use crate::report::{self, Column, Column::*, Table};
use crate::results::{Figure::*, MIB, Row, WRITE_RATE};
use crate::servers::programs_dir;
use crate::targets::{Target, at_least, at_most};
use crate::{Result, raw, soft_roce};

/// Measures restarts, automatic failover, memory and the cost of a checkpoint, with 1 GiB of data
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of restarts and failovers
    #[arg(default_value = "3")]
    rounds: NonZeroUsize,
    /// Directory with another rw-node and ro-node, which restart on the same data for comparison
    #[arg(long, value_name = "DIR", value_parser = programs_dir)]
    baseline: Option<PathBuf>,
    /// The only part to run
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
    /// The faults to inject, comma-separated [default: all]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<failover::Fault>,
    /// An interpreter that can import `headwater`, for the parts `clients` and `elections`
    #[arg(long, value_name = "FILE")]
    python: Option<PathBuf>,
    /// Duration of the part `cpu-load`
    #[arg(long, default_value = "1200", value_parser = seconds)]
    seconds: Duration,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/measure-recovery.jsonl")]
    raw: PathBuf,
    /// Set by the runner itself, when it runs in the soft-RoCE machine or in a private network
    #[arg(long, hide = true)]
    guest: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Memory and restarts, with one checkpoint and a log that replaces half of its entries
    Restart,
    /// The outage after each kind of single fault, with etcd and without data
    Failover,
    /// How soon clients with default options follow a new RW; runs only on request
    Clients,
    /// The outage and the failed calls after the RW's host is lost, with `election_timeout`; runs only on request
    Elections,
    /// The pause of a switchover with a million shards and with none; runs only on request
    Switchover,
    /// The cost of 1,000 clients with TLS and users, at their start and in a switchover; runs only on request
    ManyClients,
    /// Saturated CPU and disk, packet loss and a flapping RO, which must cause no election; runs only on request
    CpuLoad,
    /// A switch from tcp to verbs, and a failover while RoCE packets are dropped, on soft-RoCE; runs only on request
    Fabric,
}

const ETCD_OUTAGE: &str = "/etcd/pause_s";
const HOST_LOSSES: &str = "with(out)? etcd";

const COLUMNS: &[Column] = &[
    Median("writes/s", Field(WRITE_RATE)),
    Median("process MiB", InUnits("/bytes", MIB)),
    Median("growth over an empty node / data", Per("/grown_bytes", "/data_bytes")),
    Median("checkpoint MiB", InUnits("/checkpoint_bytes", MIB)),
    Median("log MiB", InUnits("/log_bytes", MIB)),
    Range("cat of the checkpoint, s", Field("/cat_s")),
    Range("RW to first write, s", Field("/rw_s")),
    Range("RO to first strong read, s", Field("/ro_s")),
    Range("longest time without an acknowledged write, s", Field("/outage_s")),
    Range("the same for etcd, s", Field(ETCD_OUTAGE)),
    Range("without_rw_ms, in s", Field("/reported_s")),
    Range("without_rw_ms / measured", Per("/reported_s", "/outage_s")),
    Max("most failed calls", Computed(failed_calls)),
    Max("elections", Field("/elections")),
    Range("longest pause of commits, s", Field("/commit_pause_s")),
    Range("longest pause of strong reads, s", Field("/read_pause_s")),
    Range("Rust, s", Field("/rust_s")),
    Range("Python, s", Field("/python_s")),
    Range("HTTP, s", Field("/http_s")),
    Range("SQL pool, s", Field("/sql_s")),
    Range("SQL pool with forwarding, s", Field("/forwarded_sql_s")),
];
const START_COLUMNS: &[Column] = &[
    Median("handshakes", Field("/start/handshakes")),
    Range("CPU of the nodes, s", Field("/start/cpu_s")),
    Range("of their listener threads, s", Field("/start/listeners_s")),
];
const SWITCHOVER_COLUMNS: &[Column] = &[
    Median("handshakes", Field("/switchover/handshakes")),
    Median("connections afterwards", Field("/connections")),
    Range("CPU of the nodes, s", Field("/switchover/cpu_s")),
    Range("of their listener threads, s", Field("/switchover/listeners_s")),
    Range("of the busiest, s", Field("/switchover/busiest_listener_s")),
    Range("the command, s", Field("/command_s")),
    Range("longest control request, ms", Field("/control/longest_ms")),
    Range("longest /livez, ms", Field("/health/longest_ms")),
    Range("longest call, s", Field("/longest_call_s")),
    Max("most failed calls", Computed(failed_calls)),
];
const TABLES: &[Table] = &[
    Table("Writes", "writes", &[COLUMNS]),
    Table("Memory after the writes", "memory", &[COLUMNS]),
    Table("What a restart reads", "recovered", &[COLUMNS]),
    Table("Restarts", "restart", &[COLUMNS]),
    Table("Faults", "fault", &[COLUMNS]),
    Table("The RW's host is lost", HOST_LOSSES, &[COLUMNS]),
    Table("Switchovers with one node down", "switchover", &[COLUMNS]),
    Table("1,000 clients connect and read", many_clients::SCENARIO, &[START_COLUMNS]),
    Table("A switchover with 1,000 clients", many_clients::SCENARIO, &[SWITCHOVER_COLUMNS]),
    Table("An overloaded host", "overload", &[COLUMNS]),
    Table("From the new RW's first write until a client resumes", "clients", &[COLUMNS]),
    Table("On soft-RoCE", "switch|failover to tcp", &[COLUMNS]),
];
const TARGETS: &[Target] = &[
    at_least(0.8, "writes/s: checkpoint / none").on(
        "writes",
        "checkpoint",
        Ratio(WRITE_RATE, "no checkpoint"),
    ),
    at_most(1.2, "memory of the process / data").on("memory", "", Per("/bytes", "/data_bytes")),
    at_most(1.1, "RW restart / baseline").on("restart", "this build", Ratio("/rw_s", "baseline")),
    at_most(1.1, "RO restart / baseline").on("restart", "this build", Ratio("/ro_s", "baseline")),
    at_most(2.0, "outage after the RW is killed, s").on("fault", "RwKilled", Field("/outage_s")),
    at_most(8.0, "outage after any single fault, s").on("fault", "", Field("/outage_s")),
    at_most(2.0, "outage without etcd, s").on(WITHOUT_ETCD, "", Field("/outage_s")),
    at_most(1.25, "outage without etcd / etcd's own").on(WITHOUT_ETCD, "", Per("/outage_s", ETCD_OUTAGE)),
    at_most(1.5, "outage with etcd - etcd's own, s").on(
        WITH_ETCD,
        "",
        Computed(|row| row.get("/outage_s") - row.get(ETCD_OUTAGE)),
    ),
    at_most(0.0, "failed calls").on(HOST_LOSSES, "", Computed(failed_calls)).in_every_round(),
    at_most(1.5, "switchover: a million shards / none").on(
        "switchover",
        switchover::FULL,
        Ratio("/outage_s", switchover::EMPTY),
    ),
    at_most(0.0, "failed calls").on(many_clients::SCENARIO, "", Computed(failed_calls)).in_every_round(),
    at_most(0.0, "elections").on("overload", "", Field("/elections")),
    at_most(1.0, "Rust resumes, s").on("clients", "", Field("/rust_s")).in_every_round(),
    at_most(1.0, "Python resumes, s").on("clients", "", Field("/python_s")).in_every_round(),
    at_most(1.0, "HTTP resumes, s").on("clients", "", Field("/http_s")).in_every_round(),
    at_most(1.0, "SQL pool resumes, s").on("clients", "", Field("/sql_s")).in_every_round(),
    at_most(1.0, "SQL pool with forwarding resumes, s")
        .on("clients", "", Field("/forwarded_sql_s"))
        .in_every_round(),
    at_most(1.0, "pause of commits / lease")
        .on("switch", "", Per("/commit_pause_s", "/lease_s"))
        .in_every_round(),
    at_most(1.0, "pause of strong reads / lease")
        .on("switch", "", Per("/read_pause_s", "/lease_s"))
        .in_every_round(),
    at_most(0.0, "failed requests").on("switch", "", Field("/errors")).in_every_round(),
    at_most(1.1, "failover: RoCE dropped / rdma off").on(
        "failover to tcp",
        "RoCE dropped",
        Ratio("/outage_s", "rdma off"),
    ),
];

/// The sum over the clients that ran.
fn failed_calls(row: Row<'_>) -> f64 {
    let counts = ["writer", "rust", "http", "python"].map(|client| row.get(&format!("/{client}/errors")));
    counts.into_iter().filter(|count| !count.is_nan()).reduce(|sum, count| sum + count).unwrap_or(f64::NAN)
}

pub(crate) fn main(Args { rounds, baseline, only, faults, python, seconds, raw, guest }: &Args) -> Result {
    let has_clients = matches!(only, Some(Part::Clients | Part::Elections));
    if python.is_some() && !has_clients {
        return Err("--python needs --only clients or --only elections".into());
    }
    let needs_network = matches!(only, Some(Part::Elections | Part::ManyClients | Part::CpuLoad));
    let network = needs_network.then(|| PrivateNetwork::enter(*guest)).transpose()?;
    let network = || network.as_ref().expect("this part has a private network");
    if python.is_none() && has_clients {
        println!("Python skipped: pass --python");
    }
    let results = Run::new(raw, raw::plain)?.execute(None, async |run| {
        if matches!(only, None | Some(Part::Restart)) {
            let cluster = data::filled_cluster(run, only.is_some()).await?;
            restarts::measure(run, cluster, baseline.as_deref(), rounds.get()).await?;
        }
        match only {
            None | Some(Part::Failover) => failover::measure(run, faults, rounds.get()).await,
            Some(Part::Clients) => resume::measure(run, python.as_deref(), rounds.get()).await,
            Some(Part::Elections) => {
                elections::measure(run, network(), python.as_deref(), rounds.get()).await
            }
            Some(Part::Switchover) => switchover::measure(run, rounds.get()).await,
            Some(Part::ManyClients) => many_clients::measure(run, network(), rounds.get()).await,
            Some(Part::CpuLoad) => overload::measure(run, network(), *seconds).await,
            Some(Part::Fabric) if *guest => fabric::measure(run, rounds.get()).await,
            Some(Part::Fabric) => {
                let command = ["recovery", &rounds.to_string(), "--only", "fabric", "--guest"];
                soft_roce::delegate(run, &command, raw::from_plain)
            }
            Some(Part::Restart) => Ok(()),
        }
    })?;
    report::print(&results, TABLES, TARGETS)
}
