//! Runs many seeds, each in its own process.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use serde::Serialize;

use super::features::{COMMIT_MODES, Feature};
use super::outcome::Outcome;
use super::{Args, Plan};
use crate::kernel::EXIT_STUCK;

/// A campaign of this many seeds fails if it never drew some feature or commit mode. By chance alone, that happens to
/// fewer than one in a million.
const LONG_CAMPAIGN_SEEDS: u64 = 250;

/// The combined results of all seeds.
#[derive(Default, Debug, Serialize)]
struct Report {
    seeds: u64,
    failed: Vec<u64>,
    /// The number of seeds with each feature and each commit mode.
    seeds_with: BTreeMap<String, u64>,
    /// The features and commit modes that no seed drew. Empty if the arguments name any.
    never_drawn: BTreeSet<String>,
    faults: BTreeMap<String, u32>,
    promotions: u32,
    failovers: u32,
    liveness_checks: u32,
    justified_waits: u32,
    waits_for_operator: u32,
    /// With elections: the longest time without an acknowledged write after a single fault of the RW, by fault.
    outage_ms_max: BTreeMap<String, u64>,
    committed: usize,
    strong_reads: usize,
    /// The counts of the atomic workload, by name.
    atomic: BTreeMap<String, u64>,
    lease_reads: u64,
    seeds_with_lease_reads: u64,
    seeds_with_cold_reads: u64,
    seeds_with_archive_reads: u64,
    /// The seeds in which retention removed entries while faults were being injected.
    seeds_with_retention: u64,
    /// The reads that embedded replicas served themselves, by link.
    embedded_reads: BTreeMap<String, u64>,
    /// The longest write pause that a failed lease holder caused, by fault.
    write_pause_ms_max: BTreeMap<String, u64>,
    simulated_s: f64,
    took_s: f64,
}

/// Runs seeds on all CPUs, for `--seeds` or `--for`. Prints each failure at once, with the command that
/// replays it.
pub(crate) fn run(args: &Args) -> ExitCode {
    let first = args.first.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
    println!("starting at seed {first}");
    let (began, next) = (Instant::now(), AtomicU64::new(first));
    let report = Mutex::new(Report::new(&args.plan));
    let is_over = |seed: u64| match args.lasts {
        Some(lasts) => began.elapsed() >= Duration::from(lasts),
        None => seed >= first + args.seeds,
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if is_over(seed) {
                        return;
                    }
                    let seed_result = run_seed(seed, &args.plan);
                    report.lock().expect("the lock is not poisoned").add(seed, &args.plan, seed_result);
                }
            });
        }
    });
    let mut report = report.into_inner().expect("the lock is not poisoned");
    report.took_s = began.elapsed().as_secs_f64();
    let lacks_coverage = report.seeds >= LONG_CAMPAIGN_SEEDS && !report.never_drawn.is_empty();
    if lacks_coverage {
        println!("the campaign failed, because no seed drew {:?}", report.never_drawn);
    }
    println!("{}", serde_json::to_string(&report).expect("a report is JSON"));
    ExitCode::from(u8::from(lacks_coverage || !report.failed.is_empty()))
}

/// Runs one seed in a child process. If that prints no outcome, the error has its exit status and standard
/// error.
fn run_seed(seed: u64, plan: &Plan) -> Result<Outcome, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(program);
    command.args(plan.args(seed));
    let output = command.output().map_err(|error| error.to_string())?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let why = match output.status.code() {
            Some(EXIT_STUCK) => "deadlock: all threads were blocked".to_owned(),
            _ => output.status.to_string(),
        };
        format!("{why}\n{}", String::from_utf8_lossy(&output.stderr))
    })
}

fn keep_longest(longest: &mut BTreeMap<String, u64>, times: BTreeMap<String, u64>) {
    for (fault, ms) in times {
        let longest = longest.entry(fault).or_default();
        *longest = ms.max(*longest);
    }
}

impl Report {
    fn new(plan: &Plan) -> Report {
        let mut report = Report::default();
        if plan.commit.is_none() && plan.features.is_none() {
            report.never_drawn.extend(Feature::value_variants().iter().map(ToString::to_string));
            report.never_drawn.extend(COMMIT_MODES.iter().map(ToString::to_string));
        }
        report
    }

    fn add(&mut self, seed: u64, plan: &Plan, seed_result: Result<Outcome, String>) {
        self.seeds += 1;
        let features = plan.features_of(seed);
        for name in features.iter().map(|feature| feature.to_string()).chain([features.commit.to_string()]) {
            self.never_drawn.remove(&name);
            *self.seeds_with.entry(name).or_default() += 1;
        }
        let wrong = match seed_result {
            Ok(outcome) => {
                for (fault, count) in outcome.faults {
                    *self.faults.entry(fault).or_default() += count;
                }
                self.promotions += outcome.promotions;
                self.failovers += outcome.failovers;
                self.liveness_checks += outcome.liveness_checks;
                self.justified_waits += outcome.justified_waits;
                self.waits_for_operator += outcome.waits_for_operator;
                keep_longest(&mut self.outage_ms_max, outcome.outage_ms);
                self.committed += outcome.committed;
                self.strong_reads += outcome.strong_reads;
                for (name, count) in outcome.atomic {
                    *self.atomic.entry(name).or_default() += count;
                }
                for (link, count) in outcome.embedded_reads {
                    *self.embedded_reads.entry(link).or_default() += count;
                }
                self.lease_reads += outcome.lease_reads;
                self.seeds_with_lease_reads += u64::from(outcome.lease_reads > 0);
                self.seeds_with_cold_reads += u64::from(outcome.cold_bytes > 0);
                self.seeds_with_archive_reads += u64::from(outcome.archive_read_bytes > 0);
                self.seeds_with_retention += u64::from(outcome.retention_removed > 0);
                keep_longest(&mut self.write_pause_ms_max, outcome.write_pause_ms);
                self.simulated_s += outcome.seconds;
                outcome.wrong
            }
            Err(why) => vec![why],
        };
        if !wrong.is_empty() {
            self.failed.push(seed);
            println!(
                "seed {seed} failed; to reproduce it with the nodes' logs, run: simulate {} --log FILE",
                plan.args(seed).join(" ")
            );
            wrong.iter().for_each(|what| println!("  {what}"));
        }
    }
}
