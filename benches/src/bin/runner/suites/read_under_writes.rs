//! What strong reads cost, beside eventual ones, as the write rate grows.

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use benches::system::Standby;
use benches::workers::payload;
use headwater_protocol::Consistency;
use plotters::style::RGBColor;
use serde_json::{Value, json};

use super::ablations::DEFAULT_SLOTS;
use crate::clients::{Clients, lasting, new_shards, without_errors};
use crate::engine::{Run, case, seconds, selects};
use crate::pipeline::{Pipeline, Protocol};
use crate::plot::{self, Axis, Panel, Series};
use crate::report::{self, Column, LOAD, SERVED, Table};
use crate::results::{Figure::Ratio, *};
use crate::servers::{Product, READ_LEASE, Servers, Setup, headwater, postgresql};
use crate::targets::{Target, at_least, at_most};
use crate::workload::*;
use crate::{Result, raw};

/// Compares strong and eventual reads under heavy writes, and plots read latency against the write rate.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help read-under-writes` describes the scenarios.")]
pub(crate) struct Args {
    /// Run only the scenarios whose name contains WORD
    #[arg(long, value_name = "WORD", default_value = "")]
    only: String,
    /// Number of rounds
    #[arg(long, default_value = "21")]
    rounds: NonZeroUsize,
    /// Seconds per case in each round
    #[arg(long, value_parser = seconds, default_value = "0.2")]
    seconds: Duration,
    /// File for the raw results, one JSON object per line; the plot gets the extension `svg`; both are overwritten
    #[arg(long, value_name = "FILE", default_value = "target/read-under-writes.jsonl")]
    raw: PathBuf,
}

const ENTRY_BYTES: usize = 200;
const READERS: Load = Load { shards: 1000, pick: Pick::Uniform, ..readers(16, ENTRY_BYTES) };
const HEAVY: f64 = 20_000.0;
const PLOTTED_RATES: [f64; 4] = [200.0, 1000.0, 5000.0, HEAVY];
/// Above this rate, PostgreSQL's writers run in a closed loop, because it would fall behind.
const POSTGRESQL_RATE_MAX: f64 = 1000.0;

const SHM: Setup = headwater(1, "shm");
const TCP: Setup = headwater(1, "tcp");
const LEASE: Setup = Setup { flags: READ_LEASE, ..TCP };

const fn without(left_out: &'static str) -> Setup {
    let (shard_slots, page_slots) = DEFAULT_SLOTS;
    Setup { product: Product::Ablated { left_out, shard_slots, page_slots, keeps_log: true }, ..TCP }
}

/// The plot's contenders, with their colors and line widths.
const PLOTTED: [(&str, Setup, Access, RGBColor, u32); 7] = [
    ("Headwater on shm", SHM, Access::Strong, RGBColor(20, 30, 80), 3),
    ("Headwater on tcp, read lease", LEASE, Access::Strong, RGBColor(0, 110, 190), 3),
    ("Headwater on tcp, fetching", TCP, Access::Strong, RGBColor(86, 180, 233), 3),
    ("Headwater on tcp, eventual", TCP, Access::Eventual, RGBColor(150, 150, 150), 2),
    ("Fetching, no Lamport reuse", without("reuse"), Access::Strong, RGBColor(204, 121, 167), 2),
    ("Fetching, global timestamp only", without("tracking"), Access::Strong, RGBColor(0, 158, 115), 2),
    (
        "PostgreSQL standby, remote_apply",
        postgresql(Standby::RemoteApply),
        Access::Strong,
        RGBColor(230, 170, 0),
        2,
    ),
];

#[rustfmt::skip]
const TARGETS: &[Target] = &[
    at_least(0.95, "rate: strong / eventual").on("shm, .*|lease, .* shards", "strong", Ratio(READ_RATE, "eventual")),
    at_least(0.8, "rate, where reads fetch or wait: strong / eventual")
        .on("fetching, .*|lease, one shard", "strong", Ratio(READ_RATE, "eventual")),
    at_most(1.5, "p99: strong / eventual").on(".*", "strong", Ratio(READ_P99, "eventual")),
];
const RATIOS: &[Column] = &[
    Column::Range("rate / eventual", Ratio(READ_RATE, "eventual")),
    Column::Median("p99 / eventual", Ratio(READ_P99, "eventual")),
];

