//! The command line, and the setup of one seed's process.

mod campaign;
mod etcd;
mod features;
mod log;
mod outcome;
mod scenario;

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use headwater_node::terminated;
use headwater_protocol::CommitMode;

use self::features::{Feature, Features};
use self::outcome::Outcome;
use self::scenario::Fault;
use crate::kernel;

/// The real seconds after which a seed counts as hung. One takes a few, but `scripts/check` gives it only idle CPU time.
const SEED_MAX: u32 = 1200;

/// Runs Headwater clusters on a simulated kernel, and checks their clients' histories for linearizability
#[derive(Parser, Debug)]
#[command(name = "simulate")]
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

/// What each seed runs.
#[derive(clap::Args, Debug)]
struct Plan {
    /// Rounds of faults per seed; each injects up to three overlapping faults
    #[arg(long, default_value_t = 8)]
    turns: u32,
    /// Operator accidents per seed: rolled-back, cloned or wiped disks, concurrent or interrupted promotions
    #[arg(long, default_value_t = 2)]
    accidents: u32,
    /// Commit mode [default: drawn for each seed]
    #[arg(long, value_name = "MODE")]
    commit: Option<CommitMode>,
    /// Use exactly these features, or none if the list is omitted [default: drawn for each seed]
    #[arg(long, value_name = "LIST", value_delimiter = ',', num_args = 0..)]
    features: Option<Vec<Feature>>,
    /// Draw each turn's faults only from these [default: all]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    faults: Vec<Fault>,
}

impl Plan {
    /// Exits with a usage error if the named features and commit mode are not possible together.
    fn features_of(&self, seed: u64) -> Features {
        let features = Features::draw(seed, self.commit, self.features.as_deref());
        features.unwrap_or_else(|why| Args::command().error(ErrorKind::ArgumentConflict, why).exit())
    }

    /// The arguments that run `seed` with this plan. They name its features, so they outlast a change of the draw.
    fn args(&self, seed: u64) -> Vec<String> {
        let mut args = vec![
            format!("--seed={seed}"),
            format!("--turns={}", self.turns),
            format!("--accidents={}", self.accidents),
        ];
        args.extend(self.faults.iter().map(|fault| format!("--faults={}", fault.name())));
        args.extend(self.features_of(seed).args());
        args
    }
}

pub(crate) fn main() -> ExitCode {
    let args = Args::parse();
    let Some(seed) = args.seed else { return campaign::run(&args) };
    if !ensure_reproducible() {
        return ExitCode::FAILURE;
    }
    let features = args.plan.features_of(seed);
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
    (0..kernel::HOSTS_MAX)
        .for_each(|host| std::fs::create_dir(kernel::disk(host)).expect("cannot create a directory"));
    // Use a new thread, because this one's thread-local random state was seeded outside the simulation.
    let scenario_thread = std::thread::spawn(move || run_seed(seed, features, &args.plan));
    let outcome = scenario_thread.join().expect("the scenario does not panic");
    kernel::outside(|| {
        println!("{}", serde_json::to_string(&outcome).expect("an outcome is JSON"));
        drop(dir);
        kernel::exit(i32::from(!outcome.wrong.is_empty()))
    })
}

fn run_seed(seed: u64, features: Features, plan: &Plan) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    // All tokio runtimes in a process share one signal pipe. Create it here, so that no node's exit closes
    // it.
    let listened = runtime.block_on(async { terminated().map(drop) });
    listened.expect("cannot install signal handlers");
    let mut outcome = runtime.block_on(scenario::run(seed, features, plan));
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
