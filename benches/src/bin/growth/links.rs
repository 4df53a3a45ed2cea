//! Network traffic between an RW and an RO: a simple model, compared with the kernel's byte counts.

use std::process::Command;
use std::time::Duration;

use benches::figures::table;
use headwater_harness::bench::load::{self, Schedule, Summary};
use headwater_harness::bench::workers::{Reader, Stream, Target};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::status::Timing;
use headwater_protocol::{Consistency, Seqno, ShardName};
use headwater_shard_log::Change;
use headwater_wal::Prepared;
use serde::Serialize;

use crate::cluster::{Cluster, client, connections};
use crate::{Failure, Run};

const ENTRY_BYTES: usize = 1024;
/// What tells an RO of new log, and of a new published LSN, beside the log itself: see `rdma/src/tcp/frame.rs` and `crates/protocol/src/regions.rs`.
const BATCH_BYTES: f64 = 88.0 + 72.0;

/// Bytes that an RO has had from its RW, and sent it.
#[derive(Clone, Copy, Default)]
struct Counted {
    received: u64,
    sent: u64,
}

/// As the kernel counts them for each connection: what programs sent, without the headers of packets.
fn counted(ro: &Node, rw: &Node) -> Result<Counted, Failure> {
    let port = rw.address().rsplit_once(':').map(|(_, port)| format!("dport = :{port}")).unwrap_or_default();
    let output = Command::new("ss").args(["-tinpOH", &port]).output().map_err(|e| format!("ss: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let process = format!("pid={},", ro.pid());
    let mut counted = Counted::default();
    for connection in text.lines().filter(|line| line.contains(&process)) {
        let field = |name: &str| {
            let number = connection.split_whitespace().find_map(|field| field.strip_prefix(name));
            number.and_then(|number| number.parse::<u64>().ok()).unwrap_or_default()
        };
        counted.received += field("bytes_received:");
        counted.sent += field("bytes_sent:");
    }
    if counted.received == 0 { Err(format!("ss shows no connection of the RO: {text}")) } else { Ok(counted) }
}

/// How often that happened.
fn count(timings: &std::collections::BTreeMap<String, Timing>, of: &str) -> u64 {
    timings.get(of).map_or(0, |timing| timing.counts.iter().sum())
}

#[derive(Serialize, Debug)]
struct Written {
    writers: usize,
    cas: Summary,
    commits_per_flush: f64,
    computed_bytes: f64,
    received_bytes: f64,
    sent_bytes: f64,
}

#[derive(Serialize, Debug)]
struct Fetched {
    readers: usize,
    heads: Summary,
    fetches_per_s: f64,
    fetch_us: f64,
    bytes_per_fetch: f64,
}

pub(crate) async fn measure(run: &mut Run) -> Result<(), Failure> {
    if !run.begins("links") {
        return Ok(());
    }
    let measured = Duration::from_secs(if run.args.quick { 1 } else { 3 });
    let schedule = Schedule { warmup: Duration::ZERO, measured, rate: None };
    let cluster = Cluster::start(1, "tcp").await?;
    let (rw, ro) = (&cluster.rw, &cluster.ros[0]);
    let shard = |i: usize| ShardName::new(&format!("links/{i:04}")).map_err(|e| e.to_string());

    println!("\n### Network traffic\n");
    let mut writes = table(
        1,
        [
            "writers",
            "CaS/s",
            "commits/flush",
            "B/commit, computed",
            "B/commit, measured",
            "B/commit, RO to RW",
        ],
    );
    for writers in [1, 8, 64, 512] {
        let streams = (0..writers).map(|i| Ok(Stream::new(client(rw), vec![shard(i)?], ENTRY_BYTES, None)));
        let streams = streams.collect::<Result<Vec<_>, Failure>>()?;
        let (before, bytes) = (rw.status().await, counted(ro, rw)?);
        let cas = load::run(streams, schedule).await.writes();
        let (after, bytes_after) = (rw.status().await, counted(ro, rw)?);
        let commits = (after.entries - before.entries) as f64;
        let flushes = count(&after.timings, "flush") - count(&before.timings, "flush");
        let change =
            Change::Append { shard: shard(0)?, seqno: Seqno::ZERO, data: vec![0; ENTRY_BYTES].into() };
        let commits_per_flush = commits / flushes as f64;
        let written = Written {
            writers,
            cas,
            commits_per_flush,
            computed_bytes: Prepared::new(&change).log_bytes() as f64 + BATCH_BYTES / commits_per_flush,
            received_bytes: (bytes_after.received - bytes.received) as f64 / commits,
            sent_bytes: (bytes_after.sent - bytes.sent) as f64 / commits,
        };
        run.keep("links, writes", &written)?;
        writes.add_row([
            writers.to_string(),
            format!("{:.0}", written.cas.per_s),
            format!("{:.1}", written.commits_per_flush),
            format!("{:.0}", written.computed_bytes),
            format!("{:.0}", written.received_bytes),
            format!("{:.0}", written.sent_bytes),
        ]);
    }
    println!("{writes}\n");

    let mut reads =
        table(1, ["readers", "strong heads/s", "fetches/s", "heads/fetch", "µs/fetch", "B/fetch, both ways"]);
    for readers in [1, 8, 64, 512] {
        let mut workers = Vec::new();
        for (i, connection) in connections(ro, readers).await?.into_iter().enumerate() {
            let target = Target::Node(connection);
            workers.push(Reader::new(target, vec![shard(i)?], 0, None, Consistency::Strong, PATIENCE));
        }
        let (before, bytes) = (ro.status().await, counted(ro, rw)?);
        let heads = load::run(workers, schedule).await.reads();
        let (after, bytes_after) = (ro.status().await, counted(ro, rw)?);
        let fetches = (after.fetches - before.fetches) as f64;
        let seconds = |timings: &std::collections::BTreeMap<String, Timing>| {
            timings.get("fetch").map_or(0.0, |timing| timing.sum_s)
        };
        let both = |bytes: Counted| bytes.received + bytes.sent;
        let fetched = Fetched {
            readers,
            heads,
            fetches_per_s: fetches / measured.as_secs_f64(),
            fetch_us: (seconds(&after.timings) - seconds(&before.timings)) * 1e6 / fetches,
            bytes_per_fetch: (both(bytes_after) - both(bytes)) as f64 / fetches,
        };
        run.keep("links, reads", &fetched)?;
        reads.add_row([
            readers.to_string(),
            format!("{:.0}", fetched.heads.per_s),
            format!("{:.0}", fetched.fetches_per_s),
            format!("{:.1}", fetched.heads.per_s / fetched.fetches_per_s),
            format!("{:.0}", fetched.fetch_us),
            format!("{:.0}", fetched.bytes_per_fetch),
        ]);
    }
    println!("{reads}");
    Ok(())
}
