//! Restarts, memory and the cost of a checkpoint with 1 GiB of data, and automatic failover.

mod applications;
mod data;
mod fabric;
mod failover;
mod restarts;
mod resume;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;

pub(crate) use self::restarts::restart;
use crate::engine::Run;
use crate::report::{self, Column, Column::*, Table};
use crate::results::{Figure::*, MIB, WRITE_RATE};
use crate::servers::programs_dir;
use crate::targets::{Target, at_least, at_most};
use crate::{Result, raw, soft_roce};

/// How long a cluster must keep its RW on a saturated host.
const CPU_LOAD: Duration = Duration::from_secs(20 * 60);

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
    /// An interpreter that can import `headwater`, for the part `clients`
    #[arg(long, value_name = "FILE")]
    python: Option<PathBuf>,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/measure-recovery.jsonl")]
    raw: PathBuf,
    /// Set by the runner itself, when it runs in the soft-RoCE machine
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
    /// Twenty minutes beside busy threads, which must cause no failover; runs only on request
    CpuLoad,
    /// A switch from tcp to verbs, and a failover while RoCE packets are dropped, on soft-RoCE; runs only on request
    Fabric,
}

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
    Range("longest pause of commits, s", Field("/commit_pause_s")),
    Range("longest pause of strong reads, s", Field("/read_pause_s")),
    Range("Rust, s", Field("/rust_s")),
    Range("Python, s", Field("/python_s")),
    Range("HTTP, s", Field("/http_s")),
    Range("SQL pool, s", Field("/sql_s")),
    Range("SQL pool with forwarding, s", Field("/forwarded_sql_s")),
];
const TABLES: &[Table] = &[
    Table("Writes", "writes", &[COLUMNS]),
    Table("Memory after the writes", "memory", &[COLUMNS]),
    Table("What a restart reads", "recovered", &[COLUMNS]),
    Table("Restarts", "restart", &[COLUMNS]),
    Table("Faults", "fault|CPU load", &[COLUMNS]),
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
    at_most(0.5, "RW restart / baseline").on("restart", "this build", Ratio("/rw_s", "baseline")),
    at_most(0.5, "RO restart / baseline").on("restart", "this build", Ratio("/ro_s", "baseline")),
    at_most(2.0, "outage after the RW is killed, s").on("fault", "RwKilled", Field("/outage_s")),
    at_most(8.0, "outage after any single fault, s").on("fault", "", Field("/outage_s")),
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

pub(crate) fn main(Args { rounds, baseline, only, faults, python, raw, guest }: &Args) -> Result {
    if python.is_some() && *only != Some(Part::Clients) {
        return Err("--python needs --only clients".into());
    }
    let results = Run::new(raw, raw::plain)?.execute(None, async |run| {
        if matches!(only, None | Some(Part::Restart)) {
            let cluster = data::filled_cluster(run, only.is_some(), baseline.is_some()).await?;
            restarts::measure(run, cluster, baseline.as_deref(), rounds.get()).await?;
        }
        match only {
            None | Some(Part::Failover) => failover::measure(run, faults, rounds.get()).await,
            Some(Part::Clients) => resume::measure(run, python.as_deref(), rounds.get()).await,
            Some(Part::CpuLoad) => failover::survive_cpu_load(run, CPU_LOAD).await,
            Some(Part::Fabric) if *guest => fabric::measure(run, rounds.get()).await,
            Some(Part::Fabric) => {
                let command = ["measure-recovery", &rounds.to_string(), "--only", "fabric", "--guest"];
                soft_roce::delegate(run, &command, raw::from_plain)
            }
            Some(Part::Restart) => Ok(()),
        }
    })?;
    report::print(&results, TABLES, TARGETS)
}
