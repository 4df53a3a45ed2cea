//! Strong reads at the limit, with readers that cost almost nothing.

mod cases;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use headwater_harness::cluster::rdma_addresses;

pub(crate) use self::cases::TARGETS;
use self::cases::*;
use crate::clients::{Clients, lasting, without_errors};
use crate::engine::{Run, case, seconds, selects};
use crate::servers::Servers;
use crate::{Result, process, raw, report, soft_roce};

/// Compares strong reads at the highest rates with eventual reads and Redis, and reports which targets are met.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help read-limits` describes the scenarios.")]
pub(crate) struct Args {
    /// Run fewer and shorter rounds; without --only, leave out the scenarios `cost` and `verbs`
    #[arg(long)]
    quick: bool,
    /// Run only the scenarios whose name contains WORD; a final `$` matches the end of the name; can be repeated
    #[arg(long, value_name = "WORD")]
    only: Vec<String>,
    /// Number of rounds [default: 9, with --quick 5; a third of that for `cost`]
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
    scenarios.retain(|Scenario { name, .. }| match &args.only[..] {
        [] => !(args.quick && (name.starts_with("cost") || name.starts_with(VERBS))),
        words => words.iter().any(|word| selects(word, name)),
    });
    let results = Run::new(&args.raw, raw::plain)?.execute(Some(1), async |run| {
        let mut guest = Vec::new();
        for scenario in &scenarios {
            if scenario.name.starts_with(VERBS) && rdma_addresses().is_none() {
                guest.extend(["--only", &scenario.name]);
            } else if scenario.name.starts_with("cost") {
                cost(run, scenario, args.rounds.map_or(rounds / 3, NonZeroUsize::get), duration).await?;
            } else {
                measure(run, scenario, rounds, duration).await?;
            }
        }
        if guest.is_empty() {
            return Ok(());
        }
        let (rounds, seconds) = (rounds.to_string(), duration.as_secs_f64().to_string());
        let command = ["read-limits", "--rounds", &rounds, "--seconds", &seconds];
        soft_roce::delegate(run, &[&command[..], &guest].concat(), raw::from_plain)
    })?;
    report::print(&results, TABLES, TARGETS)
}

async fn measure(run: &mut Run, scenario: &Scenario, rounds: usize, duration: Duration) -> Result {
    let (mut servers, mut cases) = (Servers::default(), Vec::new());
    for &(name, setup, load) in scenario.contenders {
        let clients = Clients::connect(servers.get(setup).await?, load, scenario.background).await;
        let clients = clients.map_err(|e| format!("{}; {name}: {e}", scenario.name))?;
        cases.push(case(&scenario.name, name, rounds, Some(clients)));
    }
    cases.extend(scenario.name.starts_with(VERBS).then(|| case(&scenario.name, PERFTEST, rounds, None)));
    run.rounds(&cases, async |clients, _| match clients {
        Some(clients) => without_errors(clients.measure(lasting(duration)).await?),
        None => soft_roce::ib_read_lat(),
    })
    .await
}

/// Each case runs alone on a new RW, because idle replicas would also slow the case without any.
async fn cost(run: &mut Run, scenario: &Scenario, rounds: usize, duration: Duration) -> Result {
    let cases = Vec::from_iter(scenario.contenders.iter().map(|c| case(&scenario.name, c.0, rounds, *c)));
    run.rounds(&cases, async |&(_, setup, load), _| {
        let clients =
            Clients::connect(Servers::default().get(setup).await?, load, scenario.background).await?;
        let mut figures = without_errors(clients.measure(lasting(duration)).await?)?;
        let rw = &clients.servers.system.nodes()[0];
        figures["resident_bytes"] = rw.node.memory_bytes().into();
        figures["anonymous_bytes"] = process::anonymous_bytes(rw)?.into();
        figures["threads"] = process::threads(rw.node.pid())?.len().into();
        Ok(figures)
    })
    .await
}
