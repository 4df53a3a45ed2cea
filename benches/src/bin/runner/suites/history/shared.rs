//! New ROs and reads with shared storage.

pub(super) mod cluster;

use std::time::{Duration, Instant};

use headwater_client::{Consistency, Lsn, ShardName};
use headwater_harness::cluster::{Node, PATIENCE, eventually};
use headwater_harness::delay::DelayProxy;
use serde_json::{Value, json};

use self::cluster::Cluster;
use super::reads::{Scanner, heads_round};
use super::{Args, FULL, TENTH, feed, files};
use crate::clients::client;
use crate::engine::{Run, case};
use crate::report::{self, Column, Column::*, LOAD, Table};
use crate::results::{Figure::*, MIB, READ_P50, READ_P99, Sample};
use crate::targets::{Target, at_most};
use crate::{Result, process, raw};

const ROUND_TRIP: Duration = Duration::from_millis(20);
const SCANS_PER_ROUND: u64 = 20;
/// The log that one round of the feed covers.
const FEED_BYTES: u64 = 256 << 20;

const LOOPBACK: &str = "loopback";
const DELAYED: &str = "20 ms";
const ALONE: &str = "alone";

const COLUMNS: &[Column] = &[
    Range("join, s", Field("/join/s")),
    Range("restart, s", Field("/restart/s")),
    Range("join / restart", Per("/join/s", "/restart/s")),
    Median("indexes after, s", Field("/indexes_s")),
    Median("checkpoint MiB", InUnits("/restart/checkpoint_bytes", MIB)),
    Median("replayed MiB", InUnits("/restart/replayed_bytes", MIB)),
    Median("live MiB", InUnits("/live_bytes", MIB)),
    Median("disk MiB", InUnits("/disk_bytes", MIB)),
    Median("in history/", InUnits("/history/disk_bytes", MIB)),
    Median("offloaded files", Field("/history/offloaded_files")),
    Median("peak resident MiB", InUnits("/peak_bytes", MIB)),
    Median("fetched KiB per scan", Field("/fetched_kib")),
    Range("MiB/s", InUnits("/bytes_per_s", MIB)),
    Median("scans/s", Field("/scans_per_s")),
    Range("p50 / alone", Ratio(READ_P50, ALONE)),
    Range("p99 / alone", Ratio(READ_P99, ALONE)),
];
const TABLES: &[Table] = &[
    Table("A new RO", "a tenth|full history", &[COLUMNS]),
    Table("Storage", "storage", &[COLUMNS]),
    Table("Reads from the archive", "scans|feed", &[LOAD, COLUMNS]),
    Table("Heads", "heads.*", &[LOAD, COLUMNS]),
];
const TARGETS: &[Target] =
    &[at_most(2.0, "new RO / restart").on(FULL, LOOPBACK, Per("/join/s", "/restart/s"))];

pub(super) fn main(args: &Args) -> Result {
    let run = Run::new("target/history-shared.jsonl", raw::plain)?;
    let results = run.execute(Some(1), async |run| measure(run, args).await)?;
    report::print(&results, TABLES, TARGETS)
}

async fn measure(run: &mut Run, args: &Args) -> Result {
    let mut cluster = Cluster::launch(args).await?;
    let (entries, rounds) = (cluster.store.data.entries, args.rounds.get());
    let direct = cluster.s3.address().to_owned();
    let proxy = DelayProxy::start(&direct, ROUND_TRIP)?;
    // A full copy is measured only at a tenth, because it doubles the disk space.
    for (scenario, entries, other, job) in [
        (TENTH, entries / 10, "full copy", (&*direct, "off")),
        (FULL, entries, DELAYED, (proxy.address(), "0")),
    ] {
        cluster.fill(entries).await?;
        let cases =
            [case(scenario, LOOPBACK, rounds, (&*direct, "0")), case(scenario, other, rounds.min(3), job)];
        run.rounds(&cases, async |&(endpoint, offload_above), _| {
            let (_dir, mut ro) = cluster.new_ro(endpoint)?;
            join_and_restart(&cluster, ro.set("offload-above", offload_above)).await
        })
        .await?;
    }
    run.record(Sample::new("storage", "RW", 0, cluster.store.storage().await?))?;
    run.record(Sample::new(
        "storage",
        "archive",
        0,
        json!({ "disk_bytes": files::disk_bytes(cluster.s3.dir()) }),
    ))?;

    for (route, endpoint) in [(LOOPBACK, &*direct), (DELAYED, proxy.address())] {
        let (_dir, mut ro) = cluster.new_ro(endpoint)?;
        ro.start().await;
        cluster.settle(&ro).await;
        reads(run, &cluster, &ro, route, rounds).await?;
    }
    Ok(())
}

