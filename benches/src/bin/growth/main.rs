//! Measures local clusters: behaviour under overload, log shipping throughput, batches, scaling, and network traffic.
//!
//! Run it with `scripts/growth`, whose header describes each part.
//!
//! Each measurement starts a new cluster, with default settings unless it needs others.

mod batches;
mod cluster;
mod links;
mod overload;
mod series;
mod shipping;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use benches::figures::outputs;
use clap::Parser;
use serde::Serialize;
use serde_json::{Value, json};

/// Why something could not be measured.
type Failure = String;

/// Measures overload, log shipping, batches, scaling and network traffic on local clusters, and prints Markdown tables.
#[derive(Parser, Debug)]
#[command(after_help = "The header of scripts/growth describes each part.")]
struct Args {
    /// Use fewer points and shorter runs; takes at most six minutes
    #[arg(long)]
    quick: bool,
    /// Run only the parts whose name contains WORD: overload, shipping, batches, growth of shards, entries, ros,
    /// clients or data, links
    #[arg(long, value_name = "WORD", default_value = "")]
    only: String,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/growth.jsonl")]
    raw: PathBuf,
    /// Directory to write SVG plots to
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
}

/// What was asked for, and where raw figures go.
struct Run {
    args: Args,
    raw: File,
    began: Instant,
}

impl Run {
    /// Whether that part was asked for; says that it begins.
    fn begins(&self, part: &str) -> bool {
        let wanted = part.contains(&self.args.only);
        if wanted {
            eprintln!("{part} ({:.0} s)", self.began.elapsed().as_secs_f64());
        }
        wanted
    }

    fn keep(&mut self, part: &str, figures: &impl Serialize) -> Result<(), Failure> {
        let figures = serde_json::to_value(figures).map_err(|e| e.to_string())?;
        let line: Value = json!({ "part": part, "figures": figures });
        writeln!(self.raw, "{line}").map_err(|e| format!("{}: {e}", self.args.raw.display()))
    }
}

async fn measure(run: &mut Run) -> Result<(), Failure> {
    overload::measure(run).await?;
    shipping::measure(run).await?;
    batches::measure(run).await?;
    series::measure(run).await?;
    links::measure(run).await
}

fn main() -> ExitCode {
    let args = Args::parse();
    let measured = tokio::runtime::Runtime::new().map_err(|e| e.to_string()).and_then(|runtime| {
        let raw = outputs(&args.raw, args.plots.as_deref())?;
        runtime.block_on(measure(&mut Run { args, raw, began: Instant::now() }))
    });
    match measured {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("growth: {failure}");
            ExitCode::FAILURE
        }
    }
}
