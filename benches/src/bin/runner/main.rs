//! Runs the cluster benchmarks. `scripts/bench --help SUITE` describes each suite's method.
//!
//! A suite lists cases, tables and targets. The [`engine`] measures the cases in alternating rounds, and stores one
//! sample per case and round. Tables, targets and plots are computed from those [`results`] alone.

mod blocking;
mod clients;
mod embedded;
mod engine;
mod in_process;
mod machine;
mod network;
mod pipeline;
mod plot;
mod process;
mod raw;
mod report;
mod results;
mod servers;
mod soft_roce;
mod suites;
mod targets;
mod workload;

use std::process::ExitCode;

use clap::Parser;

use crate::engine::Interrupted;
use crate::suites::*;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Runs a suite of cluster benchmarks. TEST_PROGRAMS=DIR selects prebuilt nodes.
#[derive(Parser)]
#[command(bin_name = "scripts/bench")]
enum Suite {
    ReadLatency(read_latency::Args),
    ReadLimits(read_limits::Args),
    ReadUnderWrites(read_under_writes::Args),
    WriteLimits(write_limits::Args),
    Peers(peers::Args),
    Growth(growth::Args),
    Ablations(ablations::Args),
    Recovery(recovery::Args),
    HeavyRequests(heavy_requests::Args),
    History(history::Args),
    Modes(modes::Args),
}

fn main() -> ExitCode {
    let done = match &Suite::parse() {
        Suite::ReadLatency(args) => read_latency::main(args),
        Suite::ReadLimits(args) => read_limits::main(args),
        Suite::ReadUnderWrites(args) => read_under_writes::main(args),
        Suite::WriteLimits(args) => write_limits::main(args),
        Suite::Peers(args) => peers::main(args),
        Suite::Growth(args) => growth::main(args),
        Suite::Ablations(args) => ablations::main(args),
        Suite::Recovery(args) => recovery::main(args),
        Suite::HeavyRequests(args) => heavy_requests::main(args),
        Suite::History(args) => history::main(args),
        Suite::Modes(args) => modes::main(args),
    };
    let Err(error) = done else { return ExitCode::SUCCESS };
    eprintln!("{}: {error}", std::env::args().nth(1).unwrap_or_default());
    error.downcast_ref().map_or(ExitCode::FAILURE, |Interrupted(signal)| (128 + signal).into())
}
