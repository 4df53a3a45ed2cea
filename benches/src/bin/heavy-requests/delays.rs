//! Runs each scenario beside the probe, at its size and at a tenth of it.

use std::env::temp_dir;
use std::time::{Duration, Instant};

use benches::figures::{Spread, table};
use benches::load::{Summary, times};
use benches::system::Failure;
use futures_util::future::{try_join, try_join_all};
use hdrhistogram::Histogram;
use headwater_harness::cluster::{LocalCluster, LocalOptions, Member};
use headwater_protocol::Lsn;
use headwater_tests::batch::{Batch, BatchClient, Endpoint, Pauses};
use tokio::time::{sleep, timeout};

use crate::Args;
use crate::probe::{CpuTimes, Probe};
use crate::scenarios::{self, Input, Request, SCENARIOS, Scenario};

const DELAY_MS_MAX: f64 = 10.0;
/// Ten times the size may cost this many times the CPU time.
const GROWTH_MAX: f64 = 20.0;
/// A short scenario is repeated for this long, but at most [`REPETITIONS_MAX`] times.
const SCENARIO_TIME: Duration = Duration::from_millis(500);
const REPETITIONS_MAX: usize = 9;
/// A repetition includes this time after the last response, in which the node frees the request's memory.
const CLEANUP_TIME: Duration = Duration::from_millis(5);
const IDLE_TIME: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The repetitions of one scenario at one size. Times are in ms, one per repetition.
struct Series {
    /// The latencies of all head reads, in ns.
    reads: Histogram<u64>,
    longest_read: Vec<f64>,
    elapsed: Vec<f64>,
    cpu: Vec<f64>,
}

fn median(figures: &[f64]) -> f64 {
    Spread::of(figures.to_vec()).expect("a series has a repetition").median
}

/// Bold if it exceeds `max`.
fn checked(figure: f64, max: f64) -> String {
    if figure > max { format!("**{figure:.1}**") } else { format!("{figure:.1}") }
}

impl Series {
    fn new() -> Series {
        Series { reads: times(), longest_read: Vec::new(), elapsed: Vec::new(), cpu: Vec::new() }
    }

    /// Adds a repetition, in which the probe reads from `target` while `work` runs.
    async fn repeat<T>(
        &mut self,
        target: &Member,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(), Failure> {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        let probe = Probe::start(target.node.address()).await;
        let (before, began) = (CpuTimes::of(target.node.pid()), Instant::now());
        let result = timeout(REQUEST_TIMEOUT, work).await;
        self.elapsed.push(ms(began.elapsed()));
        sleep(CLEANUP_TIME).await;
        let latencies = probe.stop();
        result.map_err(|_| format!("no response within {REQUEST_TIMEOUT:?}"))??;
        self.cpu.push(ms(CpuTimes::of(target.node.pid())?.since(&before?)));
        let latencies = latencies?;
        for latency in &latencies {
            self.reads.record(latency.as_nanos() as u64).expect("the histogram resizes itself");
        }
        self.longest_read.push(latencies.into_iter().map(ms).fold(0.0, f64::max));
        Ok(())
    }

    /// The columns from "runs" to "CPU ms".
    fn cells(&self) -> Vec<String> {
        let reads = Summary::of(&self.reads, Duration::from_secs(1));
        vec![
            self.elapsed.len().to_string(),
            format!("{:.0}", median(&self.elapsed)),
            format!("{:.2}", reads.p50_us / 1e3),
            format!("{:.2}", reads.p99_us / 1e3),
            checked(reads.max_us / 1e3, DELAY_MS_MAX),
            checked(median(&self.longest_read), DELAY_MS_MAX),
            format!("{:.1}", median(&self.cpu)),
        ]
    }
}

async fn connect(member: &Member, batch: &Batch) -> Result<BatchClient, Failure> {
    let address = match batch.endpoint() {
        Endpoint::Sql => member.listeners.pg.as_deref().ok_or("the node has no SQL endpoint")?,
        _ => member.node.address(),
    };
    BatchClient::connect(batch.endpoint(), address).await.map_err(|e| e.to_string())
}

/// Sends a request, and checks that the response is complete. It may go on, as a watch does.
async fn send(mut client: BatchClient, Request { batch, last, .. }: &Request) -> Result<(), Failure> {
    let mut is_complete = false;
    let visit = |item: &[u8]| is_complete |= item.ends_with(last.as_bytes());
    client.run(batch, Pauses::default(), visit).await.map_err(|e| e.to_string())?;
    if is_complete { Ok(()) } else { Err(format!("the response lacks {last:?}")) }
}

struct Bench {
    cluster: LocalCluster,
    loaded: Lsn,
    repetitions_min: usize,
    requests: usize,
}

impl Bench {
    async fn start(args: &Args, repetitions_min: usize) -> Result<Bench, Failure> {
        let ros = Vec::from_iter(args.ro.then_some(("ro", args.transport.as_str())));
        // A slow request should be measured, not rejected.
        let flags = [("deadline", "60s".to_owned())];
        let mut options = LocalOptions::default();
        (options.flags, options.programs) = (&flags, args.programs.as_deref());
        let cluster = LocalCluster::start_with(&temp_dir(), "heavy", &ros, options).await;
        let cluster = cluster.map_err(|e| e.to_string())?;
        let mut bench = Bench { cluster, loaded: Lsn::ZERO, repetitions_min, requests: 0 };
        bench.loaded = bench.write(scenarios::data()).await?;
        Ok(bench)
    }

