//! Throughput, latency and resource use as one dimension grows and the others stay fixed.

use std::time::Duration;

use benches::load;
use benches::workers::{Reader, Stream, Target};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::{Consistency, ShardName};
use serde::Serialize;
use serde_json::{Value, json};

use super::{connections, fill};
use crate::Result;
use crate::clients::{client, lasting};
use crate::engine::{Run, case};
use crate::process::{cpu_per_operation, cpu_times, proc_bytes};
use crate::report::{Column, Column::Median};
use crate::results::{Figure::*, MIB};
use crate::servers::cluster;
use crate::suites::recovery::restart;

const TRUNCATE_EVERY: Option<u64> = Some(32);
/// The entry size of the resting data, and the clients that write it.
const RESTING_BYTES: usize = 16 << 10;
const FILLERS: usize = 64;
/// A node's memory per byte of data, and the share of the available memory that a cluster may need.
const MEMORY_PER_BYTE: f64 = 1.4;
const MEMORY_SHARE: f64 = 0.7;

/// A cluster and its load.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Point {
    shards: usize,
    entry_bytes: usize,
    ros: usize,
    clients: usize,
    /// Data beside the shards that are written and read.
    resting_bytes: usize,
}

const BASE: Point = Point { shards: 1000, entry_bytes: 1024, ros: 1, clients: 64, resting_bytes: 0 };

/// A dimension, its values with and without `--quick`, and the point at a value.
type Series = (&'static str, &'static [usize], &'static [usize], fn(usize) -> Point);
pub(super) const SERIES: [Series; 5] = [
    ("shards", &[1, 1000, 100_000], &[1, 10, 100, 1000, 10_000, 100_000, 1_000_000], |shards| Point {
        shards,
        ..BASE
    }),
    ("entries", &[16, 8 << 10, 1 << 20], &[16, 128, 1 << 10, 8 << 10, 64 << 10, 512 << 10, 1 << 20], |n| {
        // Large entries get fewer shards, so that creating them does not take longer than the measurement.
        Point { entry_bytes: n, shards: ((64 << 20) / n).clamp(BASE.clients, BASE.shards), ..BASE }
    }),
    ("ros", &[0, 2, 8], &[0, 1, 2, 4, 8], |ros| Point { ros, ..BASE }),
    ("clients", &[1, 1000], &[1, 10, 100, 1000], |clients| Point { clients, ..BASE }),
    ("data", &[10 << 20, 1 << 30], &[10 << 20, 100 << 20, 1 << 30, 2 << 30, 4 << 30, 8 << 30], |n| Point {
        resting_bytes: n,
        ..BASE
    }),
];

pub(super) const COLUMNS: &[Column] = &[
    Median("CaS/s", Field("/cas/per_s")),
    Median("p50 ms", InUnits("/cas/p50_us", 1e3)),
    Median("p99 ms", InUnits("/cas/p99_us", 1e3)),
    Median("strong heads/s", Field("/heads/per_s")),
    Median("p50 ms", InUnits("/heads/p50_us", 1e3)),
    Median("p99 ms", InUnits("/heads/p99_us", 1e3)),
    Median("RW CPU µs/CaS", Field("/rw_cas_us")),
    Median("RO CPU µs/CaS", Field("/ro_cas_us")),
    Median("RO CPU µs/head", Field("/ro_head_us")),
    Median("data MiB", InUnits("/data_bytes", MIB)),
    Median("RW MiB", InUnits("/rw_memory_bytes", MIB)),
    Median("RO MiB", InUnits("/ro_memory_bytes", MIB)),
    Median("RW restart, s", Field("/rw_back_s")),
    Median("RO restart, s", Field("/ro_back_s")),
];

fn size(bytes: usize) -> String {
    let unit = (bytes.max(1).ilog2() as usize / 10).min(3);
    format!("{} {}", bytes >> (10 * unit), ["B", "KiB", "MiB", "GiB"][unit])
}

pub(super) async fn measure(run: &mut Run, quick: bool, only: &str) -> Result {
    let mut cases = Vec::new();
    for (name, few, all, point) in SERIES.into_iter().filter(|s| format!("growth of {}", s.0).contains(only))
    {
        for &value in if quick { few } else { all } {
            let at = if matches!(name, "entries" | "data") { size(value) } else { value.to_string() };
            cases.push(case(name, at.clone(), 1, (at, point(value), matches!(name, "shards" | "data"))));
        }
    }
    let duration = Duration::from_secs(if quick { 1 } else { 3 });
    run.rounds(&cases, async |(at, point, restarts), _| cost(at, *point, *restarts, duration).await).await
}

/// Distributes `shards` names over `writers` lists.
fn names(prefix: &str, shards: usize, writers: usize) -> Vec<Vec<ShardName>> {
    let name = |i| ShardName::new(&format!("{prefix}/{i:07}")).expect("a short name");
    (0..writers).map(|first| (first..shards).step_by(writers).map(name).collect()).collect()
}

async fn cost(at: &str, point: Point, restarts: bool, duration: Duration) -> Result<Value> {
    let needed = (point.resting_bytes * (1 + point.ros)) as f64 * MEMORY_PER_BYTE;
    if needed > proc_bytes("/proc/meminfo", "MemAvailable:")? as f64 * MEMORY_SHARE {
        println!("{at}: skipped, because the nodes would need {} of memory\n", size(needed as usize));
        return Ok(Value::Null);
    }
    let mut cluster = cluster(point.ros, "shm")?.launch().await?;
    let (rw, ro, schedule) = (cluster.rw(), cluster.ros().next(), lasting(duration));
    let resting = names("resting", FILLERS * 100, FILLERS).into_iter();
    let resting = resting.map(|shards| Stream::new(client(rw), shards, RESTING_BYTES, None));
    fill(resting, point.resting_bytes / RESTING_BYTES / FILLERS).await?;
    let shards = names("shard", point.shards, point.clients.min(point.shards));
    let stream = |shards| Stream::new(client(rw), shards, point.entry_bytes, TRUNCATE_EVERY);
    let streams = fill(shards.iter().cloned().map(stream), shards[0].len()).await?;

    let before = cpu_times(cluster.nodes());
    let cas = load::run(streams, schedule).await.writes();
    cluster.caught_up().await;
    let between = cpu_times(cluster.nodes());
    let nodes = connections(ro.unwrap_or(rw), point.clients).await?.into_iter().map(Target::Node);
    let reader = |(node, shards)| Reader::new(node, shards, 0, None, Consistency::Strong, PATIENCE);
    let heads =
        load::run(nodes.zip(shards.into_iter().cycle()).map(reader).collect(), schedule).await.reads();
    let seconds = (schedule.warmup + schedule.measured).as_secs_f64();
    let head_cpu = cpu_per_operation(&between, &cpu_times(cluster.nodes()), heads.per_s * seconds);
    let cas_cpu = cpu_per_operation(&before, &between, cas.per_s * seconds);
    let mut figures = json!({
        "at": at, "point": point, "cas": cas, "heads": heads, "rw_cas_us": cas_cpu["rw"],
        "ro_cas_us": cas_cpu["ros"][0], "ro_head_us": head_cpu["ros"][0], "data_bytes": rw.status().await.data_bytes,
        "rw_memory_bytes": rw.memory_bytes(), "ro_memory_bytes": ro.map(Node::memory_bytes),
    });
    for (node, field) in ["rw_back_s", "ro_back_s"].into_iter().enumerate() {
        figures[field] = if restarts { restart(&mut cluster, node).await?.into() } else { Value::Null };
    }
    Ok(figures)
}
