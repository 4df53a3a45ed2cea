//! One contender's readers and writers in one cell. Their connections stay open between slices.

use std::sync::Arc;
use std::time::Duration;

use benches::load::{self, Kind, Measured, Schedule, Work};
use benches::system::{Connection, Failure, Route, Stream, System};
use futures_util::future::try_join_all;
use headwater_harness::cluster::eventually;
use tokio::sync::Mutex;

use crate::matrix::{Cell, Contender, Link, Workload, name};
use crate::results::{Latency, Sample};
use crate::servers::Servers;

pub(crate) const ENTRY_BYTES: usize = 256;
const SCAN_ENTRIES: u32 = 10;
const READ_SHARDS: u16 = 16;
const OTHER_WRITERS: u16 = 8;
/// Low enough that three etcd members on two cores have CPU time left for reads.
const OTHER_WRITES_PER_S: f64 = 200.0;
/// More than one page.
const OLD_ENTRIES: u32 = 65;
/// At `SLOW_LINK_BYTES_PER_S`, such an entry reaches the RO about 5 ms after the RW has committed it. Until
/// then the global and shard timestamps are ahead of the RO, and only the page level avoids a wait.
const LARGE_ENTRY_BYTES: usize = 64 << 10;
const SLOW_LINK_BYTES_PER_S: u64 = 12_500_000;

/// Reads and writes per second, the same for every contender. `None` is a closed loop.
fn rates(Cell { workload, link, clients }: Cell) -> (Option<f64>, Option<f64>) {
    let round_trip = link.added().as_secs_f64();
    let (reads, writes) = match workload {
        Workload::Commit => (None, None),
        // A shard's writes are serial, and may each take a round trip and a flush.
        Workload::Hot => (None, Some(1.0 / (1.25 * round_trip + 0.001))),
        Workload::OldPages => (None, Some(70.0)),
        Workload::HeadOpen | Workload::ScanOpen => {
            let sustainable = f64::from(clients) / (3.0 * round_trip + 0.001);
            (Some(sustainable.min(2000.0)), Some(OTHER_WRITES_PER_S))
        }
        _ => (None, Some(OTHER_WRITES_PER_S)),
    };
    let scale = |rate: f64| if link == Link::Verbs { rate / 10.0 } else { rate };
    (reads.map(scale), writes.map(scale))
}

#[derive(Clone)]
struct Reader {
    connection: Connection,
    shard: String,
    scans: bool,
}

impl Work for Reader {
    type Error = Failure;

    async fn step(&mut self) -> Result<Kind, Failure> {
        let is_complete = match self.scans {
            true => self.connection.scan(&self.shard, 0, SCAN_ENTRIES).await? == SCAN_ENTRIES as usize,
            false => self.connection.head(&self.shard).await?.is_some(),
        };
        is_complete.then_some(Kind::Read).ok_or_else(|| format!("{} lacks entries", self.shard))
    }
}

#[derive(Clone)]
struct Writer {
    stream: Arc<Mutex<Stream>>,
    truncates: bool,
}

impl Work for Writer {
    type Error = Failure;

    async fn step(&mut self) -> Result<Kind, Failure> {
        let mut stream = self.stream.lock().await;
        if self.truncates { stream.step().await } else { stream.append().await.map(|()| Kind::Write) }
    }
}

pub(crate) struct Clients<'a> {
    servers: &'a Servers,
    cell: Cell,
    contender: Contender,
    readers: Vec<Reader>,
    writers: Vec<Writer>,
}

