//! Reads of unchanged shards on an RO that lags (R3, R9).
//!
//! The three kinds of reads run at the same time on one RO, so they all meet the same lag.

use std::sync::Arc;
use std::time::{Duration, Instant};

use benches::load::{self, Kind, Schedule, Work};
use benches::system::Headwater;
use benches::workers::payload;
use futures_util::future::try_join_all;
use headwater_client::{ClientError, Connection};
use headwater_harness::cluster::PATIENCE;
use headwater_protocol::commit::{Commit, Outcome};
use headwater_protocol::limits::COMMIT_OPERATIONS_MAX;
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::delay_flushes;
use plotters::style::RGBColor;
use serde_json::{Value, json};

use crate::Result;
use crate::clients::new_shards;
use crate::engine::{Run, case};
use crate::network::PrivateNetwork;
use crate::pipeline::{Pipeline, Protocol};
use crate::plot::{self, Axis, Panel, Series};
use crate::report::{Column::*, Table};
use crate::results::Figure::{self, *};
use crate::results::{MIB, Results};
use crate::servers::cluster;
use crate::targets::{Target, at_least, at_most};
use crate::workload::writers;

#[derive(Clone, Copy, PartialEq)]
enum Cause {
    Idle,
    BulkWrites,
    LargeCommits,
    /// With this queueing discipline.
    SlowLink(&'static str),
    SlowDisk,
}

const CAUSES: [(&str, Cause); 6] = [
    ("no writes", Cause::Idle),
    ("bulk load", Cause::BulkWrites),
    ("commits", Cause::LargeCommits),
    ("slow disk", Cause::SlowDisk),
    ("slow link", Cause::SlowLink("pfifo_fast")),
    ("slow FIFO", Cause::SlowLink("pfifo")),
];

/// The shards that are read, and also the number of those that single appends write.
const SHARDS: usize = 1000;
const COMMITTERS: usize = 4;
const LINK_MBIT_PER_S: u32 = 100;
const SLOW_FLUSH: Duration = Duration::from_secs(1);
/// Long enough for the socket buffers or the RO's disk queue to fill.
const WARMUP: Duration = Duration::from_millis(1500);
const READS_PER_S: f64 = 500.0;
/// Of each kind. Further reads wait for their turn, which counts as latency.
const READS_IN_FLIGHT: usize = 2000;
const CONNECTIONS: usize = 4;

const VS_EVENTUAL: Figure = Per("/strong/p99_us", "/eventual/p99_us");
const GAIN: Figure = Per("/global/p99_us", "/strong/p99_us");
pub(super) const TABLES: &[Table] = &[Table(
    "Reads of unchanged shards on a lagging RO",
    ".*",
    &[&[
        Median("lag MiB", InUnits("/lag_bytes", MIB)),
        Median("eventual p99 ms", InUnits("/eventual/p99_us", 1e3)),
        Median("strong p50 ms", InUnits("/strong/p50_us", 1e3)),
        Median("p99 ms", InUnits("/strong/p99_us", 1e3)),
        Max("longest ms", InUnits("/strong/max_us", 1e3)),
        Median("global p99 ms", InUnits("/global/p99_us", 1e3)),
        Range("p99: strong / eventual", VS_EVENTUAL),
        Range("global / strong", GAIN),
        Max("failed: strong", Field("/strong/errors")),
        Max("global", Field("/global/errors")),
    ]],
)];
const LAGGING: &str = "bulk.*|commits|slow.*";
pub(super) const TARGETS: &[Target] = &[
    at_most(2.0, "p99: strong / eventual").on(LAGGING, "", VS_EVENTUAL),
    at_least(10.0, "p99: global timestamp only / strong").on(LAGGING, "", GAIN),
];

pub(super) async fn measure(
    run: &mut Run,
    network: &PrivateNetwork,
    rounds: usize,
    duration: Duration,
) -> Result {
    let cases = CAUSES.map(|(name, cause)| case(name, "tcp", rounds, cause));
    run.rounds(&cases, async |&cause, _| sample(network, cause, duration).await).await
}

async fn sample(network: &PrivateNetwork, cause: Cause, measured: Duration) -> Result<Value> {
    let (host, mut cluster) = network.separate_rw(cluster(1, "tcp")?)?;
    if let Cause::SlowLink(queue) = cause {
        host.limit_bandwidth(LINK_MBIT_PER_S, queue)?;
    }
    let dir = tempfile::tempdir()?;
    let disk = (cause == Cause::SlowDisk).then(|| FaultyHost::of(cluster.node_mut(1), dir.path()));
    let cluster = cluster.launch().await?;
    let shards = shard_names(SHARDS)?;
    commit(&Connection::open(cluster.rw().address(), PATIENCE).await?, &append_to(&shards)).await?;
    cluster.caught_up().await;
    disk.iter().for_each(|disk| delay_flushes(disk, SLOW_FLUSH));

    let schedule = Schedule { warmup: WARMUP, measured, rate: Some(READS_PER_S) };
    let reads = |level| read(&cluster, &shards, level, schedule);
    let lag = async {
        tokio::time::sleep(WARMUP + measured / 2).await;
        let committed = cluster.rw().status().await.positions.visible.unwrap_or_default();
        let applied = cluster.node(1).status().await.positions.applied.unwrap_or_default();
        Ok(committed.get().saturating_sub(applied.get()))
    };
    let (eventual, strong, global, lag_bytes, ()) = tokio::try_join!(
        reads(Level::Eventual),
        reads(Level::Strong),
        reads(Level::Global),
        lag,
        write(cluster.rw().address(), cause, WARMUP + measured),
    )?;
    Ok(json!({ "eventual": eventual, "strong": strong, "global": global, "lag_bytes": lag_bytes }))
}

fn shard_names(count: usize) -> Result<Arc<[ShardName]>> {
    new_shards(count).iter().map(|name| Ok(ShardName::new(name)?)).collect()
}

fn append_to(shards: &[ShardName]) -> Commit {
    let data = payload(100);
    shards.iter().fold(Commit::new(), |commit, shard| commit.append(shard, data.clone()))
}

async fn commit(connection: &Connection, commit: &Commit) -> Result {
    match connection.commit(commit, PATIENCE).await? {
        Outcome::Committed { .. } => Ok(()),
        other => Err(format!("a commit without conditions failed: {other:?}").into()),
    }
}

/// Writes to shards that are not read.
async fn write(rw: &str, cause: Cause, duration: Duration) -> Result {
    let appends = async |entry_bytes, depth, per_s| {
        let protocol = Protocol::Append(payload(entry_bytes));
        let mut pipeline =
            Pipeline::open(rw, protocol, writers(16, entry_bytes), depth, &new_shards(SHARDS))?;
        tokio::task::spawn_blocking(move || pipeline.run_at(per_s, duration).map(drop)).await?
    };
    let commits = async |_| -> Result {
        let appends = append_to(&shard_names(COMMIT_OPERATIONS_MAX)?);
        let connection = Connection::open(rw, PATIENCE).await?;
        let began = Instant::now();
        while began.elapsed() < duration {
            commit(&connection, &appends).await?;
        }
        Ok(())
    };
    match cause {
        Cause::Idle => Ok(()),
        Cause::BulkWrites => appends(1 << 10, 64, f64::INFINITY).await,
        Cause::LargeCommits => try_join_all((0..COMMITTERS).map(commits)).await.map(drop),
        // One and a half times what the link carries.
        Cause::SlowLink(_) => appends(16 << 10, 8, 1150.0).await,
        Cause::SlowDisk => appends(16 << 10, 8, 2500.0).await,
    }
}

#[derive(Clone, Copy)]
enum Level {
    Eventual,
    Strong,
    /// A strong `heads` request, which uses only the global timestamp (R7).
    Global,
}

struct Reader {
    connection: Connection,
    shards: Arc<[ShardName]>,
    level: Level,
}

impl Work for Reader {
    type Error = ClientError;

