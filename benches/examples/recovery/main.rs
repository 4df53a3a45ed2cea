//! Measures restart and failover times of a cluster with 1 GiB of data, its memory use, and write throughput during a
//! checkpoint. The nodes and etcd are local processes.
//!
//! ```sh
//! scripts/measure-recovery [ROUNDS] [--baseline DIR] [--only restart|failover|cpu-load]
//! ```

mod failover;
mod restart;
mod workload;

use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::{Parser, ValueEnum};
use headwater_client::{Client, ReadFrom};
use headwater_harness::cluster::{Node, eventually};

use crate::restart::Programs;
use crate::workload::{FILL_LOG, client, files, shard};

/// The size of each node's ring buffer.
const RING_BYTES: u64 = 64 << 20;
/// How long a cluster must keep its RW on a saturated host.
const CPU_LOAD: Duration = Duration::from_secs(20 * 60);

/// Measures restarts, automatic failover, memory and the cost of a checkpoint, with 1 GiB of data
#[derive(Parser)]
struct Args {
    /// Number of restarts and failovers
    #[arg(default_value = "3")]
    rounds: NonZeroUsize,
    /// Directory with another rw-node and ro-node, which restart on the same data for comparison
    #[arg(long, value_name = "DIR", value_parser = Programs::parse)]
    baseline: Option<Programs>,
    /// The only part to run
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Memory and restarts, with one checkpoint and a log that replaces half of its entries
    Restart,
    /// The outage after each kind of single fault, with etcd and without data
    Failover,
    /// Twenty minutes beside busy threads, which must cause no failover; runs only on request
    CpuLoad,
}

async fn first_write(client: &Client) {
    client.append(&shard(0), Bytes::from_static(b"after")).await.expect("there is an RW again");
}

/// The median, minimum and maximum.
fn shown(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    format!("{:.2} ({:.2} to {:.2})", values[values.len() / 2], values[0], values[values.len() - 1])
}

/// The resident bytes of the RW and the first RO. The RW also maps the ROs' ring buffers, which are their memory.
fn memory(rw: &Node, ros: &[Node]) -> [u64; 2] {
    [rw.memory_bytes().saturating_sub(ros.len() as u64 * RING_BYTES), ros[0].memory_bytes()]
}

async fn print_memory(when: &str, rw: &Node, ros: &[Node], empty: [u64; 2]) {
    let data = rw.status().await.data_bytes as f64;
    for ((role, bytes), empty) in ["RW", "RO"].into_iter().zip(memory(rw, ros)).zip(empty) {
        println!(
            "{role} memory / data {when} (aim: at most 1.2): process {:.2} ({} MiB), growth over an empty node {:.2}",
            bytes as f64 / data,
            bytes >> 20,
            bytes.saturating_sub(empty) as f64 / data,
        );
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let Args { rounds, baseline, only } = Args::parse();
    if only == Some(Part::CpuLoad) {
        return if failover::survives_cpu_load(CPU_LOAD).await {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    if only != Some(Part::Failover) {
        measure_with_data(rounds.get(), baseline, only == Some(Part::Restart)).await;
    }
    if only != Some(Part::Restart) {
        failover::measure(rounds.get()).await;
    }
    ExitCode::SUCCESS
}

async fn measure_with_data(rounds: usize, baseline: Option<Programs>, only_restart: bool) {
    let start = async |node: Node| {
        let mut node = node.as_shipped();
        if only_restart {
            node.set("checkpoint-bytes", FILL_LOG);
        }
        node.start().await;
        node
    };
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let mut rw = start(Node::rw(dir.path(), "rw")).await;
    let mut ros = Vec::new();
    for name in ["ro-1", "ro-2"] {
        let ro = start(Node::ro(dir.path(), name, rw.address(), "shm")).await;
        ro.attached().await;
        ros.push(ro);
    }
    let writer = client(&[&rw, &ros[0], &ros[1]], ReadFrom::Replicas);
    let empty = memory(&rw, &ros);

    workload::fill(&writer).await;
    if only_restart {
        workload::replace_half(&writer).await;
        for node in ros.iter().chain([&rw]) {
            eventually("the node has a checkpoint", async || files(&node.data_dir(), "checkpoint").pop())
                .await;
        }
    } else {
        workload::checkpoint_cost(&writer, &rw).await;
    }
    print_memory("after writes", &rw, &ros, empty).await;

    restart::measure(&mut rw, &mut ros, &writer, baseline, rounds).await;
}
