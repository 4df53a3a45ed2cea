//! Measures how long heavy requests delay another client, how their cost grows, and what single requests cost.
//!
//! Run it with `scripts/heavy-requests`, whose header describes the method.

mod delays;
mod probe;
mod scenarios;
mod single;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use benches::system::Failure;
use clap::Parser;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Measures how long heavy requests delay another client's head reads, and prints a Markdown table.
#[derive(Parser, Debug)]
#[command(after_help = "The header of scripts/heavy-requests describes the method.")]
struct Args {
    /// Directory with the rw-node and ro-node to measure [default: this program's directory]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Run only the scenarios whose name contains WORD; can be repeated
    #[arg(long, value_name = "WORD")]
    only: Vec<String>,
    /// Measure an RO instead of a lone RW; heavy writes still go to the RW
    #[arg(long)]
    ro: bool,
    /// Transport of the ROs
    #[arg(long, default_value = "shm", value_parser = ["shm", "tcp"])]
    transport: String,
    /// Directory with the programs of another build; compares single reads and writes with it instead
    #[arg(long, value_name = "DIR", conflicts_with_all = ["only", "ro"])]
    baseline: Option<PathBuf>,
    /// Minimum repetitions of each scenario, or rounds of the comparison [default: 3, with --baseline 9]
    #[arg(long)]
    rounds: Option<NonZeroUsize>,
}

/// Confines this thread to two CPUs. Its threads and nodes inherit that, so each node has one session thread.
fn use_two_cpus() -> rustix::io::Result<()> {
    let (all, mut two) = (sched_getaffinity(None)?, CpuSet::new());
    (0..CpuSet::MAX_CPU).filter(|cpu| all.is_set(*cpu)).take(2).for_each(|cpu| two.set(cpu));
    sched_setaffinity(None, &two)
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| format!("cannot start a runtime: {e}"))
}

fn measure(args: &Args) -> Result<(), Failure> {
    use_two_cpus().map_err(|e| format!("cannot set the CPU affinity: {e}"))?;
    let rounds = |default| args.rounds.map_or(default, NonZeroUsize::get);
    match &args.baseline {
        Some(baseline) => runtime()?.block_on(single::compare(args, baseline, rounds(9))),
        None => runtime()?.block_on(delays::measure(args, rounds(3))),
    }
}

fn main() -> ExitCode {
    match measure(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("heavy-requests: {failure}");
            ExitCode::FAILURE
        }
    }
}
