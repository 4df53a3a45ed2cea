//! Throughput, latency and resource use as one dimension grows and the others stay fixed.

use std::time::{Duration, Instant};

use benches::figures::{Bar, Spread, bar_chart, table};
use futures_util::future::try_join_all;
use headwater_harness::bench::load::{self, Schedule, Summary, Work};
use headwater_harness::bench::workers::{Reader, Stream, Target};
use headwater_harness::cluster::{Node, PATIENCE, eventually};
use headwater_protocol::{Consistency, ShardName};
use serde::Serialize;

use crate::cluster::{Cluster, client, connections};
use crate::{Failure, Run};

/// Entries of a shard that are removed together.
const REMOVED: u64 = 32;
/// With large entries there are fewer shards, so that to begin them does not take longer than to measure.
const FILLED_BYTES_MAX: usize = 64 << 20;
/// Of the entries that are only there.
const RESTING_BYTES: usize = 16 << 10;
/// Clients that write them.
const FILLERS: usize = 64;
/// Memory that a node takes for each byte of data, and that stays for the rest of the machine: what is larger is left out.
const MEMORY_PER_BYTE: f64 = 1.4;
const MEMORY_SHARE: f64 = 0.7;

/// A cluster and its load.
#[derive(Clone, Copy, Serialize, Debug)]
struct Point {
    shards: usize,
    entry_bytes: usize,
    ros: usize,
    clients: usize,
    /// Data beside the shards that are written and read.
    resting_bytes: u64,
}

const MIDDLE: Point = Point { shards: 1000, entry_bytes: 1024, ros: 1, clients: 64, resting_bytes: 0 };

struct Series {
    name: &'static str,
    /// What grows, as tables say it.
    grows: &'static str,
    points: Vec<(String, Point)>,
    /// Whether it is also looked at how long the nodes take to come back.
    restarts: bool,
}

/// What was measured at one point.
#[derive(Serialize, Debug)]
struct Cost {
    at: String,
    point: Point,
    cas: Summary,
    heads: Summary,
    rw_cas_us: f64,
    ro_cas_us: Option<f64>,
    ro_head_us: Option<f64>,
    data_bytes: u64,
    rw_memory_bytes: u64,
    ro_memory_bytes: Option<u64>,
    rw_back_s: Option<f64>,
    ro_back_s: Option<f64>,
}

fn size(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes} B"),
        1024..1_048_576 => format!("{} KiB", bytes >> 10),
        1_048_576..1_073_741_824 => format!("{} MiB", bytes >> 20),
        _ => format!("{} GiB", bytes >> 30),
    }
}

fn all(quick: bool) -> Vec<Series> {
    // Of each series, with --quick, the first, one in the middle, and one that is still quick to get to.
    let picked = |few: &[usize], many: &[usize]| if quick { few.to_vec() } else { many.to_vec() };
    let points = |values: Vec<usize>, point: &dyn Fn(usize) -> Point| {
        values.into_iter().map(|value| (value.to_string(), point(value))).collect::<Vec<_>>()
    };
    let sizes = |values: Vec<usize>, point: &dyn Fn(usize) -> Point| {
        values.into_iter().map(|value| (size(value as u64), point(value))).collect::<Vec<_>>()
    };
    let shards = picked(&[1, 1000, 100_000], &[1, 10, 100, 1000, 10_000, 100_000, 1_000_000]);
    let entries = picked(&[16, 8 << 10, 1 << 20], &[16, 128, 1 << 10, 8 << 10, 64 << 10, 512 << 10, 1 << 20]);
    let data = picked(&[10 << 20, 1 << 30], &[10 << 20, 100 << 20, 1 << 30, 2 << 30, 4 << 30, 8 << 30]);
    vec![
        Series {
            name: "shards",
            grows: "shards",
            points: points(shards, &|shards| Point { shards, ..MIDDLE }),
            restarts: true,
        },
        Series {
            name: "entries",
            grows: "entry size",
            points: sizes(entries, &|entry_bytes| {
                let shards = (FILLED_BYTES_MAX / entry_bytes).clamp(MIDDLE.clients, MIDDLE.shards);
                Point { entry_bytes, shards, ..MIDDLE }
            }),
            restarts: false,
        },
        Series {
            name: "ros",
            grows: "ROs",
            points: points(picked(&[0, 2, 8], &[0, 1, 2, 4, 8]), &|ros| Point { ros, ..MIDDLE }),
            restarts: false,
        },
        Series {
            name: "clients",
            grows: "clients",
            points: points(picked(&[1, 1000], &[1, 10, 100, 1000]), &|clients| Point { clients, ..MIDDLE }),
            restarts: false,
        },
        Series {
            name: "data",
            grows: "live data",
            points: sizes(data, &|bytes| Point { resting_bytes: bytes as u64, ..MIDDLE }),
            restarts: true,
        },
    ]
}

