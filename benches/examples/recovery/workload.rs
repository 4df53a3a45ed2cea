//! The data, and the writes that produce it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_client::{Client, Options, ReadFrom};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::{Seqno, ShardName};
use tokio::task::JoinSet;

const SHARDS: u64 = 100_000;
const ENTRIES: u64 = 10;
/// The size of an entry, for 1 GiB in total.
const BYTES: usize = ((1 << 30) / SHARDS / ENTRIES) as usize;
/// A little less than the log that [`fill`] writes.
pub(crate) const FILL_LOG: &str = "1100MiB";
/// Writes in flight.
const WRITERS: u64 = 256;
const SLICE: Duration = Duration::from_millis(100);

pub(crate) fn shard(number: u64) -> ShardName {
    ShardName::new(&format!("warehouse/table-{number:06}")).expect("a short name")
}

pub(crate) fn client(nodes: &[&Node], read_from: ReadFrom) -> Client {
    let nodes = nodes.iter().map(|node| node.address().to_owned()).collect();
    Client::of(Options { nodes, deadline: PATIENCE, read_from, forward_to_rw: false, ..Options::default() })
}

/// Appends to the shards in turn until `enough`, and counts the acknowledgements. With `truncate`, each append replaces
/// the oldest entry.
async fn write(client: &Client, written: &Arc<AtomicU64>, truncate: bool, enough: impl AsyncFn() -> bool) {
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    let next = Arc::new(AtomicU64::new(0));
    for _ in 0..WRITERS {
        let (client, written, stop, next) = (client.clone(), written.clone(), stop.clone(), next.clone());
        writers.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let shard = shard(next.fetch_add(1, Ordering::Relaxed) % SHARDS);
                let data = Bytes::from(vec![7; BYTES]);
                let (seqno, _) = client.append(&shard, data).await.expect("the cluster is healthy");
                if truncate && let Ok(cut) = Seqno::new(seqno.get().saturating_sub(ENTRIES - 1)) {
                    client.truncate(&shard, cut).await.expect("the cluster is healthy");
                }
                written.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    while !enough().await {}
    stop.store(true, Ordering::Relaxed);
    while let Some(ended) = writers.join_next().await {
        ended.expect("no writer panics");
    }
}

/// Appends at least `count` entries.
async fn write_entries(client: &Client, count: u64, truncate: bool) {
    let written = Arc::new(AtomicU64::new(0));
    write(client, &written, truncate, async || {
        tokio::time::sleep(SLICE).await;
        written.load(Ordering::Relaxed) >= count
    })
    .await;
}

pub(crate) async fn fill(client: &Client) {
    let (began, all) = (Instant::now(), SHARDS * ENTRIES);
    write_entries(client, all, false).await;
    println!(
        "filled: {all} entries of {BYTES} B in {SHARDS} shards, {:.0}/s",
        all as f64 / began.elapsed().as_secs_f64()
    );
}

/// Replaces the older half of the entries.
pub(crate) async fn replace_half(client: &Client) {
    write_entries(client, SHARDS * ENTRIES / 2, true).await;
}

/// Replaces entries until the RW has written two more checkpoints. Compares the write rates with and without a running
/// checkpoint.
pub(crate) async fn checkpoint_cost(writer: &Client, rw: &Node) {
    let written = Arc::new(AtomicU64::new(0));
    let (during, beside) = (AtomicU64::new(0), AtomicU64::new(0));
    let (during_time, beside_time) = (AtomicU64::new(0), AtomicU64::new(0));
    let before = files(&rw.data_dir(), "checkpoint").pop();
    write(writer, &written, true, async || {
        let (then, since, was) =
            (written.load(Ordering::Relaxed), Instant::now(), is_checkpointing(&rw.data_dir()));
        tokio::time::sleep(SLICE).await;
        let (count, time) = (written.load(Ordering::Relaxed) - then, since.elapsed().as_micros() as u64);
        if was && is_checkpointing(&rw.data_dir()) {
            during.fetch_add(count, Ordering::Relaxed);
            during_time.fetch_add(time, Ordering::Relaxed);
        } else if !was {
            beside.fetch_add(count, Ordering::Relaxed);
            beside_time.fetch_add(time, Ordering::Relaxed);
        }
        let kept = files(&rw.data_dir(), "checkpoint");
        kept.len() == 2 && before.as_ref().is_none_or(|before| !kept.contains(before))
    })
    .await;
    let rate = |count: &AtomicU64, time: &AtomicU64| {
        count.load(Ordering::Relaxed) as f64 * 1e6 / time.load(Ordering::Relaxed) as f64
    };
    let (during, beside) = (rate(&during, &during_time), rate(&beside, &beside_time));
    println!("writes/s during a checkpoint / otherwise: {:.2} ({during:.0}, {beside:.0})", during / beside);
}

pub(crate) fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).expect("the node has its directory").flatten().map(|entry| entry.path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|e| e == extension)).collect();
    files.sort();
    files
}

/// Whether a checkpoint is being written.
fn is_checkpointing(dir: &Path) -> bool {
    files(dir, "creating").iter().any(|path| path.to_string_lossy().contains(".checkpoint"))
}
