//! What a feed costs its node, depending on the number of shards and on other consumers.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

use headwater_client::{Client, Consistency, FeedStart};
use headwater_harness::cluster::{Node, PATIENCE};
use serde_json::{Value, json};

use super::Args;
use super::data::Store;
use super::streams::{bytes_read, until_quiet};
use crate::engine::{Run, case};
use crate::process::CpuTimer;
use crate::report::{self, Column::*, Table};
use crate::results::Figure::*;
use crate::targets::{Target, at_most};
use crate::{Result, raw};

const EVENTS: u64 = 2;
const EVENT_BYTES: NonZeroUsize = NonZeroUsize::new(200).expect("it is not zero");
const RESUMED_CHANGES: u64 = 10;
const RESUMPTIONS: u32 = 20;
/// An idle node reads less than this from `/proc` between two samples.
const IDLE_BYTES_MAX: u64 = 64 << 10;

const TABLES: &[Table] = &[Table(
    "The node's cost",
    "wal|history",
    &[&[
        Range("CPU per change, µs", Field("/cpu_us")),
        Median("bytes read per change", Field("/bytes")),
        Range("CPU per resumption, µs", Field("/resume_us")),
    ]],
)];
const TARGETS: &[Target] = &[
    at_most(1.3, "CPU per change / a tenth").on("wal", "alone", Ratio("/cpu_us", "a tenth")),
    at_most(1.3, "CPU per change / a tenth").on("history", "alone", Ratio("/cpu_us", "a tenth")),
    at_most(1.3, "CPU per resumption / a tenth").on("wal", "alone", Ratio("/resume_us", "a tenth")),
    at_most(1.3, "CPU per change / alone").on("wal", "beside slow ones", Ratio("/cpu_us", "alone")),
    at_most(1.3, "CPU per change / alone").on("history", "beside slow ones", Ratio("/cpu_us", "alone")),
    at_most(1.3, "bytes read / alone").on("history", "beside slow ones", Ratio("/bytes", "alone")),
];

pub(super) fn main(args: &Args, streams: NonZeroU64) -> Result {
    let tenth = NonZeroU64::new(streams.get() / 10).ok_or("--replay needs at least 10 streams")?;
    let run = Run::new("target/history-replay.jsonl", raw::plain)?;
    let results = run.execute(Some(1), async |run| {
        for (source, feed_wal) in [("wal", "on"), ("history", "off")] {
            let (few, many) = (fill(args, tenth, feed_wal).await?, fill(args, streams, feed_wal).await?);
            until_quiet(many.0.cluster.rw()).await;
            let cases = [("a tenth", &few, 0), ("alone", &many, 0), ("beside slow ones", &many, 2)];
            let cases =
                cases.map(|(name, filled, slow)| case(source, name, args.rounds.get(), (filled, slow)));
            run.rounds(&cases, async |&((store, recent), slow), _| {
                measure(store.cluster.rw(), recent, slow).await
            })
            .await?;
        }
        Ok(())
    })?;
    report::print(&results, TABLES, TARGETS)
}

/// Also returns where its last changes start.
async fn fill(args: &Args, streams: NonZeroU64, feed_wal: &str) -> Result<(Store, FeedStart)> {
    let (args, quota) = (
        &Args { shards: streams, entry_bytes: EVENT_BYTES, ..args.clone() },
        format!("{}MiB", args.quota_mib),
    );
    let flags =
        [("memory-quota", &*quota), ("evict-above", "2MiB"), ("scrub-every", "off"), ("feed-wal", feed_wal)];
    let mut store = Store::launch(args, None, &flags).await?;
    store.data.entries = streams.get() * EVENTS + RESUMED_CHANGES;
    store.fill(streams.get() * EVENTS).await?;
    let recent = store.cluster.rw().status().await.positions.visible.ok_or("the node is no RW")?;
    store.fill(store.data.entries).await?;
    Ok((store, FeedStart::AfterLsn(recent)))
}

async fn measure(node: &Node, recent: &FeedStart, slow: usize) -> Result<Value> {
    let (client, mut stalled) = (node.client(PATIENCE).await, Vec::new());
    for _ in 0..slow {
        let mut feed = client.feed("", FeedStart::Beginning, Consistency::Strong);
        while feed.next().await?.changes.is_empty() {}
        stalled.push(feed);
    }
    // What they read ahead is their own cost.
    let mut read = 0;
    while std::mem::replace(&mut read, bytes_read(node.pid())?) + IDLE_BYTES_MAX < read {
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    let (cpu, before) = (CpuTimer::start(node.pid())?, bytes_read(node.pid())?);
    let changes = replay(&client, FeedStart::Beginning).await?;
    let (cpu_us, bytes) = (cpu.micros()? / changes as f64, (bytes_read(node.pid())? - before) / changes);
    (changes == node.status().await.entries).then_some(()).ok_or("the feed lacks entries")?;
    let cpu = CpuTimer::start(node.pid())?;
    for _ in 0..RESUMPTIONS {
        (replay(&client, recent.clone()).await? == RESUMED_CHANGES)
            .then_some(())
            .ok_or("the feed resumed elsewhere")?;
    }
    Ok(json!({ "cpu_us": cpu_us, "bytes": bytes, "resume_us": cpu.micros()? / f64::from(RESUMPTIONS) }))
}

/// The number of changes until the feed has caught up.
async fn replay(client: &Client, start: FeedStart) -> Result<u64> {
    let (mut feed, mut changes) = (client.feed("", start, Consistency::Strong), 0);
    loop {
        let batch = feed.next().await?;
        changes += batch.changes.len() as u64;
        if batch.caught_up {
            return Ok(changes);
        }
    }
}
