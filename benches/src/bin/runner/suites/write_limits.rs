//! The CPU time, rate and delivery time of durable appends on one node, beside Valkey.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use benches::system::System;
use benches::workers::payload;
use serde_json::{Value, json};

use crate::clients::new_shards;
use crate::engine::{Run, case, seconds};
use crate::pipeline::{Pipeline, Protocol, delivery};
use crate::process::CpuTimer;
use crate::report::{self, Column, LOAD, Table};
use crate::results::{Figure::*, *};
use crate::servers::{Product, Running, Servers, Setup, headwater, peer, programs_dir};
use crate::targets::{Target, at_least, at_most};
use crate::workload::writers;
use crate::{Result, raw};

/// Compares durable appends on one node with Valkey's, and reports which targets are met.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help write-limits` describes the scenarios.")]
pub(crate) struct Args {
    /// Also measure the nodes in DIR
    #[arg(long, value_name = "DIR", value_parser = programs_dir)]
    baseline: Option<PathBuf>,
    /// Number of rounds
    #[arg(long, default_value = "21")]
    rounds: NonZeroUsize,
    /// Seconds per case in each round
    #[arg(long, value_parser = seconds, default_value = "0.3")]
    seconds: Duration,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/write-limits.jsonl")]
    raw: PathBuf,
}

const ENTRY_BYTES: usize = 200;
const DELIVERY: &str = "delivery";
/// The name, the connections, and the appends in flight on each.
type Scenario = (&'static str, usize, usize);
const SCENARIOS: [Scenario; 4] =
    [("1 client", 1, 1), ("64 clients", 64, 1), ("pipelined", 4, 64), (DELIVERY, 1, 1)];
const CPU: &str = "/cpu_us";

const TARGETS: &[Target] = &[
    at_most(1.0, "CPU per write / Valkey").on(".* clients?|pipelined", "Headwater", Ratio(CPU, "Valkey")),
    at_least(2.0, "rate / Valkey").on("pipelined", "Headwater", Ratio(WRITE_RATE, "Valkey")),
    at_most(1.0, "p50: feed / XREAD").on(DELIVERY, "Headwater", Ratio(WRITE_P50, "Valkey")),
];
const COLUMNS: &[Column] = &[
    Column::Median("CPU µs", Field(CPU)),
    Column::Range("CPU / Valkey", Ratio(CPU, "Valkey")),
    Column::Range("rate / Valkey", Ratio(WRITE_RATE, "Valkey")),
    Column::Range("p50 / Valkey", Ratio(WRITE_P50, "Valkey")),
];

pub(crate) fn main(args: &Args) -> Result {
    let lone = headwater(0, "shm");
    let mut contenders = vec![("Headwater", lone), ("Valkey", peer(Product::Valkey))];
    contenders.extend(args.baseline.is_some().then_some(("baseline", Setup { is_baseline: true, ..lone })));
    let results = Run::new(&args.raw, raw::plain)?.execute(Some(1), async |run| {
        for scenario @ (name, ..) in SCENARIOS {
            let mut servers = Servers { baseline: args.baseline.clone(), ..Servers::default() };
            let (shards, mut cases) = (new_shards(if name == DELIVERY { 1 } else { 1000 }), Vec::new());
            for &(contender, setup) in &contenders {
                cases.push(case(name, contender, args.rounds.get(), servers.get(setup).await?));
            }
            run.rounds(&cases, async |server, _| {
                // The measurement blocks this thread, so signals are handled here.
                tokio::task::yield_now().await;
                measure(server, scenario, &shards, args.seconds)
            })
            .await?;
        }
        Ok(())
    })?;
    report::print(&results, &[Table("Durable appends", ".*", &[LOAD, COLUMNS])], TARGETS)
}

fn measure(
    server: &Running,
    (name, connections, depth): Scenario,
    shards: &[String],
    duration: Duration,
) -> Result<Value> {
    let data = payload(ENTRY_BYTES);
    let (address, pid, protocol) = if let System::Redis(valkey) = &server.system {
        (valkey.address(), valkey.pid(), Protocol::RedisXadd(data.clone()))
    } else {
        let rw = server.cluster()?.rw();
        (rw.address().to_owned(), rw.pid(), Protocol::Append(data.clone()))
    };
    let mut pipeline = Pipeline::open(&address, protocol, writers(connections, ENTRY_BYTES), depth, shards)?;
    pipeline.run(duration / 10)?;
    if name == DELIVERY {
        return delivery::measure(&mut pipeline, &address, (&shards[0], &data), duration);
    }
    let cpu = CpuTimer::start(pid)?;
    let mut figures = pipeline.run(duration)?;
    figures["cpu_us"] = json!(cpu.micros()? / figures["operations"].as_f64().unwrap_or(f64::NAN));
    Ok(figures)
}
