//! Measures the benefit of each optimization of strong reads on an RO, by disabling it.
//!
//! Run it with `scripts/ablations`, whose header describes the variants and the columns.
//!
//! The contenders alternate within each round. Each has its own cluster, which is idle while the others run. Ratios are
//! computed only within a round.

mod pair;
mod results;

use std::fs::File;
use std::io::Write;
use std::time::Instant;

use clap::Parser;
use headwater_protocol::Consistency;

use crate::pair::{Contender, Pair, Reach, Workload};
use crate::results::{Results, Run};

/// Where every run's figures go, one a line.
const RAW: &str = "target/ablations.jsonl";

/// Slots of the timestamp table for shards and for pages, as an RW has them by default.
const TABLE: (u32, u32) = (16_384, 65_536);

const PLAIN: (&str, &str) = ("read-wait", "reuse tracking");
const REUSE: (&str, &str) = ("+ shared fetches", "tracking");
const LEVELS: (&str, &str) = ("+ shards, pages", "");

/// Everybody who takes turns; the first is what the others are compared with.
const CONTENDERS: [Contender; 8] = [
    strong("tcp", PLAIN),
    strong("tcp", REUSE),
    strong("tcp", LEVELS),
    eventual("tcp"),
    strong("shm", PLAIN),
    strong("shm", REUSE),
    strong("shm", LEVELS),
    eventual("shm"),
];

const fn strong(transport: &'static str, (name, left_out): (&'static str, &'static str)) -> Contender {
    Contender { transport, name, left_out, consistency: Consistency::Strong }
}

/// What nothing that a strong read does can exceed.
const fn eventual(transport: &'static str) -> Contender {
    Contender { transport, name: "eventual", left_out: "", consistency: Consistency::Eventual }
}

const OTHERS_WRITTEN: Workload = Workload { name: "others written", writes: 0, reach: Reach::Apart };
const HALF_WRITES: Workload = Workload { name: "50 % writes", writes: 50, reach: Reach::Uniform };
const WORKLOADS: [Workload; 7] = [
    OTHERS_WRITTEN,
    Workload { name: "10 % writes", writes: 10, reach: Reach::Uniform },
    HALF_WRITES,
    Workload { name: "90 % writes", writes: 90, reach: Reach::Uniform },
    Workload { name: "10 % writes, skewed", writes: 10, reach: Reach::Skewed },
    Workload { name: "50 % writes, skewed", writes: 50, reach: Reach::Skewed },
    Workload { name: "90 % writes, skewed", writes: 90, reach: Reach::Skewed },
];

/// Sizes of the timestamp table that are tried, and on whom.
const SLOTS: [u32; 5] = [64, 256, 1024, 4096, 16_384];
const SIZED: (Workload, Contender) = (HALF_WRITES, CONTENDERS[2]);

/// Measures the benefit of each optimization of strong reads on an RO, by disabling it.
#[derive(Parser, Debug)]
#[command(after_help = "The header of scripts/ablations describes the variants and the columns.")]
struct Args {
    /// Run three rounds of under a second per contender; takes under four minutes
    #[arg(long)]
    quick: bool,
    /// Number of rounds [default: 5, with --quick 3]
    #[arg(long)]
    rounds: Option<usize>,
    /// Seconds per contender and workload in each round [default: 3, with --quick 0.7]
    #[arg(long)]
    seconds: Option<f64>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args = Args::parse();
    let (rounds, seconds) = if args.quick { (3, 0.7) } else { (5, 3.0) };
    let (rounds, seconds) = (args.rounds.unwrap_or(rounds), args.seconds.unwrap_or(seconds));
    let mut contest = Contest { seconds, raw: File::create(RAW)?, results: Results::default() };
    let began = Instant::now();
    for round in 0..rounds {
        eprintln!("round {} of {rounds} ({:.0} s)", round + 1, began.elapsed().as_secs_f64());
        contest.contenders(round).await?;
        contest.sizes(round).await?;
    }
    let results = contest.results;
    println!("{}\n\n{}\n\n{}", results.goals(), results.contenders(), results.sizes());
    Ok(())
}

struct Contest {
    seconds: f64,
    raw: File,
    results: Results,
}

impl Contest {
    async fn contenders(&mut self, round: usize) -> Result<(), Box<dyn std::error::Error>> {
        let mut pairs = Vec::new();
        for contender in CONTENDERS {
            pairs.push((contender, Pair::start(contender, TABLE).await?));
        }
        for workload in WORKLOADS {
            for (contender, pair) in &pairs {
                self.measure(pair, workload, *contender, TABLE, round).await?;
            }
        }
        Ok(())
    }

    async fn sizes(&mut self, round: usize) -> Result<(), Box<dyn std::error::Error>> {
        let (workload, contender) = SIZED;
        for slots in SLOTS.into_iter().flat_map(|slots| [(slots, 1), (1, slots)]) {
            let pair = Pair::start(contender, slots).await?;
            self.measure(&pair, workload, contender, slots, round).await?;
        }
        Ok(())
    }

    async fn measure(
        &mut self,
        pair: &Pair,
        workload: Workload,
        contender: Contender,
        slots: (u32, u32),
        round: usize,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let before = pair.status().await;
        let measured = pair.run(workload, self.seconds).await;
        let after = pair.status().await;
        let run = Run::of(workload, contender, slots, round, &measured, (&before, &after));
        writeln!(self.raw, "{}", serde_json::to_string(&run)?)?;
        self.results.0.push(run);
        Ok(())
    }
}