struct Scenario {
    name: String,
    writes_per_s: f64,
    /// Whether the writes go to the shards that are read.
    overlaps: bool,
    contenders: Vec<(&'static str, Setup, Load)>,
}

fn scenarios() -> Vec<Scenario> {
    let mut all = Vec::new();
    for (way, setup) in [("shm", SHM), ("lease", LEASE), ("fetching", TCP)] {
        for (written, shards, overlaps) in
            [("other shards", 1000, false), ("same shards", 1000, true), ("one shard", 1, true)]
        {
            let levels = [("strong", Consistency::Strong), ("eventual", Consistency::Eventual)];
            let contenders = levels.map(|(name, consistency)| {
                let access = Access::Blocking(Driver::Pipeline { depth: 1, consistency });
                (name, setup, Load { shards, access, ..READERS })
            });
            all.push(Scenario {
                name: format!("{way}, {written}"),
                writes_per_s: HEAVY,
                overlaps,
                contenders: contenders.into(),
            });
        }
    }
    all.extend(PLOTTED_RATES.map(|writes_per_s| Scenario {
        name: format!("plot, {writes_per_s} writes/s"),
        writes_per_s,
        overlaps: false,
        contenders: PLOTTED.map(|(name, setup, access, ..)| (name, setup, Load { access, ..READERS })).into(),
    }));
    all
}

pub(crate) fn main(args: &Args) -> Result {
    let mut scenarios = scenarios();
    scenarios.retain(|scenario| selects(&args.only, &scenario.name));
    if scenarios.is_empty() {
        return Err(format!("--only {:?} matches no scenario", args.only).into());
    }
    let results = Run::new(&args.raw, raw::plain)?.execute(Some(1), async |run| {
        // The plot's rates alternate too, so that a drift in the machine's speed does not bend its lines.
        for group in scenarios.chunk_by(|a, b| a.name.starts_with("plot") && b.name.starts_with("plot")) {
            let (mut servers, mut cases) = (Servers::default(), Vec::new());
            for scenario in group {
                for &(name, setup, load) in &scenario.contenders {
                    let job = Job::connect(&mut servers, scenario, setup, load).await?;
                    cases.push(case(&scenario.name, name, args.rounds.get(), job));
                }
            }
            run.rounds(&cases, async |job, _| job.measure(args.seconds).await).await?;
        }
        Ok(())
    })?;
    if !results.rows("plot.*").is_empty() {
        std::fs::write(args.raw.with_extension("svg"), svg(&results)?)?;
    }
    report::print(&results, &[Table("Reads under writes", ".*", &[LOAD, RATIOS, SERVED])], TARGETS)
}

struct Job {
    clients: Clients,
    /// Headwater's writers. PostgreSQL's are the background load of `clients`.
    writers: Cell<Option<Pipeline>>,
    writes_per_s: f64,
}

impl Job {
    async fn connect(servers: &mut Servers, scenario: &Scenario, setup: Setup, load: Load) -> Result<Job> {
        let (servers, writes_per_s) = (servers.get(setup).await?, scenario.writes_per_s);
        let writing = Load { is_bounded: false, ..writers(16, ENTRY_BYTES) };
        let Ok(cluster) = servers.cluster() else {
            let rate = Some(writes_per_s).filter(|rate| *rate <= POSTGRESQL_RATE_MAX);
            let clients = Clients::connect(servers, load, Load { rate, ..writing }).await?;
            return Ok(Job { clients, writers: Cell::default(), writes_per_s });
        };
        let clients = Clients::connect(servers.clone(), load, IDLE).await?;
        let shards = if scenario.overlaps { clients.shards.clone() } else { new_shards(READERS.shards) };
        let (append, depth) =
            (Protocol::Append(payload(ENTRY_BYTES)), (16.0 * writes_per_s / HEAVY).ceil() as usize);
        let writers = Pipeline::open(cluster.rw().address(), append, writing, depth, &shards)?;
        Ok(Job { clients, writers: Some(writers).into(), writes_per_s })
    }

    async fn measure(&self, duration: Duration) -> Result<Value> {
        let (schedule, per_s) = (lasting(duration), self.writes_per_s);
        let writing = self.writers.take().map(|mut writers| {
            tokio::task::spawn_blocking(move || (writers.run_at(per_s, schedule.warmup + duration), writers))
        });
        let mut figures = without_errors(self.clients.measure(schedule).await?)?;
        if let Some(writing) = writing {
            let (per_s, writers) = writing.await?;
            self.writers.set(Some(writers));
            figures["writes"] = json!({ "per_s": per_s? });
        }
        Ok(figures)
    }
}

fn svg(results: &Results) -> Result<String> {
    let series = PLOTTED.map(|(label, .., color, width)| {
        let points = [READ_P50, READ_P99].map(|latency| {
            let rows = results.rows("plot.*").into_iter().filter(|row| row.contender == label);
            rows.filter_map(|row| Some((row.median(WRITE_RATE)?, row.median(latency)?))).collect()
        });
        Series { label, color, width, points }
    });
    let x = Axis::Numbers { title: "writes per second (log scales)", label: f64::to_string };
    plot::svg(["Read latency, p50, 16 clients", "p99"].map(Panel::of_times), &x, &series)
}
