mod report;

use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::{Args, Subcommand, ValueEnum};
use headwater_client::{Client, Connection, ReadFrom};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Consistency, ShardName};
use headwater_settings::{InvalidValue, address, bytes, duration, number};

use crate::arguments::number_in;
use crate::cluster::{self, ClusterArgs, CommitArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use headwater_harness::bench::load::{self, Schedule};
use headwater_harness::bench::workers::{self, Mixed, Reader, Stream, Target};
use report::Report;

/// What to measure.
#[derive(Subcommand, Debug)]
pub(crate) enum BenchCommand {
    /// Measure compare-and-set, with one writer per shard
    #[command(after_long_help = help!("bench", "measurements"))]
    Cas(CasBench),
    /// Measure reads
    #[command(after_long_help = help!("bench", "measurements"))]
    Read(ReadBench),
    /// Measure a mix of reads and compare-and-set
    #[command(after_long_help = help!("bench", "measurements"))]
    Mixed(MixedBench),
}

/// How long and how hard.
#[derive(Args, Debug)]
struct LoadArgs {
    /// Duration of the measurement, in seconds
    #[arg(long, value_name = "N", default_value_t = 10.0, value_parser = seconds.try_map(positive))]
    seconds: f64,
    /// Duration of the warm-up, in seconds
    #[arg(long, value_name = "N", default_value_t = 1.0, value_parser = seconds.try_map(in_range))]
    warmup: f64,
    /// Operations per second, in an open loop; latency counts from the scheduled start [default: closed loop]
    #[arg(long, value_name = "N", value_parser = rate.try_map(positive))]
    rate: Option<f64>,
    /// Connections to each node
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = number_in(1..=u16::MAX))]
    connections: u16,
    /// Size of each entry
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = bytes.try_map(usize::try_from))]
    payload: usize,
    #[command(flatten)]
    commit: CommitArgs,
}

#[derive(Args, Debug)]
pub(crate) struct CasBench {
    #[command(flatten)]
    load: LoadArgs,
    /// Number of shards to write: bench/cas/0, 1, 2, …
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = number_in(1..=u32::MAX))]
    shards: u32,
    /// Truncate each shard after every N writes
    #[arg(long, value_name = "N", value_parser = number_in(1..=u64::MAX))]
    truncate_every: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct ReadBench {
    #[command(flatten)]
    load: LoadArgs,
    /// Number of shards to read: bench/read/0, 1, 2, …
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = number_in(1..=u32::MAX))]
    shards: u32,
    /// The read operation
    #[arg(long, value_enum, ignore_case = true, default_value_t = Op::Head)]
    op: Op,
    /// Number of newest entries that each scan reads
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = number_in(1..=u32::MAX))]
    scan_limit: u32,
    /// Clients, each with one read in flight
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = number_in(1..=u32::MAX))]
    clients: u32,
    /// Consistency level: strong, eventual, at-least:LSN, or bounded:TIME [default: strong]
    #[arg(long)]
    consistency: Option<Consistency>,
    /// Read on this node only
    #[arg(long, value_name = "HOST[:PORT]", value_parser = address)]
    node: Option<String>,
    /// Run a concurrent writer
    #[arg(long, value_enum, ignore_case = true)]
    while_writing: Option<Beside>,
}

#[derive(Args, Debug)]
pub(crate) struct MixedBench {
    #[command(flatten)]
    load: LoadArgs,
    /// Clients, each with one operation in flight; each writes a shard of its own and reads any
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = number_in(1..=u32::MAX))]
    clients: u32,
    /// Percentage of operations that are reads
    #[arg(long, value_name = "PERCENT", default_value_t = 90, value_parser = number_in(0..=100_u32))]
    reads: u32,
    /// Consistency level: strong, eventual, at-least:LSN, or bounded:TIME [default: strong]
    #[arg(long)]
    consistency: Option<Consistency>,
}

/// What a read asks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Op {
    /// The newest entry
    Head,
    /// The last entries
    Scan,
}

/// Where the client beside writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Beside {
    /// To a shard that is not read
    Other,
    /// To the shards that are read
    Same,
}

