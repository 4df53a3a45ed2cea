//! Compares Headwater with PostgreSQL, etcd and Redis, as packaged, all on this machine.
//!
//! Run it with `scripts/peers`, whose header describes the workloads.
//!
//! The systems alternate within each round, so background load affects all of them. Each run starts its system afresh.
//! Ratios are computed only within a round.

mod contender;
mod contest;
mod goals;
mod machine;
mod plot;
mod results;
mod usage;
mod workload;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use benches::system::Failure;
use clap::Parser;
use tokio::runtime::{Builder, Runtime};

use crate::contest::Contest;

/// Compares Headwater with PostgreSQL, etcd and Redis on this machine, and reports which goals are met.
#[derive(Parser, Debug)]
#[command(after_help = "The header of scripts/peers describes the workloads.")]
struct Args {
    /// Run three rounds of two seconds, with fewer systems; takes about five minutes
    #[arg(long)]
    quick: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// Run only the workloads whose name contains WORD; a final `$` matches the end of the name
    #[arg(long, value_name = "WORD", default_value = "")]
    only: String,
    /// Run only the systems whose name contains WORD, matched as for --only; can be repeated
    #[arg(long, value_name = "WORD")]
    systems: Vec<String>,
    /// Directory with the rw-node and ro-node to measure [default: this program's directory]
    #[arg(long, value_name = "DIR", value_parser = programs)]
    programs: Option<PathBuf>,
    /// Directory with the rw-node and ro-node of another build, to compare `mix` and read latency with.
    /// `scripts/peers --baseline 0.1.0` builds that release
    #[arg(long, value_name = "DIR", value_parser = programs)]
    baseline: Option<PathBuf>,
    /// Directory for the data of ROs, standbys and etcd followers, ideally on another disk than TMPDIR [default: TMPDIR]
    #[arg(long, value_name = "DIR")]
    replica_dir: Option<PathBuf>,
    /// Threads of the load generator, for every system [default: half of the CPUs]
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// Number of rounds [default: 5, with --quick 3]
    #[arg(long)]
    rounds: Option<usize>,
    /// Seconds per system and workload in each round [default: 5, with --quick 2]
    #[arg(long)]
    seconds: Option<f64>,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/peers.jsonl")]
    raw: PathBuf,
    /// Directory to write SVG plots to
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
}

fn programs(dir: &str) -> Result<PathBuf, String> {
    let dir = PathBuf::from(dir);
    match ["rw-node", "ro-node"].into_iter().find(|name| !dir.join(name).is_file()) {
        Some(missing) => Err(format!("the directory does not contain {missing}")),
        None => Ok(dir),
    }
}

/// The load generator shares the CPUs with the servers, so it leaves them half.
fn runtime(threads: Option<NonZeroUsize>) -> std::io::Result<Runtime> {
    match threads.map_or(std::thread::available_parallelism()?.get() / 2, NonZeroUsize::get) {
        0 | 1 => Builder::new_current_thread().enable_all().build(),
        threads => Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
    }
}

fn measure(args: &Args) -> Result<(), Failure> {
    let runtime = runtime(args.threads).map_err(|e| format!("cannot start the load generator: {e}"))?;
    runtime.block_on(Contest::new(args)?.run())?.show(args)
}

fn main() -> ExitCode {
    match measure(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("peers: {failure}");
            ExitCode::FAILURE
        }
    }
}
