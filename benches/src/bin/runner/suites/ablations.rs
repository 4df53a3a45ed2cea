//! The benefit of each optimization of strong reads on an RO, and of shipping during the flush.

mod lag;
mod shipping;

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::clients::{Clients, lasting};
use crate::engine::{Run, case, seconds};
use crate::network::PrivateNetwork;
use crate::report::{self, Column, Column::*, LOAD, Table};
use crate::results::{Figure, Figure::*, READ_RATE, merged};
use crate::servers::{Product, Servers, Setup, headwater};
use crate::targets::{Target, at_least};
use crate::workload::*;
use crate::{Result, raw};

/// Measures the benefit of each optimization of strong reads and of log shipping, by disabling it.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help ablations` describes the variants and the columns.")]
pub(crate) struct Args {
    /// Run three rounds of under a second per contender; takes about five minutes
    #[arg(long)]
    quick: bool,
    /// Number of rounds [default: 5, with --quick 3]
    #[arg(long)]
    rounds: Option<usize>,
    /// Seconds per contender and workload in each round [default: 3, with --quick 0.7]
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// Run this part instead of the variants of strong reads
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
    /// Directory to write the part's SVG plot to
    #[arg(long, value_name = "DIR", requires = "only")]
    plots: Option<PathBuf>,
    /// Set by the runner itself, when it runs in a private network
    #[arg(long, hide = true)]
    guest: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Reads of unchanged shards on an RO that lags
    Lag,
    /// Commits with `flushed 1`, shipped during or after the RW's flush
    Shipping,
}

/// A name, and what `ro-node-ablations` leaves out.
type Variant = (&'static str, &'static str, Access);
const SHIPPED: Variant = ("+ shards, pages", "", Access::Strong);
const VARIANTS: [Variant; 4] = [
    ("read-wait", "reuse tracking", Access::Strong),
    ("+ shared fetches", "tracking", Access::Strong),
    SHIPPED,
    ("eventual", "", Access::Eventual),
];

pub(super) const DEFAULT_SLOTS: (u32, u32) = (16_384, 65_536);
const SLOTS: [u32; 5] = [64, 256, 1024, 4096, 16_384];

const fn mixed(writes: usize, pick: Pick) -> Load {
    Load { shards: 4096, writes, pick, ..readers(64, 256) }
}

const OTHERS: Load = Load { shards: 256, pick: Pick::Uniform, is_bounded: false, ..background(2000.0) };
const WORKLOADS: [(&str, Load, Load); 7] = [
    ("others written", Load { shards: 2048, ..mixed(0, Pick::Uniform) }, OTHERS),
    ("10 % writes", mixed(10, Pick::Uniform), IDLE),
    ("50 % writes", mixed(50, Pick::Uniform), IDLE),
    ("90 % writes", mixed(90, Pick::Uniform), IDLE),
    ("10 % writes, skewed", mixed(10, Pick::Skewed), IDLE),
    ("50 % writes, skewed", mixed(50, Pick::Skewed), IDLE),
    ("90 % writes, skewed", mixed(90, Pick::Skewed), IDLE),
];

const GAIN: Figure = Ratio(READ_RATE, "tcp: read-wait");
const COLUMNS: &[Column] = &[
    Median("gain", GAIN),
    Median("fetches/read", Field("/fetches")),
    Median("reused %", Field("/reused")),
    Median("waited %", Field("/waited")),
    Range("false waits %", Field("/waited_falsely")),
];
const TABLES: &[Table] =
    &[Table("Variants", "[^;]*", &[LOAD, COLUMNS]), Table("Timestamp slots", ".*slots", &[LOAD, COLUMNS])];
const TARGETS: &[Target] = &[
    at_least(2.0, "reads/s: + shared fetches / read-wait").on("others.*", "tcp: + shared fetches", GAIN),
    at_least(2.0, "reads/s: + shards, pages / read-wait").on("others.*", "tcp: + shards, pages", GAIN),
];

pub(crate) fn main(args: &Args) -> Result {
    let rounds = args.rounds.unwrap_or(if args.quick { 3 } else { 5 });
    let duration = args.seconds.unwrap_or(Duration::from_millis(if args.quick { 700 } else { 3000 }));
    let Some(part) = args.only else { return variants(rounds, duration) };
    report::create_plot_dir(args.plots.as_deref())?;
    let run = || Run::new("target/ablations.jsonl", raw::plain);
    let (file, svg) = match part {
        Part::Lag => {
            let network = PrivateNetwork::enter(args.guest)?;
            let results =
                run()?.execute(None, async |run| lag::measure(run, &network, rounds, duration).await)?;
            report::print(&results, lag::TABLES, lag::TARGETS)?;
            ("lagging-ro.svg", lag::svg(&results)?)
        }
        Part::Shipping => {
            let results = run()?.execute(None, async |run| shipping::measure(run, rounds, duration).await)?;
            report::print(&results, shipping::TABLES, &[])?;
            ("parallel-shipping.svg", shipping::svg(&results)?)
        }
    };
    args.plots.iter().try_for_each(|dir| Ok(std::fs::write(dir.join(file), &svg)?))
}

fn variants(rounds: usize, duration: Duration) -> Result {
    let mut cases = Vec::new();
    let mut add = |scenario: &str, load, background, transport, (name, left_out, access): Variant, slots| {
        let job = (transport, left_out, slots, Load { access, ..load }, background);
        cases.push(case(scenario, format!("{transport}: {name}"), rounds, job));
    };
    for (scenario, load, background) in WORKLOADS {
        for transport in ["tcp", "shm"] {
            VARIANTS.into_iter().for_each(|v| add(scenario, load, background, transport, v, DEFAULT_SLOTS));
        }
    }
    for slots in SLOTS.into_iter().flat_map(|slots| [(slots, 1), (1, slots)]) {
        let scenario = format!("50 % writes; {} shard and {} page slots", slots.0, slots.1);
        add(&scenario, mixed(50, Pick::Uniform), IDLE, "tcp", SHIPPED, slots);
    }
    let results = Run::new("target/ablations.jsonl", raw::ablations)?.execute(None, async |run| {
        run.rounds(&cases, async |&(transport, left_out, (shard_slots, page_slots), load, background), _| {
            let product = Product::Ablated { left_out, shard_slots, page_slots, keeps_log: false };
            let flags = &[("segment-bytes", "16MiB"), ("entry-bytes-max", "1MiB")];
            let servers = Servers::default().get(Setup { product, flags, ..headwater(1, transport) }).await?;
            let figures =
                Clients::connect(servers, load, background).await?.measure(lasting(duration)).await?;
            Ok(merged(per_read(figures), &json!({ "shard_slots": shard_slots, "page_slots": page_slots })))
        })
        .await
    })?;
    report::print(&results, TABLES, TARGETS)
}

/// Relates the RO's counters to its strong reads.
fn per_read(mut figures: Value) -> Value {
    let [reads, fetches] = ["strong_reads", "fetches"].map(|name| figures[name].as_f64().unwrap_or(0.0));
    let [reused, fetched, waited, falsely] = ["reused-global", "fetched-global", "waited", "waited-falsely"]
        .map(|level| figures["served"][level].as_f64().unwrap_or(0.0));
    figures["fetches"] = json!(fetches / reads);
    figures["reused"] = json!(100.0 * reused / (reused + fetched));
    figures["waited"] = json!(100.0 * waited / reads);
    figures["waited_falsely"] = json!(100.0 * falsely / reads);
    figures
}
