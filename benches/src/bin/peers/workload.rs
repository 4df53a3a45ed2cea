//! The workloads.

use std::time::{Duration, Instant};

use benches::system::{Connection, Failure, Headwater, Reads, Stream, System};
use futures_util::future::try_join_all;
use headwater_harness::bench::load::{self, Kind, Schedule, Work};
use headwater_harness::bench::workers::payload;
use headwater_protocol::CommitMode;

use crate::usage::{self, Outcome};

/// The entry size of the large-entry workload, and the block size of its baseline.
pub(crate) const LARGE_BYTES: usize = 64 << 10;

/// The streams of the large-entry workload. No group commit has more entries, so the baseline flushes this many blocks.
pub(crate) const LARGE_STREAMS: usize = 16;

/// Does several things, each so many times of a hundred.
struct Mix {
    reader: Connection,
    streams: Vec<Stream>,
    /// Shards of others, which are read only; where none are given, it reads what it writes.
    others: Vec<String>,
    writes: u64,
    scans: u64,
    truncates: u64,
    turn: u64,
}

impl Work for Mix {
    type Error = Failure;

    async fn step(&mut self) -> Result<Kind, Failure> {
        self.turn += 1;
        // 61 has no factor in common with 100: every hundred turns meet every remainder once, well mixed.
        let what = self.turn * 61 % 100;
        let place = self.turn as usize;
        let many = self.streams.len();
        if what < self.writes {
            let stream = &mut self.streams[place % many];
            return stream.append().await.map(|()| Kind::Write);
        }
        if what < self.writes + self.truncates {
            let stream = &mut self.streams[place % many];
            let cut = stream.head.unwrap_or_default();
            stream.connection.truncate(&stream.shard, cut).await?;
            return Ok(Kind::Chore);
        }
        let (shard, head) = match self.others.get(place % self.others.len().max(1)) {
            Some(shard) => (shard, None),
            None => (&self.streams[place % many].shard, self.streams[place % many].head),
        };
        if what < self.writes + self.truncates + self.scans {
            self.reader.scan(shard, head.map_or(0, |head| head.saturating_sub(9)), 10).await?;
        } else if self.reader.head(shard).await?.is_none() {
            return Err(format!("shard {shard} no longer exists"));
        }
        Ok(Kind::Read)
    }
}

fn schedule(seconds: f64) -> Schedule {
    let measured = Duration::from_secs_f64(seconds);
    Schedule { warmup: measured / 4, measured, rate: None }
}

async fn connections(system: &System, many: usize, reads: Reads) -> Result<Vec<Connection>, Failure> {
    try_join_all((0..many).map(|_| system.connect(reads))).await
}

/// Appends entries of `bytes` bytes to each shard serially. Truncates keep 32 to 64 entries per shard.
pub(crate) async fn compare_and_set(
    system: &System,
    shards: usize,
    connections: usize,
    bytes: usize,
    seconds: f64,
) -> Result<Outcome, Failure> {
    let connections = self::connections(system, connections, Reads::Primary).await?;
    let stream =
        |i: usize| Stream::new(connections[i % connections.len()].clone(), format!("cas/{i}"), bytes);
    Ok(usage::run(system, (0..shards).map(stream).collect(), schedule(seconds)).await)
}

/// One client's appends of 1 KiB in the given commit mode.
pub(crate) async fn commit(system: &System, mode: CommitMode, seconds: f64) -> Result<Outcome, Failure> {
    let System::Headwater(headwater) = system else { return Err("only Headwater has commit modes".into()) };
    let stream = Stream::new(headwater.connect_with(mode).await?, format!("commit/{mode}"), 1024);
    Ok(usage::run(system, vec![stream], schedule(seconds)).await)
}

/// Heads read by so many clients, each with a connection; of a hundred things that a client does, `writes` are entries written to shards of its own.
pub(crate) async fn heads(
    system: &System,
    clients: usize,
    reads: Reads,
    writes: u64,
    seconds: f64,
) -> Result<Outcome, Failure> {
    let connections = connections(system, clients, reads).await?;
    let mut mixes = Vec::new();
    for (i, reader) in connections.into_iter().enumerate() {
        let mut stream = Stream::new(reader.clone(), format!("heads/{i}"), 1024);
        stream.append().await?;
        let others = Vec::new();
        mixes.push(Mix {
            reader,
            streams: vec![stream],
            others,
            writes,
            scans: 0,
            truncates: 0,
            turn: i as u64,
        });
    }
    Ok(usage::run(system, mixes, schedule(seconds)).await)
}

