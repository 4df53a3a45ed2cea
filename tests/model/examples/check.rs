//! Checks a model exhaustively, at any size that fits in memory.

use std::fmt::Debug;
use std::hash::Hash;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, Subcommand};
use headwater_model::{
    check, epochs::Epochs, failover::Failover, leader_lease::LeaderLease,
    leader_lease::preemption::Preemption, leases::Leases, leases::silence::Silence, read_leases::ReadLeases,
    reads::Reads,
};
use stateright::Model;

#[derive(Parser)]
#[command(about = "Checks every reachable state of a model of Headwater's protocol")]
struct Cli {
    #[command(subcommand)]
    model: Which,
    /// Serve an interactive state explorer at this address instead of checking the model.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    explore: Option<String>,
}

#[derive(Subcommand)]
enum Which {
    /// One epoch: writes, their replication to an RO, and strong reads.
    Reads(Reads),
    /// Restarts, promotions, joining nodes and disk accidents.
    Failover(Failover),
    /// A subset of `failover`: promotions in one step, and nodes that join or are lost.
    Epochs(Epochs),
    /// Leases and promises: which nodes may serve strong reads.
    Leases(Leases),
    /// The same, if the silence of the voters counts toward the lease wait.
    Silence(Silence),
    /// The etcd leader key: outages, lost data and evictions.
    LeaderLease(LeaderLease),
    /// Evictions that a quorum fences, without a wait for the evicted lease.
    Preemption(Preemption),
    /// Read leases: strong reads without a fetch.
    ReadLeases(ReadLeases),
}

fn main() -> ExitCode {
    let Cli { model, explore } = Cli::parse();
    match model {
        Which::Reads(model) => run(model, explore),
        Which::Failover(model) => run(model, explore),
        Which::Epochs(model) => run(model, explore),
        Which::ReadLeases(model) => run(model, explore),
        Which::LeaderLease(model) => run(model, explore),
        Which::Preemption(model) => run(model, explore),
        Which::Leases(model) => run(model, explore),
        Which::Silence(model) => run(model, explore),
    }
}

fn run<M>(model: M, explore: Option<String>) -> ExitCode
where
    M: Model + Clone + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq + Send + Sync + 'static,
{
    if let Some(address) = explore {
        println!("http://{address}");
        model.checker().serve(address);
        return ExitCode::SUCCESS;
    }
    let began = Instant::now();
    let outcome = check(model, std::thread::available_parallelism().map_or(1, usize::from));
    println!("{} states, up to {} steps deep, in {:.1?}", outcome.states, outcome.depth, began.elapsed());
    for (property, steps) in &outcome.broken {
        println!("\nVIOLATED: {property}\n  {}", steps.join("\n  "));
    }
    if outcome.broken.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
