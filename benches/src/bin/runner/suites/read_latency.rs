//! End-to-end read latency on each link, beside other systems. The contenders alternate in short slices.

mod loads;
mod matrix;
mod outage;
mod plan;
mod plot;
mod targets;

use std::path::{Path, PathBuf};
use std::time::Duration;

use benches::load::Schedule;
use benches::system::{Route, System};
use clap::ValueEnum;
use headwater_harness::cluster::rdma_addresses;
use serde_json::{Value, json};

use self::matrix::{Cell, Contender, Link, Workload, name};
use self::plan::Plan;
pub(crate) use self::targets::TARGETS;
use crate::clients::{Clients, without_errors};
use crate::engine::{Run, case};
use crate::report::{self, Column, Column::*, LOAD, SERVED, Table};
use crate::results::{Figure::Field, Results, Sample};
use crate::servers::Servers;
use crate::workload::Access;
use crate::{Result, raw, soft_roce};

/// Measures read latency on each link, beside etcd, PostgreSQL and Redis, and reports which targets are met.
///
/// Markdown tables go to standard output. The plot is written beside the raw file, with the extension `svg`,
/// if `head` was measured with one client on at least two tcp links. Lists are comma-separated.
/// TEST_PROGRAMS=DIR selects prebuilt nodes. Verbs runs in scripts/soft-roce unless RDMA_ADDRESSES is set.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    plan: Plan,
    /// File for the raw results, one JSON object per slice; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/read-latency.jsonl")]
    raw: PathBuf,
    /// Raw results of an earlier run; produces its tables and plot without measuring
    #[arg(long, value_name = "FILE", exclusive = true)]
    from: Option<PathBuf>,
    /// A plan in JSON, passed into the virtual machine; only raw results are written
    #[arg(long, hide = true)]
    guest: Option<String>,
}

const ROUND_TRIPS: &[Column] = &[Median("p50 µs", Field("/p50_us")), Median("p99 µs", Field("/p99_us"))];

pub(crate) fn main(args: &Args) -> Result {
    if let Some(path) = &args.from {
        return show(&raw::read(path, raw::from_read_latency)?, path);
    }
    let plan = args.guest.as_deref().map_or(Ok(args.plan.clone()), serde_json::from_str)?;
    if plan.links().is_empty() {
        return Err("the filters leave nothing to measure; see --help".into());
    }
    let results = Run::new(&args.raw, raw::read_latency)?.execute(None, async |run| {
        for link in plan.links() {
            measure(run, &plan, link).await?;
        }
        Ok(())
    });
    // This suite's exit code after a signal is that of any other error.
    let results = results.map_err(|e| e.to_string())?;
    if args.guest.is_some() { Ok(()) } else { show(&results, &args.raw) }
}

fn show(results: &Results, raw: &Path) -> Result {
    if let Some(svg) = plot::svg(results).map_err(|e| format!("cannot draw the plot: {e}"))? {
        let path = raw.with_extension("svg");
        std::fs::write(&path, svg).map_err(|e| format!("{}: {e}", path.display()))?;
        eprintln!("plot: {}", path.display());
    }
    for workload in Workload::value_variants().iter().filter_map(Workload::to_possible_value) {
        let title = workload.get_help().cloned().unwrap_or_default().to_string();
        let scenarios = format!("{}, .*", workload.get_name());
        report::print(results, &[Table(&title, &scenarios, &[LOAD, SERVED, outage::COLUMNS])], &[])?;
    }
    report::print(results, &[Table("Measured round trips", raw::ROUND_TRIP, &[ROUND_TRIPS])], TARGETS)
}

async fn measure(run: &mut Run, plan: &Plan, link: Link) -> Result {
    if link == Link::Verbs && rdma_addresses().is_none() {
        let mut plan = json!(plan);
        plan["links"] = json!([link]);
        return soft_roce::delegate(
            run,
            &["read-latency", "--guest", &plan.to_string()],
            raw::from_read_latency,
        );
    }
    if link.is_tcp() {
        let (p50, p99) = Route::measure(link.added())?;
        let figures = json!({ "p50_us": p50.as_secs_f64() * 1e6, "p99_us": p99.as_secs_f64() * 1e6 });
        run.record(Sample::new(raw::ROUND_TRIP, &name(link), 0, figures))?;
    }
    let mut servers = Servers::default();
    for cell in plan.cells(link) {
        let mut cases = Vec::new();
        for contender in plan.contenders(cell) {
            let mut clients = None;
            if cell.workload.is_outage() {
                servers.running.clear();
            } else if contender != Contender::IbReadLat {
                let connected = loads::connect(&mut servers, cell, contender).await;
                clients = Some(connected.map_err(|e| format!("{cell}; {}: {e}", name(contender)))?);
            }
            cases.push(case(cell, name(contender), plan.rounds(cell, contender), (contender, clients)));
        }
        run.rounds(&cases, async |job, _| match job {
            (contender, Some(clients)) => slice(clients, cell, *contender, plan.slice_duration(link)).await,
            (Contender::IbReadLat, None) => soft_roce::ib_read_lat(),
            (_, None) => outage::measure(cell).await,
        })
        .await?;
    }
    Ok(())
}

async fn slice(clients: &Clients, cell: Cell, contender: Contender, measured: Duration) -> Result<Value> {
    let added = cell.link.added();
    let schedule = Schedule { warmup: measured / 8 + 2 * added, measured, rate: None };
    let mut figures = without_errors(clients.measure(schedule).await?)?;
    if let System::Etcd(etcd) = &clients.servers.system {
        etcd.check_roles().await?;
    }
    let fastest = contender.crosses_link().and_then(|kind| figures[kind]["min_us"].as_f64());
    if let Some(fastest) = fastest.filter(|&micros| micros < added.as_secs_f64() * 1e6) {
        return Err(format!("an operation took {fastest} µs, so it bypassed the delay of {added:?}").into());
    }
    if matches!(loads::setup(cell.link, contender).1, Access::Blocking(_)) {
        return Ok(figures);
    }
    // Each closed-loop worker finishes one operation after the end, which would inflate a short slice's rate.
    let kind = if cell.workload == Workload::Commit { "writes" } else { "reads" };
    if let (None, Some(per_s)) = (loads::of(cell).0.rate, figures[kind]["per_s"].as_f64()) {
        let late = f64::from(cell.clients) / measured.as_secs_f64();
        figures[kind]["per_s"] = json!((per_s - late).max(0.0).round());
    }
    Ok(figures)
}
