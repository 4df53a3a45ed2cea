//! End-to-end read latency on each link, beside etcd and PostgreSQL. Run it with `scripts/read-latency`.
//!
//! A machine's speed drifts, so the contenders alternate in short slices. Tables show medians over the
//! slices, and a target's figure is the median of the ratios within each round.

mod clients;
mod matrix;
mod outage;
mod pair;
mod plan;
mod plot;
mod results;
mod run;
mod servers;
mod tables;
mod targets;
mod verbs;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use benches::figures::outputs;
use benches::system::Failure;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use crate::plan::Plan;
use crate::results::Results;

/// Measures read latency on each link, beside etcd and PostgreSQL, and reports which targets are met.
///
/// Markdown tables go to standard output. The plot is written beside the raw file, with the extension `svg`,
/// if `head` was measured with one client on at least two tcp links. Lists are comma-separated.
/// TEST_PROGRAMS=DIR selects prebuilt nodes. Verbs runs in scripts/soft-roce unless RDMA_ADDRESSES is set.
#[derive(Parser, Debug)]
struct Args {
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

fn main() -> ExitCode {
    let done = match Args::parse() {
        Args { from: Some(raw), .. } => report(&raw),
        Args { guest: Some(plan), raw, .. } => serde_json::from_str(&plan)
            .map_err(|e| format!("--guest: {e}"))
            .and_then(|plan| measure(&plan, &raw)),
        Args { plan, raw, .. } => measure(&plan, &raw).and_then(|()| report(&raw)),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("read-latency: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn measure(plan: &Plan, raw: &Path) -> Result<(), Failure> {
    if plan.links().is_empty() {
        return Err("the filters leave nothing to measure; see --help".into());
    }
    let mut raw = outputs(raw, raw.parent())?;
    tokio::runtime::Runtime::new().map_err(|e| e.to_string())?.block_on(async {
        // Nodes have their own process groups, so they stop only if the run is dropped.
        let listen = |kind| signal(kind).map_err(|e| e.to_string());
        let (mut interrupt, mut terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        tokio::select! {
            done = run::all(plan, &mut raw) => done,
            _ = interrupt.recv() => Err("interrupted".into()),
            _ = terminate.recv() => Err("terminated".into()),
        }
    })
}

fn report(raw: &Path) -> Result<(), Failure> {
    let results = Results::read(raw)?;
    if let Some(svg) = plot::svg(&results).map_err(|e| format!("cannot draw the plot: {e}"))? {
        let path = raw.with_extension("svg");
        fs::write(&path, svg).map_err(|e| format!("{}: {e}", path.display()))?;
        eprintln!("plot: {}", path.display());
    }
    write!(io::stdout(), "{}", tables::markdown(&results)).map_err(|e| format!("standard output: {e}"))
}