impl Clients<'_> {
    /// Fills new shards, and connects each client separately.
    pub(crate) async fn connect(
        servers: &Servers,
        cell: Cell,
        contender: Contender,
    ) -> Result<Clients<'_>, Failure> {
        let Cell { workload, clients, .. } = cell;
        let (read_shards, entries, other_writers) = match workload {
            Workload::Commit => (0, 0, clients),
            Workload::Hot => (1, 1, 0),
            Workload::OldPages => (1, OLD_ENTRIES, 0),
            Workload::Scan | Workload::ScanOpen => (clients.min(READ_SHARDS), SCAN_ENTRIES, OTHER_WRITERS),
            _ => (clients.min(READ_SHARDS), 1, OTHER_WRITERS),
        };
        let shard = |i: u16| format!("{}.{clients}.{}.{i}", name(workload), name(contender));
        let fill = async |i| {
            let mut stream = Stream::new(servers.writer().await?, shard(i), ENTRY_BYTES);
            for _ in 0..if i < read_shards { entries } else { 1 } {
                stream.append().await?;
            }
            Ok::<_, Failure>(stream)
        };
        let mut streams = try_join_all((0..read_shards + other_writers).map(fill)).await?;
        if other_writers > 0 {
            streams.drain(..usize::from(read_shards));
        }
        let is_large = workload == Workload::OldPages;
        if is_large {
            streams[0].set_entry_bytes(LARGE_ENTRY_BYTES);
        }
        if let Servers::Headwater(pair) = servers
            && let Route::Delayed(proxy) = &pair.route
        {
            proxy.limit_bandwidth(is_large.then_some(SLOW_LINK_BYTES_PER_S));
        }
        let reader = async |i| {
            let mut reader = Reader {
                connection: servers.reader(contender).await?,
                shard: shard(i % read_shards),
                scans: entries > 1,
            };
            eventually("the replica serves the new shard", async || reader.step().await.ok()).await;
            Ok::<_, Failure>(reader)
        };
        let readers = try_join_all((0..clients).filter(|_| read_shards > 0).map(reader)).await?;
        let writer = |stream| Writer { stream: Arc::new(Mutex::new(stream)), truncates: !is_large };
        Ok(Clients { servers, cell, contender, readers, writers: streams.into_iter().map(writer).collect() })
    }

    /// Measures one slice.
    pub(crate) async fn slice(&self, duration: Duration) -> Result<Sample, Failure> {
        match self.servers {
            Servers::Headwater(pair) => {
                let before = pair.ready().await?;
                let sample = self.load(duration).await?;
                let after = pair.report().await?;
                let mut served = after.served.clone();
                served.retain(|level, count| {
                    *count -= before.served.get(level).unwrap_or(&0);
                    *count > 0
                });
                let fetches = after.fetches - before.fetches;
                Ok(Sample { served, fetches, lease_lost: pair.lacks_lease(&after), ..sample })
            }
            Servers::Peer(system) => {
                let sample = self.load(duration).await?;
                if let System::Etcd(etcd) = &**system {
                    etcd.check_roles().await?;
                }
                Ok(sample)
            }
        }
    }

    async fn load(&self, measured: Duration) -> Result<Sample, Failure> {
        let added = self.cell.link.added();
        let (read_rate, write_rate) = rates(self.cell);
        let schedule = |rate| Schedule { warmup: measured / 8 + 2 * added, measured, rate };
        let (reads, writes) = tokio::join!(
            load::run(self.readers.clone(), schedule(read_rate)),
            load::run(self.writers.clone(), schedule(write_rate)),
        );
        if let Some(error) = reads.first_error.as_ref().or(writes.first_error.as_ref()) {
            return Err(error.clone());
        }
        check_delay(self.contender, added, &reads, &writes)?;
        // Each closed-loop client finishes one operation after the end, which would inflate a short slice's rate.
        let late = f64::from(self.cell.clients) / measured.as_secs_f64();
        let latency = |summary, rate: Option<f64>| {
            let latency = Latency::of(summary)?;
            let late = if rate.is_none() { late } else { 0.0 };
            Some(Latency { per_s: (latency.per_s - late).max(0.0).round(), ..latency })
        };
        Ok(Sample {
            reads: latency(reads.reads(), read_rate),
            writes: latency(writes.writes(), write_rate),
            ..Sample::default()
        })
    }
}

/// Fails if an operation that must cross the link was faster than the link.
fn check_delay(
    contender: Contender,
    added: Duration,
    reads: &Measured,
    writes: &Measured,
) -> Result<(), Failure> {
    let times = match contender {
        Contender::Rw | Contender::Fetching | Contender::Etcd | Contender::PgPrimary => &reads.reads,
        Contender::Received | Contender::PgStandby => &writes.writes,
        _ => return Ok(()),
    };
    let fastest = Duration::from_nanos(times.highest_equivalent(times.min()));
    if !times.is_empty() && fastest < added {
        return Err(format!("an operation took {fastest:?}, so it bypassed the delay of {added:?}"));
    }
    Ok(())
}
