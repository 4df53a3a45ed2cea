//! Compares Headwater with PostgreSQL, etcd and Redis, as packaged.

mod cases;
mod targets;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use benches::figures::{Judged, Spread};
use benches::system::{Headwater, Reads};
use benches::workers::payload;
use serde_json::{Value, json};

use self::cases::*;
pub(crate) use self::targets::TARGETS;
use crate::clients::{Clients, lasting};
use crate::engine::{Run, seconds};
use crate::process::anonymous_bytes;
use crate::report::{self, Column, Column::Median, LOAD, Table};
use crate::results::Figure::*;
use crate::servers::{Running, Servers, programs_dir};
use crate::workload::Load;
use crate::{Result, machine, raw};

/// Compares Headwater with PostgreSQL, etcd and Redis on this machine, and reports which targets are met.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help peers` describes the workloads.")]
pub(crate) struct Args {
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
    #[arg(long, value_name = "DIR", value_parser = programs_dir)]
    programs: Option<PathBuf>,
    /// Directory with the rw-node and ro-node of another build, to compare `builds`, `mix` and read latency with.
    /// `scripts/build-release` builds the last release
    #[arg(long, value_name = "DIR", value_parser = programs_dir)]
    baseline: Option<PathBuf>,
    /// Directory for the data of ROs, standbys and etcd followers, ideally on another disk [default: TMPDIR]
    #[arg(long, value_name = "DIR")]
    replica_dir: Option<PathBuf>,
    /// Threads of the load generator, for every system [default: half of the CPUs]
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// Number of rounds [default: 5, with --quick 3]
    #[arg(long)]
    rounds: Option<usize>,
    /// Seconds per system and workload in each round [default: 5, with --quick 2]
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/peers.jsonl")]
    raw: PathBuf,
    /// Directory to write SVG plots to
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
}

const COLUMNS: &[Column] = &[
    Median("latency µs", Field(machine::LATENCY)),
    Median("MB/s", InUnits("/bytes_per_s", 1e6)),
    Median("RW CPU µs", Field("/cpu_us/rw")),
    Median("ROs CPU µs", Field("/cpu_us/ros")),
    Median("client CPU µs", Field("/cpu_us/generator")),
];

pub(crate) fn main(args: &Args) -> Result {
    let rounds = args.rounds.unwrap_or(if args.quick { 3 } else { 5 });
    [std::env::temp_dir()].iter().chain(&args.replica_dir).try_for_each(|d| machine::warn_if_in_memory(d))?;
    report::create_plot_dir(args.plots.as_deref())?;
    // The load generator shares the CPUs with the servers, so it leaves them half.
    let threads = args.threads.map_or(std::thread::available_parallelism()?.get() / 2, NonZeroUsize::get);
    let run = Run::new(&args.raw, raw::peers)?;
    let results = run.execute(Some(threads), async |run| measure(run, args, rounds).await)?;
    if let Some(dir) = &args.plots {
        for (row, what) in results.rows(".*").into_iter().flat_map(|row| [(row, "writes"), (row, "reads")]) {
            let name = row.scenario.replace(|c: char| !c.is_ascii_alphanumeric(), "");
            report::chart(&results, row.scenario, what, 2, &dir.join(format!("peers-{what}-{name}.svg")))?;
        }
    }
    if !args.json {
        return report::print(&results, &[Table("Workloads", ".*", &[LOAD, COLUMNS])], TARGETS);
    }
    let goals =
        TARGETS.iter().filter_map(|t| Some(Judged::new(t.text, t.aim, t.evaluate(&results).first()?.spread)));
    let runs = Vec::from_iter(results.0.iter().map(raw::peers));
    println!("{}", json!({ "rounds": rounds, "goals": Vec::from_iter(goals), "runs": runs }));
    Ok(())
}

async fn measure(run: &mut Run, args: &Args, rounds: usize) -> Result {
    let full = args.seconds.unwrap_or(Duration::from_secs(if args.quick { 2 } else { 5 }));
    let [programs, baseline, replica_dir] =
        [&args.programs, &args.baseline, &args.replica_dir].map(Clone::clone);
    let (mut servers, mut previous) =
        (Servers { programs, baseline, replica_dir, running: Vec::new() }, None);
    run.rounds(&selected(args, rounds)?, async |&(scenario, setup, job), round| {
        // Commit modes and read levels are compared on one cluster. Every other case starts without data.
        let group = ["commit", "fresh"].into_iter().find(|group| scenario.starts_with(group));
        if previous.replace((group, setup, round)) != previous || group.is_none() {
            servers.running.clear();
        }
        let mut figures = match job {
            Job::Clients(load, &background) => {
                let duration = if (load.clients, load.writes) == (1, 100) { full / 2 } else { full };
                loaded(servers.get(setup).await?, load, background, duration).await?
            }
            Job::Visible => visible(servers.get(setup).await?.cluster()?).await?,
            Job::Machine(measure) => measure()?,
            Job::File { passes } => machine::sequential_writes(LARGE_LOAD, passes, full / 2)?,
        };
        if let (LARGE, Some(per_s)) = (scenario, figures["writes"]["per_s"].as_f64()) {
            figures["bytes_per_s"] = json!(per_s * LARGE_LOAD.entry_bytes as f64);
        }
        if scenario != MIX {
            figures["memory"] = json!([]);
        }
        Ok(figures)
    })
    .await
}

/// The load's figures, and each node's memory before and after it.
async fn loaded(servers: Rc<Running>, load: Load, background: Load, duration: Duration) -> Result<Value> {
    let (nodes, mut memory) = (servers.system.nodes(), Vec::new());
    let empty = nodes.iter().map(anonymous_bytes).collect::<Result<Vec<_>>>()?;
    let mut figures =
        Clients::connect(servers.clone(), load, background).await?.measure(lasting(duration)).await?;
    for (member, empty) in nodes.iter().zip(empty) {
        memory.push(json!({
            "live_bytes": member.node.status().await.data_bytes, "empty_bytes": empty,
            "anonymous_bytes": anonymous_bytes(member)?, "resident_bytes": member.node.memory_bytes(),
        }));
    }
    figures["memory"] = memory.into();
    Ok(figures)
}

/// The median delay from a write's acknowledgement to its arrival at a watch on an RO. It can be negative.
async fn visible(cluster: &Headwater) -> Result<Value> {
    const ENTRIES: u64 = 1000;
    let (connection, data, began) = (cluster.connect(Reads::Replica).await?, payload(256), Instant::now());
    let micros = move || began.elapsed().as_secs_f64() * 1e6;
    connection.compare_and_set("visible", None, &data).await?;
    let mut watch = connection.watch("visible", 1).await?;
    let (mut arrived, mut acknowledged) = (Vec::new(), Vec::new());
    let arrived = tokio::spawn(async move {
        for _ in 0..ENTRIES {
            watch.next().await.ok_or("the watch ended")??;
            arrived.push(micros());
        }
        Result::Ok(arrived)
    });
    for head in 0..ENTRIES {
        connection.compare_and_set("visible", Some(head), &data).await?;
        acknowledged.push(micros());
    }
    let delays = arrived.await??.iter().zip(acknowledged).map(|(to, from)| to - from).collect();
    Ok(json!({ "figure_us": Spread::of(delays).map(|spread| spread.median) }))
}
