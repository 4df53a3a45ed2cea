//! Writes 1 GiB of data, and measures the nodes' memory and the cost of a checkpoint.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use benches::system::Headwater;
use benches::workers::payload;
use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::ShardName;
use serde_json::json;
use tokio::task::JoinSet;

use crate::Result;
use crate::clients::client;
use crate::engine::Run;
use crate::results::Sample;
use crate::servers::cluster;

const SHARDS: u64 = 100_000;
const ENTRIES: u64 = 10;
const ENTRY_BYTES: usize = ((1 << 30) / SHARDS / ENTRIES) as usize;
/// A little less than the log of those entries.
const FILL_LOG: &str = "1100MiB";
const WRITERS: u64 = 256;

/// The node's files whose names end with `suffix`, sorted.
pub(super) fn files(node: &Node, suffix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(node.data_dir()).expect("the node has its directory").flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()));
    files.retain(|path| path.to_string_lossy().ends_with(suffix));
    files.sort();
    files
}

/// Appends to the shards in turn, until `is_enough` accepts the number of writes. With `replaces`, each append
/// replaces the oldest entry. Returns the rates without and with a running checkpoint.
async fn write(rw: &Node, replaces: bool, is_enough: impl Fn(u64) -> bool) -> Result<[f64; 2]> {
    let (stop, count, client) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)), client(rw));
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let (client, stop, count, data) = (client.clone(), stop.clone(), count.clone(), payload(ENTRY_BYTES));
        writers.spawn(async move {
            while !stop.load(Relaxed) {
                let shard =
                    ShardName::new(&format!("warehouse/table-{:06}", count.fetch_add(1, Relaxed) % SHARDS))?;
                let (seqno, _) = client.append(&shard, data.clone()).await?;
                if replaces {
                    client.truncate(&shard, benches::seqno(seqno.get().saturating_sub(ENTRIES - 1))).await?;
                }
            }
            Result::Ok(())
        });
    }
    let is_checkpointing =
        || files(rw, ".creating").iter().any(|f| f.to_string_lossy().contains(".checkpoint"));
    let mut totals = [(0, 0.0); 2];
    while !is_enough(count.load(Relaxed)) {
        let (before, began, was_checkpointing) = (count.load(Relaxed), Instant::now(), is_checkpointing());
        tokio::time::sleep(Duration::from_millis(100)).await;
        if !was_checkpointing || is_checkpointing() {
            let (writes, seconds) = &mut totals[usize::from(was_checkpointing)];
            *writes += count.load(Relaxed) - before;
            *seconds += began.elapsed().as_secs_f64();
        }
        writers.try_join_next().transpose()?.transpose()?;
    }
    stop.store(true, Relaxed);
    writers.join_all().await.into_iter().collect::<Result>()?;
    Ok(totals.map(|(writes, seconds)| writes as f64 / seconds))
}

/// The resident bytes of the RW and the first RO. The RW also maps the ROs' ring buffers, which are their memory.
fn memory(cluster: &Headwater) -> [u64; 2] {
    [cluster.rw().memory_bytes().saturating_sub(2 * benches::RING_BYTES), cluster.node(1).memory_bytes()]
}

/// With `one_checkpoint`, the log after it replaces half of the entries. Otherwise, entries are replaced until the RW
/// has written two more checkpoints.
pub(super) async fn filled_cluster(run: &mut Run, one_checkpoint: bool) -> Result<Headwater> {
    let cluster = cluster(2, "shm")?;
    let cluster =
        if one_checkpoint { cluster.set("checkpoint-bytes", FILL_LOG) } else { cluster }.launch().await?;
    let (rw, empty, began) = (cluster.rw(), memory(&cluster), Instant::now());
    let mut record =
        |name, rate| run.record(Sample::new("writes", name, 0, json!({ "writes": { "per_s": rate } })));
    write(rw, false, |count| count >= SHARDS * ENTRIES).await?;
    record("fill", (SHARDS * ENTRIES) as f64 / began.elapsed().as_secs_f64())?;
    if one_checkpoint {
        write(rw, true, |count| count >= SHARDS * ENTRIES / 2).await?;
        for member in cluster.nodes() {
            eventually("the node has a checkpoint", async || files(&member.node, ".checkpoint").pop()).await;
        }
    } else {
        let before = files(rw, ".checkpoint");
        let has_two_more = |_| files(rw, ".checkpoint").iter().filter(|f| !before.contains(f)).count() >= 2;
        let [without, with] = write(rw, true, has_two_more).await?;
        record("no checkpoint", without).and(record("checkpoint", with))?;
    }
    let data = rw.status().await.data_bytes;
    for ((role, bytes), empty) in ["RW", "RO"].into_iter().zip(memory(&cluster)).zip(empty) {
        let figures =
            json!({ "bytes": bytes, "grown_bytes": bytes.saturating_sub(empty), "data_bytes": data });
        run.record(Sample::new("memory", role, 0, figures))?;
    }
    Ok(cluster)
}
