//! Compares Headwater with PostgreSQL, etcd and Redis, as packaged, all on this machine.
//!
//! cargo build --release --bins && cargo run --release -p benches --bin peers -- --quick
//!
//! The systems alternate within each round, so background load affects all of them. Each run starts its system afresh.
//! Ratios are computed only within a round.

mod goals;
mod plot;
mod results;
mod workload;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use benches::figures::outputs;
use benches::system::{
    Etcd, Failure, Headwater, Isolation, Postgresql, Reads, Redis, Standby, System, Transport,
};
use clap::Parser;
use headwater_harness::bench::load::Measured;
use headwater_harness::bench::machine::{flush_times, quantiles, round_trips};
use tempfile::TempDir;

use crate::results::{Results, Run};
use crate::workload::Beside;

/// Compares Headwater with PostgreSQL, etcd and Redis on this machine, and reports which goals are met.
#[derive(Parser, Debug)]
struct Args {
    /// Run three rounds of two seconds, with fewer systems; takes under five minutes
    #[arg(long)]
    quick: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// Run only the workloads whose name contains WORD
    #[arg(long, value_name = "WORD", default_value = "")]
    only: String,
    /// Number of rounds [default: 5, with --quick 3]
    #[arg(long)]
    rounds: Option<usize>,
    /// Seconds per system and workload in each round [default: 5, with --quick 2]
    #[arg(long)]
    seconds: Option<f64>,
    /// File for the raw results, one JSON object per line; it is overwritten
    #[arg(long, value_name = "FILE", default_value = "target/peers.jsonl")]
    raw: PathBuf,
    /// Directory to write SVG plots to
    #[arg(long, value_name = "DIR")]
    plots: Option<PathBuf>,
}

/// The systems, as they are named in results.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    HeadwaterShm,
    HeadwaterTcp,
    HeadwaterPg,
    PgReadCommitted,
    PgSerializable,
    PgStandby,
    Etcd,
    Etcd3,
    Redis,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::HeadwaterShm => "Headwater",
            Kind::HeadwaterTcp => "Headwater, ROs by tcp",
            Kind::HeadwaterPg => "Headwater by PostgreSQL's protocol",
            Kind::PgReadCommitted => "PostgreSQL",
            Kind::PgSerializable => "PostgreSQL, SERIALIZABLE",
            Kind::PgStandby => "PostgreSQL, standby",
            Kind::Etcd => "etcd",
            Kind::Etcd3 => "etcd, 3 nodes",
            Kind::Redis => "Redis",
        }
    }

    async fn start(self, dir: &TempDir) -> Result<System, Failure> {
        let dir = dir.path();
        let headwater = |transport| Headwater::start(dir, transport);
        let postgresql = async |isolation, standby| {
            Ok::<_, Failure>(System::Postgresql(Postgresql::start(dir, isolation, standby).await?))
        };
        Ok(match self {
            Kind::HeadwaterShm => System::Headwater(headwater(Transport::Shm).await?),
            Kind::HeadwaterTcp => System::Headwater(headwater(Transport::Tcp).await?),
            Kind::HeadwaterPg => System::Postgresql(Postgresql::door(headwater(Transport::Shm).await?)),
            Kind::PgReadCommitted => postgresql(Isolation::ReadCommitted, Standby::None).await?,
            Kind::PgSerializable => postgresql(Isolation::Serializable, Standby::None).await?,
            Kind::PgStandby => postgresql(Isolation::ReadCommitted, Standby::RemoteApply).await?,
            Kind::Etcd => System::Etcd(Etcd::start(dir, 1).await?),
            Kind::Etcd3 => System::Etcd(Etcd::start(dir, 3).await?),
            Kind::Redis => System::Redis(Redis::start(dir).await?),
        })
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    let measured = tokio::runtime::Runtime::new().map_err(|e| e.to_string()).and_then(|runtime| {
        let mut contest = Contest::new(&args)?;
        runtime.block_on(contest.run())?;
        contest.results.show(&args)
    });
    match measured {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("peers: {failure}");
            ExitCode::FAILURE
        }
    }
}

struct Contest<'a> {
    args: &'a Args,
    rounds: usize,
    seconds: f64,
    raw: File,
    results: Results,
}

