//! Strong reads at the limit, with readers that cost almost nothing.

mod cases;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) use self::cases::TARGETS;
use self::cases::*;
use crate::clients::{Clients, lasting, without_errors};
use crate::engine::{Run, case, seconds, selects};
use crate::servers::Servers;
use crate::{Result, raw, report};

/// Compares strong reads at the highest rates with eventual reads and Redis, and reports which targets are met.
#[derive(clap::Args)]
#[command(after_help = "The header of scripts/read-limits describes the scenarios.")]
pub(crate) struct Args {
    /// Run fewer and shorter rounds
    #[arg(long)]
    quick: bool,
    /// Run only the scenarios whose name contains WORD; a final `$` matches the end of the name; can be repeated
    #[arg(long, value_name = "WORD")]
    only: Vec<String>,
    /// Number of rounds [default: 9, with --quick 5]
    #[arg(long)]
    rounds: Option<NonZeroUsize>,
    /// Seconds per case in each round [default: 0.5, with --quick 0.2]
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/read-limits.jsonl")]
    raw: PathBuf,
}

pub(crate) fn main(args: &Args) -> Result {
    let rounds = args.rounds.map_or(if args.quick { 5 } else { 9 }, NonZeroUsize::get);
    let duration = args.seconds.unwrap_or(Duration::from_millis(if args.quick { 200 } else { 500 }));
    let mut scenarios = scenarios();
    if let Some(word) = args.only.iter().find(|word| !scenarios.iter().any(|s| selects(word, &s.name))) {
        return Err(format!("--only {word:?} matches no scenario").into());
    }
    scenarios.retain(|s| args.only.is_empty() || args.only.iter().any(|word| selects(word, &s.name)));
    let results = Run::new(&args.raw, raw::plain)?.execute(Some(1), async |run| {
        for scenario in &scenarios {
            measure(run, scenario, rounds, duration).await?;
        }
        Ok(())
    })?;
    report::print(&results, TABLES, TARGETS)
}

async fn measure(run: &mut Run, scenario: &Scenario, rounds: usize, duration: Duration) -> Result {
    let (mut servers, mut cases) = (Servers::default(), Vec::new());
    for &(name, setup, load) in scenario.contenders {
        let clients = Clients::connect(servers.get(setup).await?, load, scenario.background).await;
        let clients = clients.map_err(|e| format!("{}; {name}: {e}", scenario.name))?;
        cases.push(case(&scenario.name, name, rounds, clients));
    }
    run.rounds(&cases, async |clients, _| without_errors(clients.measure(lasting(duration)).await?)).await
}