async fn join_and_restart(cluster: &Cluster<'_>, ro: &mut Node) -> Result<Value> {
    let (join, began) = (first_read(cluster, ro).await?, Instant::now());
    cluster.settle(ro).await;
    let mut figures = json!({
        "join": join,
        "indexes_s": began.elapsed().as_secs_f64(),
        "disk_bytes": files::disk_bytes(&ro.data_dir()),
        "history": ro.status().await.history,
        "peak_bytes": process::proc_bytes(&format!("/proc/{}/status", ro.pid()), "VmHWM:")?,
    });
    ro.kill();
    figures["restart"] = first_read(cluster, ro).await?;
    if figures["restart"]["replayed_bytes"] != join["replayed_bytes"] {
        return Err("the join and the restart loaded different checkpoints".into());
    }
    figures["log"] = ro.log().into();
    Ok(figures)
}

/// Starts an RO, and times its first strong read, which must return the last entry.
async fn first_read(cluster: &Cluster<'_>, ro: &mut Node) -> Result<Value> {
    let (data, last) = (cluster.store.data, cluster.store.writer.count() - 1);
    let shard = ShardName::new(&data.key(last).0)?;
    cluster.uncache(ro)?;
    let began = Instant::now();
    ro.start().await;
    // Unlike a client, a connection has no backoff.
    let read = async || {
        let connection = headwater_client::Connection::open(ro.address(), PATIENCE).await.ok()?;
        connection.head(&shard, Consistency::Strong, PATIENCE).await.ok()
    };
    let (head, took) = (eventually("the RO serves strong reads", read).await, began.elapsed());
    if head.entry.is_none_or(|entry| entry.data != data.payload(last)) {
        return Err("the first strong read returned a wrong entry".into());
    }
    let (from, bytes) = files::checkpoints(&ro.data_dir()).max().unwrap_or_default();
    let replayed = cluster.store.cluster.caught_up().await.since(from);
    Ok(json!({ "s": took.as_secs_f64(), "checkpoint_bytes": bytes, "replayed_bytes": replayed }))
}

async fn reads(run: &mut Run, cluster: &Cluster<'_>, ro: &Node, route: &str, rounds: usize) -> Result {
    let (data, scanner) = (cluster.store.data, Scanner::headwater(ro.address()).await?);
    let fetched_kib = async || ro.status().await.history.unwrap_or_default().fetched_bytes >> 10;
    run.rounds(&[case("scans", route, rounds, ())], async |(), _| {
        cluster.uncache(ro)?;
        let (before, reads) = (fetched_kib().await, scanner.round(data, SCANS_PER_ROUND).await?);
        Ok(json!({ "reads": reads, "fetched_kib": (fetched_kib().await - before) / SCANS_PER_ROUND }))
    })
    .await?;

    let part = data.cold_seqnos * data.shards * data.entry_bytes as u64 / rounds as u64;
    run.rounds(&[case("feed", route, rounds, ())], async |(), round| {
        cluster.uncache(ro)?;
        let (from, bytes, began) = (Lsn::new(part * round as u64), part.min(FEED_BYTES), Instant::now());
        feed::receive(&client(ro), from..from.advance(bytes), data.entry_bytes as u64).await?;
        Ok(json!({ "bytes_per_s": bytes as f64 / began.elapsed().as_secs_f64() }))
    })
    .await?;

    let cases = [(ALONE, None), ("beside scans", Some(ro))]
        .map(|(name, scanned)| case(format!("heads, {route}"), name, 3 * rounds, scanned));
    run.rounds(&cases, async |&scanned, _| heads_round(data, ro, scanned).await).await
}