impl Contest<'_> {
    fn new(args: &Args) -> Result<Contest<'_>, Failure> {
        let (rounds, seconds) = if args.quick { (3, 2.0) } else { (5, 5.0) };
        let raw = outputs(&args.raw, args.plots.as_deref())?;
        Ok(Contest {
            args,
            rounds: args.rounds.unwrap_or(rounds),
            seconds: args.seconds.unwrap_or(seconds),
            raw,
            results: Results::default(),
        })
    }

    async fn run(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        for round in 0..self.rounds {
            eprintln!("round {} of {} ({:.0} s)", round + 1, self.rounds, began.elapsed().as_secs_f64());
            self.single(round).await?;
            self.writes(round).await?;
            self.reads(round).await?;
            self.freshness(round).await?;
            self.mix(round).await?;
        }
        Ok(())
    }

    fn is_wanted(&self, workload: &str) -> bool {
        workload.contains(&self.args.only)
    }

    fn keep(
        &mut self,
        workload: &str,
        system: &str,
        round: usize,
        measured: &Measured,
    ) -> Result<(), Failure> {
        self.add(Run::of(workload, system, round, measured))
    }

    fn figure(&mut self, workload: &str, system: &str, round: usize, micros: f64) -> Result<(), Failure> {
        self.add(Run::figure(workload, system, round, micros))
    }

    fn add(&mut self, run: Run) -> Result<(), Failure> {
        if let Some(error) = run.first_error.as_ref().filter(|_| run.errors > 0) {
            eprintln!("{}, {}: {} errors, the first: {error}", run.workload, run.system, run.errors);
        }
        let line = serde_json::to_string(&run).map_err(|e| e.to_string())?;
        writeln!(self.raw, "{line}").map_err(|e| e.to_string())?;
        self.results.runs.push(run);
        Ok(())
    }

    fn dir() -> Result<TempDir, Failure> {
        tempfile::tempdir().map_err(|e| format!("cannot create a temporary directory: {e}"))
    }

    /// One client that waits for each answer, beside what it cannot do without.
    async fn single(&mut self, round: usize) -> Result<(), Failure> {
        if !self.is_wanted("single") {
            return Ok(());
        }
        let dir = Self::dir()?;
        let system = Kind::HeadwaterShm.start(&dir).await?;
        let measured = workload::compare_and_set(&system, 1, 1, self.seconds / 2.0).await?;
        self.keep("single", Kind::HeadwaterShm.name(), round, &measured)?;
        if let System::Headwater(headwater) = &system {
            let later = workload::visible_after(headwater, 1000).await?;
            self.figure("visible", Kind::HeadwaterShm.name(), round, later)?;
        }
        drop(system);
        let median = |times| quantiles(times).0.as_secs_f64() * 1e6;
        let flush = flush_times(dir.path()).map(median).map_err(|e| e.to_string())?;
        let round_trip = round_trips().map(median).map_err(|e| e.to_string())?;
        self.figure("single", "fdatasync", round, flush)?;
        self.figure("single", "round trip", round, round_trip)
    }

    async fn writes(&mut self, round: usize) -> Result<(), Failure> {
        let mut systems = vec![Kind::HeadwaterShm, Kind::HeadwaterPg, Kind::PgReadCommitted, Kind::Etcd];
        if !self.args.quick {
            systems.extend([
                Kind::HeadwaterTcp,
                Kind::PgSerializable,
                Kind::PgStandby,
                Kind::Etcd3,
                Kind::Redis,
            ]);
        }
        let loads: &[(&str, usize, usize)] = match self.args.quick {
            true => &[("cas, 64 streams", 64, 64), ("cas, 64 streams on 4 connections", 64, 4)],
            false => &[
                ("cas, 64 streams", 64, 64),
                ("cas, 64 streams on 4 connections", 64, 4),
                ("cas, 1024 streams on 64 connections", 1024, 64),
            ],
        };
        for &(workload, shards, connections) in loads {
            for &kind in &systems {
                // PostgreSQL carries out what comes on one connection one after the other, so it gains nothing by fewer.
                let is_fair = connections > 4 || matches!(kind, Kind::HeadwaterShm | Kind::HeadwaterTcp);
                if !self.is_wanted(workload) || !is_fair {
                    continue;
                }
                let dir = Self::dir()?;
                let system = kind.start(&dir).await?;
                let measured = workload::compare_and_set(&system, shards, connections, self.seconds).await?;
                self.keep(workload, kind.name(), round, &measured)?;
            }
        }
        Ok(())
    }

    async fn reads(&mut self, round: usize) -> Result<(), Failure> {
        let loads: &[(usize, u64)] =
            if self.args.quick { &[(64, 20)] } else { &[(1, 0), (16, 0), (64, 0), (64, 20)] };
        for &(clients, writes) in loads {
            let workload = format!("heads, {clients} clients, {writes} % writes");
            for kind in
                [Kind::HeadwaterShm, Kind::HeadwaterTcp, Kind::PgReadCommitted, Kind::Etcd, Kind::Etcd3]
            {
                let is_rare = matches!(kind, Kind::HeadwaterTcp | Kind::Etcd3);
                if !self.is_wanted(&workload) || (self.args.quick && is_rare) {
                    continue;
                }
                let reads = if kind == Kind::PgReadCommitted { Reads::Primary } else { Reads::Replica };
                let dir = Self::dir()?;
                let system = kind.start(&dir).await?;
                let measured = workload::heads(&system, clients, reads, writes, self.seconds).await?;
                self.keep(&workload, kind.name(), round, &measured)?;
            }
        }
        Ok(())
    }

    /// Strong reads beside eventual ones, on the same replica.
    async fn freshness(&mut self, round: usize) -> Result<(), Failure> {
        if !self.is_wanted("fresh") {
            return Ok(());
        }
        let dir = Self::dir()?;
        let system = Kind::HeadwaterShm.start(&dir).await?;
        for (beside, workload) in
            [(Beside::Other, "fresh, others written"), (Beside::Same, "fresh, the same written")]
        {
            for (reads, name) in [(Reads::Eventual, "eventual"), (Reads::Replica, "strong")] {
                let label = format!("{round}-{beside:?}-{name}");
                let measured = workload::beside_writes(&system, reads, beside, self.seconds, label).await?;
                self.keep(workload, name, round, &measured)?;
            }
        }
        Ok(())
    }

    async fn mix(&mut self, round: usize) -> Result<(), Failure> {
        if !self.is_wanted("mix") {
            return Ok(());
        }
        let dir = Self::dir()?;
        let system = Kind::HeadwaterShm.start(&dir).await?;
        let measured = workload::mix(&system, self.seconds).await?;
        self.keep("mix", Kind::HeadwaterShm.name(), round, &measured)
    }
}