/// A number of seconds, or a duration with a unit.
fn seconds(text: &str) -> Result<f64, InvalidValue> {
    text.trim().parse().or_else(|_| duration(text).map(|time| time.as_secs_f64()))
}

/// An integer or a decimal number.
fn rate(text: &str) -> Result<f64, InvalidValue> {
    text.trim().parse().or_else(|_| number(text).map(|rate| rate as f64))
}

fn positive(number: f64) -> Result<f64, &'static str> {
    if number > 0.0 { in_range(number) } else { Err("must be greater than 0") }
}

fn in_range(number: f64) -> Result<f64, &'static str> {
    if (0.0..=1e9).contains(&number) { Ok(number) } else { Err("must be from 0 to 1,000,000,000") }
}

impl LoadArgs {
    fn schedule(&self) -> Schedule {
        Schedule {
            warmup: Duration::from_secs_f64(self.warmup),
            measured: Duration::from_secs_f64(self.seconds),
            rate: self.rate,
        }
    }

    /// Clients with their own connections. `node` replaces the local node as the default seed.
    async fn clients(&self, cluster: &ClusterArgs, node: Option<&str>) -> Result<Vec<Client>, Failure> {
        let mut clients = Vec::new();
        for _ in 0..self.connections {
            let client = match node {
                Some(node) if cluster.nodes_if_any()?.is_empty() => {
                    let (identity, deadline) = (cluster.identity()?, cluster.deadline()?);
                    cluster::connect(vec![node.into()], identity, deadline, ReadFrom::Replicas).await?
                }
                _ => cluster.client(ReadFrom::Replicas).await?,
            };
            clients.push(client.with_commit(self.commit.commit));
        }
        Ok(clients)
    }
}

/// The shards of a workload.
fn shard_names(workload: &str, count: u32) -> Result<Vec<ShardName>, Failure> {
    let name = |i| ShardName::new(&format!("bench/{workload}/{i}"));
    (0..count).map(name).collect::<Result<_, _>>().map_err(|e| Failure::Failed(e.to_string()))
}

/// Measures a running cluster.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, command: BenchCommand) -> Result<Exit, Failure> {
    let report = match command {
        BenchCommand::Cas(args) => cas(out, cluster, &args).await?,
        BenchCommand::Read(args) => read(out, cluster, &args).await?,
        BenchCommand::Mixed(args) => mixed(out, cluster, &args).await?,
    };
    out.emit(&report, || report.people(out))?;
    Ok(if report.errors == 0 { Exit::Done } else { Exit::Failed })
}

async fn cas(out: Output, cluster: &ClusterArgs, args: &CasBench) -> Result<Report, Failure> {
    let clients = args.load.clients(cluster, None).await?;
    let streams = streams(&clients, shard_names("cas", args.shards)?, args.load.payload, args.truncate_every);
    let before = statuses(&clients[0], None).await;
    let measured = shown(out, load::run(streams, args.load.schedule()), &args.load).await;
    let after = statuses(&clients[0], None).await;
    let mut report = Report::new("cas", &args.load, args.shards, args.shards);
    report.measured(&measured);
    report.counters(&before, &after);
    Ok(report)
}

async fn mixed(out: Output, cluster: &ClusterArgs, args: &MixedBench) -> Result<Report, Failure> {
    let consistency = cluster.consistency(args.consistency)?;
    let clients = args.load.clients(cluster, None).await?;
    let own = shard_names("mixed", args.clients)?;
    fill(&clients[0], &own, 1, args.load.payload).await?;
    let streams = streams(&clients, own.clone(), args.load.payload, None);
    let workers = streams.into_iter().enumerate().map(|(i, stream)| {
        let target = Target::Cluster(clients[i % clients.len()].session());
        let reader = Reader::new(target, own.clone(), i, None, consistency, Duration::ZERO);
        Mixed::new(stream, reader, args.reads, i)
    });
    let before = statuses(&clients[0], None).await;
    let measured = shown(out, load::run(workers.collect(), args.load.schedule()), &args.load).await;
    let after = statuses(&clients[0], None).await;
    let mut report = Report::new("mixed", &args.load, args.clients, args.clients);
    report.consistency = Some(consistency.to_string());
    report.measured(&measured);
    report.counters(&before, &after);
    Ok(report)
}