pub(crate) async fn measure(run: &mut Run) -> Result<(), Failure> {
    for series in all(run.args.quick) {
        if !run.begins(&format!("growth of {}", series.name)) {
            continue;
        }
        let mut costs = Vec::new();
        for (at, point) in &series.points {
            if let Some(too_much) = too_much(point)? {
                println!("\n{} {at}: skipped, because {too_much}", series.grows);
                continue;
            }
            let cost = cost(at.clone(), *point, series.restarts, run.args.quick).await?;
            run.keep(series.name, &cost)?;
            costs.push(cost);
        }
        show(&series, &costs);
        if let Some(dir) = &run.args.plots {
            let spread = |figure: f64| Spread { median: figure, least: figure, most: figure };
            for (what, figure) in [
                ("cas", &(|cost: &Cost| cost.cas.per_s) as &dyn Fn(&Cost) -> f64),
                ("heads", &|cost| cost.heads.per_s),
            ] {
                let bars: Vec<_> = costs
                    .iter()
                    .map(|cost| Bar { name: &cost.at, spread: spread(figure(cost)), is_ours: true })
                    .collect();
                let path = dir.join(format!("growth-{}-{what}.svg", series.name));
                bar_chart(&path, &format!("{what} per second by {}", series.grows), &bars)
                    .map_err(|e| format!("{}: {e}", path.display()))?;
            }
        }
    }
    Ok(())
}

/// Why the machine cannot hold it, if it cannot: each node holds all data.
fn too_much(point: &Point) -> Result<Option<String>, Failure> {
    let memory = std::fs::read_to_string("/proc/meminfo").map_err(|e| e.to_string())?;
    let free = memory.lines().find_map(|line| line.strip_prefix("MemAvailable:")?.trim().strip_suffix(" kB"));
    let free =
        free.and_then(|kib| kib.parse::<u64>().ok()).ok_or("cannot read MemAvailable from /proc/meminfo")?
            << 10;
    let needed = (point.resting_bytes as f64 * MEMORY_PER_BYTE) as u64 * (1 + point.ros as u64);
    let is_too_much = needed as f64 > free as f64 * MEMORY_SHARE;
    Ok(is_too_much
        .then(|| format!("the nodes would need {} of the {} of available memory", size(needed), size(free))))
}

fn names(of: &str, first: usize, many: usize, step: usize) -> Result<Vec<ShardName>, Failure> {
    let name = |i| ShardName::new(&format!("{of}/{i:07}")).map_err(|e| e.to_string());
    (first..many).step_by(step).map(name).collect()
}

/// Each of these streams writes so many entries.
async fn write(streams: Vec<Stream>, entries: usize) -> Result<Vec<Stream>, Failure> {
    let streams = streams.into_iter().map(async |mut stream| {
        for _ in 0..entries {
            stream.step().await.map_err(|e| e.to_string())?;
        }
        Ok::<_, Failure>(stream)
    });
    try_join_all(streams).await
}

