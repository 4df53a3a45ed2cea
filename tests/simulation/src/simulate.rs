//! The command line, and the setup of one seed's process.

mod campaign;
mod etcd;
mod log;
mod scenario;

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Parser;
use headwater_node::terminated;

use crate::kernel;

/// The real seconds after which a seed counts as hung. One takes a few, but `scripts/check` gives it only idle CPU time.
const SEED_MAX: u32 = 1200;

/// Runs Headwater clusters on a simulated kernel, and checks their clients' histories for linearizability
#[derive(Parser, Debug)]
struct Args {
    /// Number of seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Run seeds for this duration instead
    #[arg(long = "for", value_name = "TIME", conflicts_with = "seeds")]
    lasts: Option<humantime::Duration>,
    /// First seed [default: different on each run]
    #[arg(long, value_name = "SEED")]
    first: Option<u64>,
    /// Run this seed only
    #[arg(long, conflicts_with_all = ["seeds", "lasts", "first"])]
    seed: Option<u64>,
    #[command(flatten)]
    plan: Plan,
    /// File to write the nodes' logs to
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// File to write a system call trace to, for comparing two runs of a seed that differ
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Log level of the nodes
    #[arg(long, default_value = "info")]
    level: String,
}

/// How many faults a seed injects.
#[derive(clap::Args, Clone, Copy, Debug)]
struct Plan {
    /// Rounds of faults per seed; each injects up to three overlapping faults
    #[arg(long, default_value_t = 8)]
    turns: u32,
    /// Operator accidents per seed: rolled-back, cloned or wiped disks, concurrent or interrupted promotions
    #[arg(long, default_value_t = 2)]
    accidents: u32,
}

impl Plan {
    /// The arguments that run `seed` with this plan.
    fn args(self, seed: u64) -> [String; 3] {
        [
            format!("--seed={seed}"),
            format!("--turns={}", self.turns),
            format!("--accidents={}", self.accidents),
        ]
    }
}

pub(crate) fn main() -> ExitCode {
    let args = Args::parse();
    let Some(seed) = args.seed else { return campaign::run(&args) };
    if !ensure_reproducible() {
        return ExitCode::FAILURE;
    }
    kernel::end_after(SEED_MAX);
    let dir = tempfile::tempdir().expect("cannot create a temporary directory");
    if let Some(path) = &args.log {
        log::write_to(File::create(path).expect("cannot create the --log file"), &args.level);
    }
    let trace = args.trace.map(|path| File::create(path).expect("cannot create the --trace file"));
    kernel::begin(seed, trace);
    std::env::set_current_dir(dir.path()).expect("cannot enter the directory");
    std::fs::create_dir("disks").expect("cannot create a directory");
    kernel::set_disks(Path::new("disks"));
    (1..=scenario::NODES_MAX)
        .for_each(|host| std::fs::create_dir(kernel::disk(host)).expect("cannot create a directory"));
    // Use a new thread, because this one's thread-local random state was seeded outside the simulation.
    let scenario_thread = std::thread::spawn(move || run_seed(seed, args.plan));
    let outcome = scenario_thread.join().expect("the scenario does not panic");
    kernel::outside(|| {
        println!("{}", serde_json::to_string(&outcome).expect("an outcome is JSON"));
        drop(dir);
        kernel::exit(i32::from(!outcome.wrong.is_empty()))
    })
}

fn run_seed(seed: u64, plan: Plan) -> scenario::Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    // All tokio runtimes in a process share one signal pipe. Create it here, so that no node's exit closes
    // it.
    let listened = runtime.block_on(async { terminated().map(drop) });
    listened.expect("cannot install signal handlers");
    let mut outcome = runtime.block_on(scenario::run(seed, plan));
    let (digest, calls) = kernel::digest();
    (outcome.digest, outcome.calls) = (format!("{digest:016x}"), calls);
    outcome.seconds = kernel::now() as f64 / 1e9;
    outcome
}

/// Re-executes the process once, with fixed addresses and a fixed environment, so that runs are reproducible.
/// Returns `true` in the new process, and `false` if `exec` fails.
fn ensure_reproducible() -> bool {
    const MARK: &str = "SIMULATED";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    kernel::fix_addresses();
    let mut command = Command::new("/proc/self/exe");
    command.args(std::env::args_os().skip(1)).env_clear().env(MARK, "1").env("MALLOC_ARENA_MAX", "1");
    command.env("TOKIO_WORKER_THREADS", "2");
    eprintln!("cannot re-execute the simulator: {}", command.exec());
    false
}
