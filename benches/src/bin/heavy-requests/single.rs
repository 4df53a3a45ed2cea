//! Compares the latency of single reads and writes between two builds.

use std::env::temp_dir;
use std::path::Path;
use std::time::Duration;

use benches::figures::{Spread, table};
use benches::load::{self, Kind, Schedule, Work};
use benches::system::{
    Connection, Dirs, Failure, Headwater, Postgresql, Reads, Stream, System, Topology, Transport,
};

use crate::Args;

const ENTRY_BYTES: usize = 256;
const SCHEDULE: Schedule =
    Schedule { warmup: Duration::from_millis(50), measured: Duration::from_millis(200), rate: None };

/// In the order of [`workers`].
const OPERATIONS: [&str; 5] =
    ["head on the RW", "strong head on an RO", "compare-and-set", "SQL head on the RW", "SQL insert"];

enum Worker {
    Reader(Connection),
    Writer(Stream),
}

impl Work for Worker {
    type Error = Failure;

    async fn step(&mut self) -> Result<Kind, Failure> {
        match self {
            Worker::Reader(connection) => match connection.head("read").await? {
                Some(_) => Ok(Kind::Read),
                None => Err("the shard is missing".into()),
            },
            Worker::Writer(stream) => stream.step().await,
        }
    }
}

/// Starts a cluster, and returns it with a worker for each operation.
async fn workers(programs: Option<&Path>, transport: Transport) -> Result<(System, [Worker; 5]), Failure> {
    let cluster = Headwater::start(Dirs::shared(&temp_dir()), Topology::Local(transport), programs).await?;
    let rw = Connection::Headwater(cluster.connect(Reads::Primary).await?);
    let ro = Connection::Headwater(cluster.connect(Reads::Replica).await?);
    let system = System::Postgresql(Postgresql::door(cluster));
    let sql = system.connect(Reads::Primary).await?;
    let stream =
        |connection: &Connection, shard: &str| Stream::new(connection.clone(), shard.into(), ENTRY_BYTES);
    stream(&rw, "read").append().await?;
    let (cas, insert) = (Worker::Writer(stream(&rw, "native")), Worker::Writer(stream(&sql, "sql")));
    Ok((system, [Worker::Reader(rw), Worker::Reader(ro), cas, Worker::Reader(sql), insert]))
}

/// The median latency, in µs.
async fn p50(worker: Worker) -> Result<f64, Failure> {
    let measured = load::run(vec![worker], SCHEDULE).await;
    let summary = if measured.writes.is_empty() { measured.reads() } else { measured.writes() };
    match measured.first_error {
        Some(error) => Err(error),
        None if summary.count == 0 => Err("no operation completed; the machine is too busy".into()),
        None => Ok(summary.p50_us),
    }
}

pub(crate) async fn compare(args: &Args, baseline: &Path, rounds: usize) -> Result<(), Failure> {
    let transport = if args.transport == "tcp" { Transport::Tcp } else { Transport::Shm };
    // For each operation and round: this build's latency, and the baseline's.
    let mut latencies = OPERATIONS.map(|_| Vec::new());
    for round in 0..rounds {
        let (_cluster, ours) = workers(args.programs.as_deref(), transport).await?;
        let (_baseline, theirs) = workers(Some(baseline), transport).await?;
        for ((ours, theirs), pairs) in ours.into_iter().zip(theirs).zip(&mut latencies) {
            pairs.push(if round % 2 == 0 {
                (p50(ours).await?, p50(theirs).await?)
            } else {
                let theirs = p50(theirs).await?;
                (p50(ours).await?, theirs)
            });
        }
    }
    let mut table = table(1, ["operation", "p50 µs", "baseline's p50 µs", "ratio"]);
    for (operation, pairs) in OPERATIONS.into_iter().zip(latencies) {
        let spread = |figure: fn(&(f64, f64)) -> f64| {
            Spread::of(pairs.iter().map(figure).collect()).expect("there is a round")
        };
        let (ours, theirs) = (spread(|pair| pair.0).median, spread(|pair| pair.1).median);
        let ratio = spread(|pair| pair.0 / pair.1).to_string();
        table.add_row([operation.into(), format!("{ours:.1}"), format!("{theirs:.1}"), ratio]);
    }
    println!("One client, two ROs on {}, {rounds} rounds:\n\n{table}", args.transport);
    Ok(())
}