/// Writes a second beside reads: as many as possible would be more beside slow reads than beside fast ones.
const BESIDE_PER_S: f64 = 2000.0;

/// What is written while others read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Beside {
    /// The shards that are read.
    Same,
    /// Others.
    Other,
}

/// Heads of 64 shards read by 64 clients at one replica, while 8 streams write [so much](BESIDE_PER_S).
pub(crate) async fn beside_writes(
    system: &System,
    reads: Reads,
    beside: Beside,
    seconds: f64,
    round: String,
) -> Result<Outcome, Failure> {
    let writer = system.connect(Reads::Primary).await?;
    let names = |of: &str| (0..64).map(|i| format!("{of}/{round}/{i}")).collect::<Vec<_>>();
    let (read, written) = (names("read"), names("written"));
    for shard in &read {
        Stream::new(writer.clone(), shard.clone(), 256).append().await?;
    }
    let written = if beside == Beside::Same { &read } else { &written };
    let head = if beside == Beside::Same { Some(0) } else { None };
    let streams = written.iter().take(8).map(|shard| {
        let mut stream = Stream::new(writer.clone(), shard.clone(), 256);
        stream.head = head;
        stream
    });
    let connections = connections(system, 64, reads).await?;
    let readers = connections.into_iter().enumerate().map(|(i, reader)| Mix {
        reader,
        streams: Vec::new(),
        others: if beside == Beside::Same { read[..8].to_vec() } else { read.clone() },
        writes: 0,
        scans: 0,
        truncates: 0,
        turn: i as u64,
    });
    let (readers, streams) = (readers.collect::<Vec<_>>(), streams.collect::<Vec<_>>());
    let at_a_rate = Schedule { rate: Some(BESIDE_PER_S), ..schedule(seconds) };
    let (measured, _) =
        tokio::join!(usage::run(system, readers, schedule(seconds)), load::run(streams, at_a_rate));
    Ok(measured)
}

/// 10,000 shards of 4 KiB: 90 % compare-and-sets, 8 % scans of 10, 1 % heads, 1 % truncates, by 256 clients on 16 connections.
pub(crate) async fn mix(system: &System, seconds: f64) -> Result<Outcome, Failure> {
    const SHARDS: usize = 10_000;
    const CLIENTS: usize = 256;
    let connections = connections(system, 16, Reads::Replica).await?;
    let fill = (0..CLIENTS).map(async |client| {
        let connection = &connections[client % connections.len()];
        let mut streams = Vec::new();
        for shard in (client..SHARDS).step_by(CLIENTS) {
            let mut stream = Stream::new(connection.clone(), format!("mix/{shard}"), 4096);
            stream.append().await?;
            streams.push(stream);
        }
        let (reader, others) = (connection.clone(), Vec::new());
        Ok::<_, Failure>(Mix {
            reader,
            streams,
            others,
            writes: 90,
            scans: 8,
            truncates: 1,
            turn: client as u64,
        })
    });
    let clients = try_join_all(fill).await?;
    Ok(usage::run(system, clients, schedule(seconds)).await)
}

/// How much later than its writer has the answer a reader at a replica has the entry; the median, µs. Less than 0 if he has it first.
pub(crate) async fn visible_after(headwater: &Headwater, entries: u64) -> Result<f64, Failure> {
    let connection = headwater.connect(Reads::Replica).await?;
    let data = payload(256);
    connection.compare_and_set("visible", None, &data).await?;
    let mut watch = connection.watch("visible", 1).await?;
    let seen = tokio::spawn(async move {
        let mut seen = Vec::new();
        for _ in 0..entries {
            match watch.next().await {
                Some(Ok(_)) => seen.push(Instant::now()),
                other => return Err(format!("the watch ended: {other:?}")),
            }
        }
        Ok(seen)
    });
    let mut answered = Vec::new();
    for head in 0..entries {
        connection.compare_and_set("visible", Some(head), &data).await?;
        answered.push(Instant::now());
    }
    let seen = seen.await.map_err(|e| e.to_string())??;
    let micros = |(seen, answered): (Instant, Instant)| match seen.checked_duration_since(answered) {
        Some(later) => later.as_secs_f64() * 1e6,
        None => -answered.duration_since(seen).as_secs_f64() * 1e6,
    };
    let mut later: Vec<f64> = seen.into_iter().zip(answered).map(micros).collect();
    later.sort_by(f64::total_cmp);
    Ok(later[later.len() / 2])
}