async fn read(out: Output, cluster: &ClusterArgs, args: &ReadBench) -> Result<Report, Failure> {
    let consistency = cluster.consistency(args.consistency)?;
    let deadline = cluster.deadline()?;
    let identity = cluster.identity()?;
    let clients = args.load.clients(cluster, args.node.as_deref()).await?;
    let shards = shard_names("read", args.shards)?;
    let scan = (args.op == Op::Scan).then_some(args.scan_limit);
    fill(&clients[0], &shards, scan.unwrap_or(1).into(), args.load.payload).await?;

    let mut targets = Vec::new();
    for client in &clients {
        targets.push(match &args.node {
            None => Target::Cluster(client.clone()),
            Some(node) => {
                let connection = Connection::open_as(&identity, node, deadline).await;
                Target::Node(connection.map_err(Failure::of(format!("node {node}")))?)
            }
        });
    }
    let readers: Vec<Reader> = (0..args.clients as usize)
        .map(|i| {
            let target = targets[i % targets.len()].session();
            Reader::new(target, shards.clone(), i, scan, consistency, deadline)
        })
        .collect();
    let before = statuses(&clients[0], args.node.as_deref()).await;
    let beside = match args.while_writing {
        None => Vec::new(),
        Some(Beside::Other) => streams(&clients[..1], shard_names("beside", 1)?, args.load.payload, None),
        Some(Beside::Same) => {
            vec![Stream::new(clients[0].session(), shards, args.load.payload, None)]
        }
    };
    let schedule = args.load.schedule();
    let loads = async {
        tokio::join!(load::run(readers, schedule), load::run(beside, Schedule { rate: None, ..schedule }))
    };
    let (measured, beside) = shown(out, loads, &args.load).await;
    let after = statuses(&clients[0], args.node.as_deref()).await;
    let mut report = Report::new("read", &args.load, args.clients, args.shards);
    report.consistency = Some(consistency.to_string());
    report.node = args.node.clone();
    report.measured(&measured);
    if args.while_writing.is_some() {
        report.beside(&beside);
    }
    report.counters(&before, &after);
    Ok(report)
}

fn streams(
    clients: &[Client],
    shards: Vec<ShardName>,
    payload: usize,
    truncate_every: Option<u64>,
) -> Vec<Stream> {
    let stream = |(i, shard): (usize, ShardName)| {
        let client = clients[i % clients.len()].session();
        Stream::new(client, vec![shard], payload, truncate_every)
    };
    shards.into_iter().enumerate().map(stream).collect()
}

/// Writes to each shard until it has that many entries.
async fn fill(client: &Client, shards: &[ShardName], entries: u64, payload: usize) -> Result<(), Failure> {
    for shard in shards {
        let of = || Failure::of(format!("shard {shard}"));
        let head = client.head(shard, Consistency::Strong).await.map_err(of())?;
        let there = head.entry.map_or(0, |entry| entry.seqno.get() + 1);
        for _ in there..entries {
            client.append(shard, workers::payload(payload)).await.map_err(of())?;
        }
    }
    Ok(())
}

/// Shows for how long it has run.
async fn shown<T>(out: Output, load: impl Future<Output = T>, args: &LoadArgs) -> T {
    let total = args.warmup + args.seconds;
    let progress = out.progress("bench", total.ceil() as u64);
    let mut second = tokio::time::interval(Duration::from_secs(1));
    second.tick().await;
    tokio::pin!(load);
    loop {
        tokio::select! {
            done = &mut load => return done,
            _ = second.tick() => progress.step(1),
        }
    }
}

/// The statuses of the nodes that serve the reads: that one, or all ROs; the RW where there is no RO.
async fn statuses(client: &Client, node: Option<&str>) -> Vec<NodeStatus> {
    let all = client.status().await;
    let all: Vec<(String, NodeStatus)> =
        all.into_iter().filter_map(|(address, status)| Some((address, status.ok()?))).collect();
    let any_ro = all.iter().any(|(_, status)| status.role == Role::Ro);
    let wanted = |(address, status): &(String, NodeStatus)| match node {
        Some(node) => address == node || status.address == node,
        None => !any_ro || status.role == Role::Ro,
    };
    all.into_iter().filter(wanted).map(|(_, status)| status).collect()
}
