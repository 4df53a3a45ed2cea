//! How long heavy requests delay another client, how their cost grows, and what single requests cost.

mod delays;
mod probe;
mod scenarios;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use crate::clients::{Clients, lasting, without_errors};
use crate::engine::{Run, case};
use crate::report::{self, Column, Column::Range, LOAD, Table};
use crate::results::{Figure::Ratio, READ_P50, WRITE_P50};
use crate::servers::{Product, Servers, Setup, headwater};
use crate::workload::{Access, IDLE, Load, readers, writers};
use crate::{Result, process, raw};

/// Measures how long heavy requests delay another client's head reads, and prints a Markdown table.
#[derive(clap::Args)]
#[command(after_help = "`scripts/bench --help heavy-requests` describes the method.")]
pub(crate) struct Args {
    /// Directory with the rw-node and ro-node to measure [default: this program's directory]
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Run only the scenarios whose name contains WORD; can be repeated
    #[arg(long, value_name = "WORD")]
    only: Vec<String>,
    /// Measure an RO instead of a lone RW; heavy writes still go to the RW
    #[arg(long)]
    ro: bool,
    /// Transport of the ROs
    #[arg(long, default_value = "shm", value_parser = ["shm", "tcp"])]
    transport: String,
    /// Directory with the programs of another build; compares single reads and writes with it instead
    #[arg(long, value_name = "DIR", conflicts_with_all = ["only", "ro"])]
    baseline: Option<PathBuf>,
    /// Minimum repetitions of each scenario, or rounds of the comparison [default: 3, with --baseline 9]
    #[arg(long)]
    rounds: Option<NonZeroUsize>,
}

const HEAD_ON_RW: Load = Load { access: Access::Primary, ..readers(1, 256) };
const SINGLE_REQUESTS: [(&str, Product, Load); 5] = [
    ("head on the RW", Product::Headwater, HEAD_ON_RW),
    ("strong head on an RO", Product::Headwater, readers(1, 256)),
    ("compare-and-set", Product::Headwater, writers(1, 256)),
    ("SQL head on the RW", Product::HeadwaterSql, HEAD_ON_RW),
    ("SQL insert", Product::HeadwaterSql, writers(1, 256)),
];
const RATIOS: &[Column] = &[
    Range("p50 / baseline", Ratio(READ_P50, "baseline")),
    Range("write p50 / baseline", Ratio(WRITE_P50, "baseline")),
];

pub(crate) fn main(args: &Args) -> Result {
    // The nodes inherit two CPUs, so each has one session thread.
    let cpus = process::cpus()?;
    process::pin(std::process::id(), &cpus[..cpus.len().min(2)])?;
    let run = Run::new("target/heavy-requests.jsonl", raw::plain)?;
    let servers =
        Servers { programs: args.programs.clone(), baseline: args.baseline.clone(), ..Servers::default() };
    let transport = if args.transport == "tcp" { "tcp" } else { "shm" };
    let rounds = |default| args.rounds.map_or(default, NonZeroUsize::get);
    match args.baseline {
        Some(_) => compare_builds(run, servers, headwater(2, transport), rounds(9)),
        None => delays::measure(run, &servers, headwater(args.ro.into(), transport), &args.only, rounds(3)),
    }
}

fn compare_builds(run: Run, mut servers: Servers, setup: Setup, rounds: usize) -> Result {
    let cases = SINGLE_REQUESTS.map(|(name, product, load)| {
        [("this build", false), ("baseline", true)].map(|(build, is_baseline)| {
            case(name, build, rounds, (Setup { product, is_baseline, ..setup }, load))
        })
    });
    let mut previous = None;
    let results = run.execute(Some(1), async |run| {
        run.rounds(cases.as_flattened(), async |&(setup, load), round| {
            // Both builds start before either is measured.
            if previous.replace((setup.product, round)) != previous {
                servers.running.clear();
                servers.get(Setup { is_baseline: !setup.is_baseline, ..setup }).await?;
            }
            let clients = Clients::connect(servers.get(setup).await?, load, IDLE).await?;
            without_errors(clients.measure(lasting(Duration::from_millis(200))).await?)
        })
        .await
    })?;
    let title = format!("One client, two ROs on {}", setup.transport);
    report::print(&results, &[Table(&title, ".*", &[LOAD, RATIOS])], &[])
}