    async fn step(&mut self) -> std::result::Result<Kind, ClientError> {
        let shard = &self.shards[fastrand::usize(..self.shards.len())];
        match self.level {
            Level::Eventual => drop(self.connection.head(shard, Consistency::Eventual, PATIENCE).await?),
            Level::Strong => drop(self.connection.head(shard, Consistency::Strong, PATIENCE).await?),
            Level::Global => {
                self.connection.heads(std::slice::from_ref(shard), Consistency::Strong, PATIENCE).await?;
            }
        }
        Ok(Kind::Read)
    }
}

async fn read(
    cluster: &Headwater,
    shards: &Arc<[ShardName]>,
    level: Level,
    schedule: Schedule,
) -> Result<Value> {
    let open = |_| Connection::open(cluster.node(1).address(), PATIENCE);
    let connections = try_join_all((0..CONNECTIONS).map(open)).await?;
    let readers = connections.into_iter().cycle().take(READS_IN_FLIGHT);
    let readers = readers.map(|connection| Reader { connection, shards: shards.clone(), level });
    let measured = load::run(readers.collect(), schedule).await;
    let mut figures = json!(measured.reads());
    figures["errors"] = json!(measured.errors);
    Ok(figures)
}

pub(super) fn svg(results: &Results) -> Result<String> {
    let series = |label, color, width, fields: [&'static str; 2]| {
        let points = fields.map(|field| {
            let medians = CAUSES.iter().map(|(name, _)| results.row(name, "tcp").median(field));
            medians.enumerate().filter_map(|(index, median)| Some((plot::category(index), median?))).collect()
        });
        Series { label, color, width, points }
    };
    let series = [
        series(
            "Eventual (may be stale)",
            RGBColor(150, 150, 150),
            3,
            ["/eventual/p50_us", "/eventual/p99_us"],
        ),
        series("Strong, all timestamps", RGBColor(0, 110, 190), 6, ["/strong/p50_us", "/strong/p99_us"]),
        series(
            "Strong, global timestamp only",
            RGBColor(213, 94, 0),
            6,
            ["/global/p50_us", "/global/p99_us"],
        ),
    ];
    let x = Axis::Categories { title: "why the RO lags", names: CAUSES.map(|(name, _)| name).into() };
    plot::svg(["Reads of unchanged shards, p50", "p99"].map(Panel::of_times), &x, &series)
}