async fn cost(at: String, point: Point, restarts: bool, quick: bool) -> Result<Cost, Failure> {
    let mut cluster = Cluster::start(point.ros, "shm").await?;
    let stream =
        |shards, bytes| Stream::new(client(&cluster.rw), shards, bytes, Some(REMOVED)).from_nothing();
    if point.resting_bytes > 0 {
        let resting = |i| names("resting", i, FILLERS * 100, FILLERS);
        let streams = (0..FILLERS).map(|i| {
            let client = client(&cluster.rw);
            Ok::<_, Failure>(Stream::new(client, resting(i)?, RESTING_BYTES, None).from_nothing())
        });
        write(streams.collect::<Result<_, _>>()?, point.resting_bytes as usize / RESTING_BYTES / FILLERS)
            .await?;
    }
    // No shard has two writers.
    let writers = point.clients.min(point.shards);
    let shards =
        (0..writers).map(|i| names("shard", i, point.shards, writers)).collect::<Result<Vec<_>, _>>()?;
    let streams = shards.iter().map(|shards| stream(shards.clone(), point.entry_bytes)).collect();
    let streams = write(streams, point.shards.div_ceil(writers)).await?;

    let measured = Duration::from_millis(if quick { 1000 } else { 3000 });
    let schedule = Schedule { warmup: measured / 4, measured, rate: None };
    let nodes = |cluster: &Cluster| {
        [Some(cluster.rw.processor_time()), cluster.ros.first().map(Node::processor_time)]
    };
    let before = nodes(&cluster);
    let cas = load::run(streams, schedule).await.writes();
    caught_up(&cluster).await;
    let between = nodes(&cluster);
    let mut readers = Vec::new();
    let reader = cluster.ros.first().unwrap_or(&cluster.rw);
    for (i, connection) in connections(reader, point.clients).await?.into_iter().enumerate() {
        let shards = shards[i % writers].clone();
        readers.push(Reader::new(Target::Node(connection), shards, 0, None, Consistency::Strong, PATIENCE));
    }
    let heads = load::run(readers, schedule).await.reads();
    let after = nodes(&cluster);
    // The warm-up took time, too.
    let micros = |from: Option<Duration>, to: Option<Duration>, load: &Summary| {
        let operations = load.per_s * (schedule.warmup + schedule.measured).as_secs_f64();
        Some((to? - from?).as_secs_f64() * 1e6 / operations)
    };

    let data_bytes = cluster.rw.status().await.data_bytes;
    let rw_memory_bytes = cluster.rw.memory_bytes();
    let ro_memory_bytes = cluster.ros.first().map(Node::memory_bytes);
    let (mut rw_back_s, mut ro_back_s) = (None, None);
    if restarts {
        let shard = &shards[0][0];
        cluster.rw.kill();
        let began = Instant::now();
        cluster.rw.spawn();
        client(&cluster.rw).append(shard, "after".into()).await.map_err(|e| e.to_string())?;
        rw_back_s = Some(began.elapsed().as_secs_f64());
        if let Some(ro) = cluster.ros.first_mut() {
            ro.attached().await;
            ro.kill();
            let began = Instant::now();
            ro.spawn();
            let client = client(ro);
            eventually("the RO serves strong reads", || async {
                client.head(shard, Consistency::Strong).await.ok()
            })
            .await;
            ro_back_s = Some(began.elapsed().as_secs_f64());
        }
    }
    Ok(Cost {
        at,
        point,
        rw_cas_us: micros(before[0], between[0], &cas).unwrap_or_default(),
        ro_cas_us: micros(before[1], between[1], &cas),
        ro_head_us: micros(between[1], after[1], &heads),
        cas,
        heads,
        data_bytes,
        rw_memory_bytes,
        ro_memory_bytes,
        rw_back_s,
        ro_back_s,
    })
}

/// Waits until every RO has applied what is visible on the RW.
async fn caught_up(cluster: &Cluster) {
    let visible = cluster.rw.status().await.positions.visible;
    for ro in &cluster.ros {
        ro.until("it has applied the log", |status| status.positions.applied >= visible).await;
    }
}

fn show(series: &Series, costs: &[Cost]) {
    println!("\n### Scaling: {}\n", series.grows);
    let mut header = vec![
        series.grows,
        "CaS/s",
        "p50 ms",
        "p99 ms",
        "strong heads/s",
        "p50 ms",
        "p99 ms",
        "RW CPU µs/CaS",
        "RO CPU µs/CaS",
        "RO CPU µs/head",
        "data MiB",
        "RW MiB",
        "RO MiB",
    ];
    if series.restarts {
        header.extend(["RW restart, s", "RO restart, s"]);
    }
    let mut table = table(1, header);
    let shown =
        |figure: Option<f64>, digits: usize| figure.map_or(String::new(), |f| format!("{f:.digits$}"));
    let mib = |bytes: u64| format!("{:.0}", bytes as f64 / 1_048_576.0);
    for cost in costs {
        let mut row = vec![
            cost.at.clone(),
            format!("{:.0}", cost.cas.per_s),
            format!("{:.2}", cost.cas.p50_us / 1000.0),
            format!("{:.2}", cost.cas.p99_us / 1000.0),
            format!("{:.0}", cost.heads.per_s),
            format!("{:.2}", cost.heads.p50_us / 1000.0),
            format!("{:.2}", cost.heads.p99_us / 1000.0),
            format!("{:.1}", cost.rw_cas_us),
            shown(cost.ro_cas_us, 1),
            shown(cost.ro_head_us, 1),
            mib(cost.data_bytes),
            mib(cost.rw_memory_bytes),
            cost.ro_memory_bytes.map_or(String::new(), mib),
        ];
        if series.restarts {
            row.extend([shown(cost.rw_back_s, 2), shown(cost.ro_back_s, 2)]);
        }
        table.add_row(row);
    }
    println!("{table}");
}
