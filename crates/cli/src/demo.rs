use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgAction, Args};
use headwater_client::{Connection, ReadFrom};
use headwater_embedded::Replica;
use headwater_harness::bench::load::{self, Schedule};
use headwater_harness::cluster::{LocalCluster, Member};
use headwater_security::Identity;
use headwater_settings::{duration, number, switch};
use humantime::format_duration;
use serde_json::{Value, json};

use crate::cluster;
use crate::counters::Counters;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::import;
use crate::logs::{self, Logs};
use crate::output::Output;
use crate::signals::Signals;

mod builtin;
mod embedded;
mod report;
mod verify;
mod workload;

use report::{Lag, Report};
use verify::Content;
use workload::{EventualReader, Ledger, StrongReader, Writer};

/// Shards that are written at the same time, each by its one writer.
const WRITERS: usize = 8;
/// Strong readers of each RO.
const STRONG_READERS: u64 = 4;
/// Eventual readers of each RO.
const EVENTUAL_READERS: u64 = 2;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one write may take.
const DEADLINE: Duration = Duration::from_secs(10);
/// How often the ROs' lag is sampled.
const LAG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `demo`.
#[derive(Args, Debug)]
pub(crate) struct DemoArgs {
    /// Directory to import, in any layout that `import` accepts [default: built-in logs]
    dir: Option<PathBuf>,
    /// Duration of the workload; 0 only imports
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = number)]
    seconds: u64,
    /// Transport of both ROs [default: one shm, one tcp]
    #[arg(long, value_name = "auto|shm|verbs|tcp", ignore_case = true, value_parser = transports())]
    transport: Option<String>,
    /// Whether ROs on tcp and verbs links hold read leases, and so serve strong reads without a fetch
    #[arg(long, value_name = "on|off", value_parser = switch, action = ArgAction::Set, default_value = "off")]
    read_lease: bool,
    /// Duration of the read leases; raise it if a busy machine suspends the holder [default: the nodes' default]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    read_lease_duration: Option<Duration>,
    /// Keep the cluster running until Ctrl-C or SIGTERM
    #[arg(long)]
    hold: bool,
}

fn transports() -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(["auto", "shm", "verbs", "tcp"]).map(|name| name.to_ascii_lowercase())
}

impl DemoArgs {
    /// The flags for every node. Rejects options that would have no effect.
    fn node_flags(&self) -> Result<Vec<(&'static str, String)>, Failure> {
        if !self.read_lease {
            return match self.read_lease_duration {
                Some(_) => Err(Failure::Usage("--read-lease-duration requires `--read-lease on`".into())),
                None => Ok(Vec::new()),
            };
        }
        if matches!(self.transport.as_deref(), Some("shm" | "auto")) {
            return Err(Failure::Usage(
                "both ROs would use shared memory, which needs no read lease; pass `--transport tcp`".into(),
            ));
        }
        let mut flags = vec![("read-lease", "on".to_owned())];
        flags.extend(
            self.read_lease_duration
                .map(|duration| ("read-lease-duration", format_duration(duration).to_string())),
        );
        Ok(flags)
    }
}

/// Starts a cluster here, imports logs, writes and reads, verifies, and cleans up.
pub(crate) async fn run(out: Output, args: DemoArgs) -> Result<Exit, Failure> {
    // A signal at any later point stops the nodes.
    let mut signals = Signals::listen()?;
    let (nodes, replica, exit) = tokio::select! {
        shown = show(out, &args) => shown?,
        () = signals.next() => return Err(Failure::Interrupted),
    };
    if args.hold {
        signals.next().await;
    }
    drop(replica);
    drop(nodes);
    Ok(exit)
}

async fn show(out: Output, args: &DemoArgs) -> Result<(LocalCluster, Option<Replica>, Exit), Failure> {
    let flags = args.node_flags()?;
    let logs = match args.dir.clone() {
        // A large directory must not delay the response to a signal.
        Some(dir) => {
            tokio::task::spawn_blocking(move || logs::read(&dir)).await.expect("discovery does not panic")?
        }
        None => builtin::logs(),
    };
    let ros = match args.transport.as_deref() {
        Some(transport) => [("ro-1", transport), ("ro-2", transport)],
        None => [("ro-shm", "shm"), ("ro-tcp", "tcp")],
    };
    let mut nodes = LocalCluster::start_with_flags(&std::env::temp_dir(), "demo", &ros, &flags).await?;
    match exercise(out, args, &logs, &nodes).await {
        Ok((replica, exit)) => Ok((nodes, replica, exit)),
        // If a node has exited, that explains any other failure.
        Err(failure) => Err(nodes.check_alive().err().map_or(failure, Failure::from)),
    }
}