    /// The RO if there is one, or else the RW.
    fn target(&self) -> &Member {
        self.cluster.ros().first().unwrap_or(self.cluster.rw())
    }

    /// Sends the batches to the RW, waits until the target has applied them, and returns the commit LSN.
    async fn write(&self, batches: impl IntoIterator<Item = Batch>) -> Result<Lsn, Failure> {
        for batch in batches {
            let mut client = connect(self.cluster.rw(), &batch).await?;
            client.run(&batch, Pauses::default(), |_| {}).await.map_err(|e| e.to_string())?;
        }
        let lsn = self.cluster.rw().node.status().await.positions.visible;
        for ro in self.cluster.ros() {
            ro.node.until("it has caught up", |status| status.positions.applied >= lsn).await;
        }
        lsn.ok_or_else(|| "the RW reports no commit LSN".into())
    }

    async fn idle(&self) -> Result<Series, Failure> {
        let mut series = Series::new();
        for _ in 0..REPETITIONS_MAX {
            let wait = async {
                sleep(IDLE_TIME).await;
                Ok(())
            };
            series.repeat(self.target(), wait).await?;
        }
        Ok(series)
    }

    async fn run(&mut self, scenario: &Scenario, size: usize) -> Result<Series, Failure> {
        let (mut series, began) = (Series::new(), Instant::now());
        while series.elapsed.len() < self.repetitions_min
            || (series.elapsed.len() < REPETITIONS_MAX && began.elapsed() < SCENARIO_TIME)
        {
            // The previous run's watches count toward the node's limit until it has closed their connection.
            self.target().node.until("the clients have left", |status| status.connections <= 1).await;
            let (mut requests, mut clients, mut others) = (Vec::new(), Vec::new(), Vec::new());
            for _ in 0..scenario.clients {
                self.requests += 1;
                let input = Input { size, unique: format!("w{}", self.requests), loaded: self.loaded };
                let mut request = (scenario.request)(&input);
                self.write(request.setup.take()).await?;
                let member = if scenario.writes { self.cluster.rw() } else { self.target() };
                clients.push(connect(member, &request.batch).await?);
                if let Some(batch) = request.beside.take() {
                    others.push((connect(self.target(), &batch).await?, batch));
                }
                requests.push(request);
            }
            let work = async {
                let beside = others.iter_mut().map(async |(client, batch)| {
                    client.run(batch, Pauses::default(), |_| {}).await.map_err(|e| e.to_string())
                });
                let sent = clients.into_iter().zip(&requests).map(|(client, request)| send(client, request));
                try_join(try_join_all(beside), try_join_all(sent)).await?;
                // An RO's work on a write ends when it has applied it.
                if scenario.writes && !self.cluster.ros().is_empty() {
                    self.write([]).await?;
                }
                Ok(())
            };
            series.repeat(self.target(), work).await?;
        }
        Ok(series)
    }

    /// The scenario's series at a tenth of its size, and at its size.
    async fn run_both(&mut self, scenario: &Scenario) -> Result<(Series, Series), Failure> {
        Ok((self.run(scenario, scenario.size / 10).await?, self.run(scenario, scenario.size).await?))
    }
}

pub(crate) async fn measure(args: &Args, repetitions_min: usize) -> Result<(), Failure> {
    if let Some(word) = args.only.iter().find(|word| !SCENARIOS.iter().any(|s| s.name.contains(*word))) {
        return Err(format!("--only {word:?} matches no scenario"));
    }
    let is_selected =
        |s: &&Scenario| args.only.is_empty() || args.only.iter().any(|word| s.name.contains(word));
    let mut bench = Bench::start(args, repetitions_min).await?;
    let header = [
        "scenario",
        "size",
        "runs",
        "run ms",
        "p50 ms",
        "p99 ms",
        "max ms",
        "typical max ms",
        "CPU ms",
        "growth",
    ];
    let mut table = table(1, header);
    table.add_row([vec!["idle".into(), String::new()], bench.idle().await?.cells()].concat());
    let (mut slow, mut superlinear, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for scenario in SCENARIOS.iter().filter(is_selected) {
        let (tenth, full) = match bench.run_both(scenario).await {
            Ok(both) => both,
            Err(failure) => {
                eprintln!("{}: {failure}", scenario.name);
                failed.push(scenario.name);
                bench.cluster.check_alive().map_err(|e| e.to_string())?;
                continue;
            }
        };
        let (delay, growth) = (median(&full.longest_read), median(&full.cpu) / median(&tenth.cpu));
        eprintln!("{}: typical max {delay:.1} ms, growth {growth:.1}", scenario.name);
        slow.extend((delay > DELAY_MS_MAX).then_some(scenario.name));
        superlinear.extend((growth > GROWTH_MAX).then_some(scenario.name));
        let label = vec![scenario.name.into(), scenario.size.to_string()];
        table.add_row([label, full.cells(), vec![checked(growth, GROWTH_MAX)]].concat());
    }
    let target = if args.ro { format!("an RO on {}", args.transport) } else { "a lone RW".into() };
    println!("Strong head reads on {target}, beside each scenario:\n\n{table}\n");
    let list = |names: &[&str]| if names.is_empty() { "none".into() } else { names.join("; ") };
    println!("Typical max above {DELAY_MS_MAX} ms: {}", list(&slow));
    println!("Growth above {GROWTH_MAX}: {}", list(&superlinear));
    if failed.is_empty() { Ok(()) } else { Err(format!("failed scenarios: {}", list(&failed))) }
}
