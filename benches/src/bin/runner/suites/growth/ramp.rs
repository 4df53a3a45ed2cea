//! The load of a consensus log: more and more shards come online, past saturation, and then go offline again.
//!
//! A system has a metastable failure if it does worse on the way down than it did on the way up.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use benches::load::{Kind, Summary, Work, times};
use benches::system::{Connection, Isolation, Reads, Standby, Stream};
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use plotters::style::RGBColor;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::Result;
use crate::clients::new_shards;
use crate::engine::Run;
use crate::plot::{self, Axis, Panel, Series};
use crate::report::Column::{self, *};
use crate::results::Figure::{self, *};
use crate::results::{Results, Sample, WRITE_P99, WRITE_RATE};
use crate::servers::{Product, Servers, Setup, headwater, peer};

/// The shards that are online in each step.
const ONLINE: [usize; 19] = [
    150, 300, 600, 1200, 2000, 3000, 4500, 6500, 9000, SHARDS, 9000, 6500, 4500, 3000, 2000, 1200, 600, 300,
    150,
];
const SHARDS: usize = 12_000;
const PEAK: usize = ONLINE.len() / 2;
/// How often a shard writes. One that is late skips the writes that it has missed.
const TICK: Duration = Duration::from_millis(200);
const CONNECTIONS: usize = 64;
const ENTRY_BYTES: usize = 256;

struct Contender {
    name: &'static str,
    /// Its name on the way down.
    falling: &'static str,
    setup: Setup,
    color: RGBColor,
}

const CONTENDERS: [Contender; 3] = [
    Contender {
        name: "Headwater",
        falling: "Headwater, falling",
        setup: headwater(0, "tcp"),
        color: RGBColor(0, 110, 190),
    },
    Contender {
        name: "PostgreSQL, READ COMMITTED",
        falling: "READ COMMITTED, falling",
        setup: peer(Product::Postgresql(Isolation::ReadCommitted, Standby::None)),
        color: RGBColor(230, 170, 0),
    },
    Contender {
        name: "PostgreSQL, SERIALIZABLE",
        falling: "SERIALIZABLE, falling",
        setup: peer(Product::Postgresql(Isolation::Serializable, Standby::None)),
        color: RGBColor(170, 20, 40),
    },
];

const OFFERED: &str = "/offered_per_s";
const VS_HEADWATER: Figure = Ratio(WRITE_RATE, "Headwater");
pub(super) const COLUMNS: &[Column] = &[
    Median("offered/s", Field(OFFERED)),
    Range("CaS/s", Field(WRITE_RATE)),
    Median("/ Headwater", VS_HEADWATER),
    Median("p99 ms", InUnits(WRITE_P99, 1e3)),
];

/// The connections that all shards share, with one request in flight on each.
struct Pool {
    /// Invariant: `idle` has a connection for each available permit.
    permits: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

impl Pool {
    /// Writes an entry, after a truncate if one is due.
    async fn write(&self, stream: &mut Stream) -> Result {
        let _permit = self.permits.acquire().await?;
        stream.connection = self.idle.lock().expect("no holder panics").pop().expect("it has a permit");
        while stream.step().await? == Kind::Chore {}
        self.idle.lock().expect("no holder panics").push(stream.connection.clone());
        Ok(())
    }
}

struct Ramp {
    pool: Pool,
    began: Instant,
    step: Duration,
    /// For each step, the latencies of the writes that completed in it. They include the wait for a connection.
    completed: Mutex<Vec<Histogram<u64>>>,
}

impl Ramp {
    /// Writes one shard while it is online.
    async fn run_shard(self: Arc<Ramp>, index: usize, mut stream: Stream) -> Result {
        let first_step = ONLINE.iter().take_while(|online| **online <= index).count();
        let end = self.began + self.step * (ONLINE.len() - first_step) as u32;
        let mut due = self.began + self.step * first_step as u32 + TICK.mul_f64(fastrand::f64());
        while due < end {
            sleep_until(due).await;
            let started = Instant::now();
            self.pool.write(&mut stream).await?;
            let step = self.began.elapsed().div_duration_f64(self.step) as usize;
            if let Some(times) = self.completed.lock().expect("no holder panics").get_mut(step) {
                *times += started.elapsed().as_nanos() as u64;
            }
            due += TICK * (1 + due.elapsed().div_duration_f64(TICK) as u32);
        }
        Ok(())
    }
}

fn scenario(step: usize) -> String {
    format!("ramp, step {:02}: {} shards", step + 1, ONLINE[step])
}

pub(super) async fn measure(run: &mut Run, quick: bool) -> Result {
    let rounds = if quick { 1 } else { 3 };
    let step = Duration::from_secs(if quick { 1 } else { 2 });
    for round in 0..rounds {
        for Contender { name, setup, .. } in CONTENDERS {
            for (index, times) in ramp(setup, step).await?.iter().enumerate() {
                let offered = ONLINE[index] as f64 / TICK.as_secs_f64();
                let figures = json!({
                    "system": name, "round": round, "offered_per_s": offered, "writes": Summary::of(times, step),
                });
                run.record(Sample::new(&scenario(index), name, round, figures))?;
            }
        }
    }
    Ok(())
}

async fn ramp(setup: Setup, step: Duration) -> Result<Vec<Histogram<u64>>> {
    let servers = Servers::default().get(setup).await?;
    let connections = try_join_all((0..CONNECTIONS).map(|_| servers.system.connect(Reads::Primary))).await?;
    let stream = |shard: &String| Stream::new(connections[0].clone(), shard.clone(), ENTRY_BYTES);
    let streams = Vec::from_iter(new_shards(SHARDS).iter().map(stream));
    let pool = Pool { permits: Semaphore::new(CONNECTIONS), idle: connections.into() };
    let ramp =
        Arc::new(Ramp { pool, began: Instant::now(), step, completed: vec![times(); ONLINE.len()].into() });
    let shards = streams.into_iter().enumerate().map(|(index, stream)| ramp.clone().run_shard(index, stream));
    let mut shards = tokio::task::JoinSet::from_iter(shards);
    while let Some(ended) = shards.join_next().await {
        ended??;
    }
    Ok(ramp.completed.lock().expect("no holder panics").clone())
}

/// The plot, unless the ramp was not measured.
pub(super) fn svg(results: &Results) -> Result<Option<String>> {
    if results.rows("ramp.*").is_empty() {
        return Ok(None);
    }
    let points = |name, steps: std::ops::Range<usize>| {
        [WRITE_RATE, WRITE_P99].map(|field| {
            let point = |step| {
                let scenario = scenario(step);
                let row = results.row(&scenario, name);
                Some((row.median(OFFERED)?, row.median(field).filter(|value| *value > 0.0)?))
            };
            steps.clone().filter_map(point).collect()
        })
    };
    let rising = CONTENDERS.map(|Contender { name, color, .. }| Series {
        label: name,
        color,
        width: 4,
        points: points(name, 0..PEAK + 1),
    });
    let falling = CONTENDERS.map(|Contender { name, falling, color, .. }| Series {
        label: falling,
        color,
        width: 1,
        points: points(name, PEAK..ONLINE.len()),
    });
    let x = Axis::Numbers { title: "offered CaS per second (log scales)", label: f64::to_string };
    let panels =
        [Panel { title: "Completed CaS per second", label: f64::to_string }, Panel::of_times("Latency, p99")];
    plot::svg(panels, &x, &Vec::from_iter(rising.into_iter().chain(falling))).map(Some)
}
