//! Commit modes and read levels, as the shipped `headwater bench` measures them.

use std::process::{Command, Stdio};

use benches::system::program;

use crate::engine::{Run, case};
use crate::machine::{self, LATENCY};
use crate::report::{self, Column, Column::Range, Table};
use crate::results::Figure::*;
use crate::servers::cluster;
use crate::{Result, raw};

/// Measures a local cluster with `headwater bench`, and prints ratios.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Number of rounds
    #[arg(default_value_t = 5)]
    rounds: usize,
    /// Seconds per case in each round
    #[arg(default_value = "3")]
    seconds: String,
}

enum Job {
    Flush,
    RoundTrip,
    Cas(&'static str),
    Read(usize, &'static str),
}

const CAS: &str = "bench cas --shards 1 --connections 1";
const READ: &str = "bench read --op head --clients 64 --connections 64 --shards 64 --while-writing other";
const CASES: [(&str, &str, Job); 9] = [
    ("machine", "fdatasync", Job::Flush),
    ("machine", "round trip", Job::RoundTrip),
    ("one client's CaS", "local", Job::Cas("local")),
    ("one client's CaS", "received 1", Job::Cas("received 1")),
    ("one client's CaS", "flushed 1", Job::Cas("flushed 1")),
    ("RO on shm", "eventual", Job::Read(1, "eventual")),
    ("RO on shm", "strong", Job::Read(1, "strong")),
    ("RO on tcp", "eventual", Job::Read(2, "eventual")),
    ("RO on tcp", "strong", Job::Read(2, "strong")),
];
const COLUMNS: &[Column] = &[
    Range("p50 µs", Computed(|row| row.get("/cas/p50_us").max(row.get(LATENCY)))),
    Range("/ local", Ratio("/cas/p50_us", "local")),
    Range(
        "/ (fdatasync + round trip)",
        Computed(|row| row.get("/cas/p50_us") / machine::write_floor(row.at("machine"))),
    ),
    Range("reads/s", Field("/read/per_s")),
    Range("/ eventual", Ratio("/read/per_s", "eventual")),
    Range(
        "fetches/read",
        Computed(
            |row| if row.contender == "strong" { row.get("/fetches_per_strong_read") } else { f64::NAN },
        ),
    ),
];
const TABLES: &[Table] = &[Table("Writes", "machine|one.*", &[COLUMNS]), Table("Reads", "RO.*", &[COLUMNS])];

pub(crate) fn main(args: &Args) -> Result {
    let cases = CASES.map(|(scenario, contender, job)| case(scenario, contender, args.rounds, job));
    let results = Run::new("target/measure.jsonl", raw::measure)?.execute(None, async |run| {
        let mut cluster = cluster(2, "shm")?;
        cluster.node_mut(2).set("transport", "tcp");
        let cluster = cluster.launch().await?;
        let bench = async |words: &str, more: &[&str]| {
            let mut command = Command::new(program(None, "headwater")?);
            command.args(words.split(' ')).args(more).stderr(Stdio::inherit());
            command.args(["--nodes", cluster.rw().address(), "--seconds", &args.seconds, "--json"]);
            let output = tokio::task::spawn_blocking(move || command.output()).await??;
            if !output.status.success() {
                return Err(format!("headwater bench failed ({})", output.status).into());
            }
            Ok(serde_json::from_slice(&output.stdout)?)
        };
        run.rounds(&cases, async |job, _| match *job {
            Job::Flush => machine::flush(),
            Job::RoundTrip => machine::round_trip(),
            Job::Cas(mode) => bench(CAS, &["--commit", mode]).await,
            Job::Read(ro, level) => {
                bench(READ, &["--node", cluster.node(ro).address(), "--consistency", level]).await
            }
        })
        .await
    })?;
    report::print(&results, TABLES, &[])
}
