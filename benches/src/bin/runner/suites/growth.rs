//! Overload, log shipping, batches, scaling and network traffic. Each part starts its own clusters.

mod batches;
mod links;
mod overload;
mod ramp;
mod replicas;
mod series;
mod shipping;

use std::path::PathBuf;

use benches::load::Work;
use benches::workers::Stream;
use futures_util::future::try_join_all;
use headwater_client::Connection;
use headwater_harness::cluster::{Node, PATIENCE};

use crate::engine::Run;
use crate::report::{self, Table};
use crate::results::Figure::*;
use crate::targets::{Target, at_least, at_most};
use crate::{Result, raw};
use replicas::{FETCHES, LONE_WRITES, MANY, MANY_WRITERS};

/// Measures overload, log shipping, batches, scaling and network traffic on local clusters, and prints Markdown tables.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help growth` describes each part.")]
pub(crate) struct Args {
    /// Use fewer points and shorter runs; takes at most six minutes
    #[arg(long)]
    quick: bool,
    /// Run only the parts whose name contains WORD: overload, shipping, batches, growth of shards, entries, ros,
    /// clients or data, links, replicas; ramp runs only if it is named
    #[arg(long, value_name = "WORD", default_value = "")]
    only: String,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/growth.jsonl")]
    raw: PathBuf,
    /// Directory to write SVG plots to
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
    /// Directory with the nodes of another build; the part "replicas" compares its latency with two ROs
    #[arg(long, value_name = "DIR", value_parser = crate::servers::programs_dir)]
    baseline: Option<PathBuf>,
}

const TABLES: &[Table] = &[
    Table("Overload", "overload", &[overload::COLUMNS]),
    Table("Overload, by offered load / peak", "overload step", &[overload::STEP_COLUMNS]),
    Table("Ramp", "ramp.*", &[ramp::COLUMNS]),
    Table("Shipping", "shipping", &[shipping::COLUMNS]),
    Table("Batches", "batches", &[batches::COLUMNS]),
    Table("Scaling", "shards|entries|ros|clients|data", &[series::COLUMNS]),
    Table("Network traffic, by writers", "links, writes", &[links::COLUMNS]),
    Table("Network traffic, by readers", "links, reads", &[links::COLUMNS]),
    Table("What replicas on tcp cost the RW", "(replicas|two voters),.*", &[replicas::COLUMNS]),
];
const TARGETS: &[Target] = &[
    at_least(0.9, "goodput at 300 % / peak").on("overload step", "5: 300 %", overload::GOODPUT),
    at_most(2.0, "recovery of p99 after the load drops, s").on("overload", "", Field("/degraded_s")),
    at_least(0.7, "log shipping / iperf3").on("shipping", "", Per("/shipped", "/iperf3")),
    at_least(20.0, "entries/s: batched / single").on("batches", "", Per("/batched", "/single")),
    at_most(2.0, "wake-ups per lone write: 16 ROs / one").on(LONE_WRITES, MANY, replicas::WAKE_UPS),
    at_most(2.5, "RW CPU per lone write: 16 ROs / one").on(LONE_WRITES, MANY, replicas::CPU),
    at_most(1.4, "RW CPU per write of 64 clients: 16 ROs / one").on(MANY_WRITERS, MANY, replicas::CPU),
    at_most(0.5, "RW CPU: unshared fetch / own read").on(FETCHES, MANY, replicas::FETCH_CPU),
    at_most(1.05, "p50 with two ROs / baseline").on("two voters.*", "this build", replicas::LATENCY),
];

pub(crate) fn main(Args { quick, only, raw, plots, baseline }: &Args) -> Result {
    report::create_plot_dir(plots.as_deref())?;
    let results = Run::new(raw, raw::growth)?.execute(None, async |run| {
        if "overload".contains(only) {
            overload::measure(run, *quick).await?;
        }
        if only == "ramp" {
            ramp::measure(run, *quick).await?;
        }
        if "shipping".contains(only) {
            shipping::measure(run, *quick).await?;
        }
        if "batches".contains(only) {
            batches::measure(run, *quick).await?;
        }
        series::measure(run, *quick, only).await?;
        if "replicas".contains(only) {
            replicas::measure(run, *quick, baseline.clone()).await?;
        }
        if "links".contains(only) { links::measure(run, *quick).await } else { Ok(()) }
    })?;
    if let Some(dir) = plots {
        if let Some(svg) = ramp::svg(&results)? {
            std::fs::write(dir.join("ramp.svg"), svg)?;
        }
        for (name, what) in series::SERIES.iter().flat_map(|(name, ..)| [(name, "cas"), (name, "heads")]) {
            report::chart(&results, name, what, 1, &dir.join(format!("growth-{name}-{what}.svg")))?;
        }
    }
    report::print(&results, TABLES, TARGETS)
}

async fn connections(node: &Node, count: usize) -> Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for _ in 0..count {
        connections.push(Connection::open(node.address(), PATIENCE).await?);
    }
    Ok(connections)
}

/// Writes `entries` entries with each stream.
async fn fill(streams: impl Iterator<Item = Stream>, entries: usize) -> Result<Vec<Stream>> {
    let streams = streams.map(Stream::from_nothing).map(async |mut stream| {
        for _ in 0..entries {
            stream.step().await?;
        }
        Ok(stream)
    });
    try_join_all(streams).await
}