async fn exercise(
    out: Output,
    args: &DemoArgs,
    logs: &Logs,
    nodes: &LocalCluster,
) -> Result<(Option<Replica>, Exit), Failure> {
    let addresses = nodes.members().iter().map(|member| member.node.address().to_owned()).collect();
    let client = cluster::connect(addresses, Identity::default(), DEADLINE, ReadFrom::Replicas).await?;
    let import = import::import(out, &client, logs).await;
    if args.hold {
        out.emit(&addresses_json(nodes), || {
            let named = |Member { node, .. }: &Member| format!("{} {}", node.name(), node.address());
            let nodes: Vec<_> = nodes.members().iter().map(named).collect();
            format!("the cluster is up: {}", nodes.join(", "))
        })?;
    }
    let rw = connect(nodes.rw()).await?;
    let mut ros = Vec::new();
    for ro in nodes.ros() {
        ros.push(connect(ro).await?);
    }
    let ledger = Ledger::new(WRITERS, &logs.logs);
    let mut report = Report::new(args, nodes, import);
    let mut replica = None;
    if args.seconds > 0 {
        let before = counters(&ros).await?;
        let schedule =
            Schedule { warmup: Duration::ZERO, measured: Duration::from_secs(args.seconds), rate: None };
        let writers = (0..WRITERS).map(|shard| Writer::new(client.session(), ledger.clone(), shard));
        let strong = ros.iter().flat_map(|ro| {
            (0..STRONG_READERS).map(|index| StrongReader::new(ro.clone(), ledger.clone(), index))
        });
        let eventual = ros.iter().flat_map(|ro| {
            (0..EVENTUAL_READERS).map(|index| EventualReader::new(ro.clone(), ledger.clone(), index))
        });
        let (writers, strong, eventual) = (writers.collect(), strong.collect(), eventual.collect());
        let loads = async {
            tokio::join!(
                load::run::<Writer>(writers, schedule),
                load::run::<StrongReader>(strong, schedule),
                load::run::<EventualReader>(eventual, schedule),
            )
        };
        let (loads, lag) = tokio::join!(loads, watch(out, &ros, &ledger, args.seconds));
        report.loads(&loads.0, &loads.1, &loads.2);
        report.lag = lag;
        report.counters(counters(&ros).await?.since(before));
        match embedded::run(nodes, &client, &ros, &ledger).await {
            Ok((opened, results)) => (replica, report.embedded) = (Some(opened), Some(results)),
            Err(error) => report.add_error(format!("embedded replica: {error}")),
        }
    }
    verify(&mut report, &rw, &ros, &ledger, logs).await?;
    Ok((replica, out.outcome(report.exit(), &report, || report.people(out))))
}

fn addresses_json(nodes: &LocalCluster) -> Value {
    let addresses = |Member { node, listeners, .. }: &Member| json!({ "native": node.address(), "pg": listeners.pg, "http": listeners.http });
    json!({ "rw": addresses(nodes.rw()), "ros": nodes.ros().iter().map(addresses).collect::<Vec<_>>() })
}

async fn connect(Member { node, .. }: &Member) -> Result<Connection, Failure> {
    let of = Failure::of(format!("node {} at {}", node.name(), node.address()));
    Connection::open(node.address(), CONNECT_TIMEOUT).await.map_err(of)
}

async fn counters(ros: &[Connection]) -> Result<Counters, Failure> {
    let mut statuses = Vec::new();
    for ro in ros {
        statuses.push(ro.status(DEADLINE).await.map_err(Failure::of(ro.address()))?);
    }
    Ok(Counters::of(&statuses))
}

/// Samples the ROs' lag and shows progress while the workload runs.
async fn watch(out: Output, ros: &[Connection], ledger: &Arc<Ledger>, seconds: u64) -> Lag {
    let progress = out.progress("demo", seconds * 10);
    let mut lag = Lag::default();
    let mut look = tokio::time::interval(LAG_POLL_INTERVAL);
    let started = tokio::time::Instant::now();
    while started.elapsed() < Duration::from_secs(seconds) {
        look.tick().await;
        for ro in ros {
            // An RO that does not respond also causes read errors, which are reported.
            if let Ok(status) = ro.status(DEADLINE).await {
                lag.look(&status);
            }
        }
        let (writes, reads) = (ledger.writes.load(Relaxed), ledger.reads.load(Relaxed));
        let stale = ledger.stale.load(Relaxed);
        let done = started.elapsed().as_millis() as u64 / 100;
        progress.set(done, format!("{writes} writes, {reads} reads, {stale} stale; lag {} ms", lag.ms_max));
    }
    lag
}

async fn verify(
    report: &mut Report,
    rw: &Connection,
    ros: &[Connection],
    ledger: &Ledger,
    logs: &Logs,
) -> Result<(), Failure> {
    let on = |node: &Connection| Failure::of(format!("verifying {}", node.address()));
    let lost_entries = verify::lost_entries(rw, logs, &report.import).await?;
    report.lost_writes = lost_entries + verify::lost_writes(rw, ledger).await.map_err(on(rw))?;
    report.stale_strong_reads = ledger.stale.load(Relaxed);
    report.wrong_entries = ledger.wrong.load(Relaxed);
    report.first_violation = ledger.first_violation();
    let expected = Content::of(rw).await.map_err(on(rw))?;
    (report.verified.shards, report.verified.entries) = expected.count();
    for ro in ros {
        let content = Content::of(ro).await.map_err(on(ro))?;
        report.verified.differences.extend(content.differences(&expected));
    }
    Ok(())
}
