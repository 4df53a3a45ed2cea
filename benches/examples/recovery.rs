//! Measures restart and failover times of a cluster with 1 GiB of data, against the time that `cat` takes to read the
//! checkpoint. Also measures memory use, and write throughput during a checkpoint. The nodes and etcd are local
//! processes.
//!
//! ```sh
//! scripts/measure-recovery [ROUNDS]
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_client::{Client, Options, ReadFrom};
use headwater_harness::cluster::{Node, PATIENCE, eventually};
use headwater_protocol::{Consistency, Seqno, ShardName};
use headwater_tests::etcd::Etcd;
use tokio::task::JoinSet;

const SHARDS: u64 = 100_000;
const ENTRIES: u64 = 10;
/// Of one entry: a gibibyte in all.
const BYTES: usize = ((1 << 30) / SHARDS / ENTRIES) as usize;
/// Of each node's ring.
const RING_BYTES: u64 = 64 << 20;
/// Writes in flight.
const WRITERS: u64 = 256;

fn shard(number: u64) -> ShardName {
    ShardName::new(&format!("warehouse/table-{number:06}")).expect("a short name")
}

async fn client(nodes: &[&Node], read_from: ReadFrom) -> Client {
    let nodes = nodes.iter().map(|node| node.address().to_owned()).collect();
    Client::of(Options { nodes, deadline: PATIENCE, read_from, forward_to_rw: false, ..Options::default() })
}

/// Fills the shards, or writes on in them with as much truncated as is added, until `enough`. Counts what is acknowledged.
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
                let (seqno, _) = client.append(&shard, data).await.expect("the cluster is well");
                if truncate && let Ok(cut) = Seqno::new(seqno.get().saturating_sub(ENTRIES - 1)) {
                    client.truncate(&shard, cut).await.expect("the cluster is well");
                }
                written.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    while !enough().await {}
    stop.store(true, Ordering::Relaxed);
    while let Some(ended) = writers.join_next().await {
        ended.expect("a writer ends in order");
    }
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(dir).expect("the node has its directory").flatten().map(|entry| entry.path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|e| e == extension)).collect();
    files.sort();
    files
}

/// Whether a checkpoint is being written there.
fn checkpoints(dir: &Path) -> bool {
    files(dir, "creating").iter().any(|path| path.to_string_lossy().contains(".checkpoint"))
}

/// What `cat` takes to read the newest checkpoint.
fn cat(dir: &Path) -> Duration {
    let newest = files(dir, "checkpoint").pop().expect("there is a checkpoint");
    let began = Instant::now();
    let status = Command::new("cat").arg(newest).stdout(Stdio::null()).status();
    assert!(status.is_ok_and(|status| status.success()), "cat reads a file");
    began.elapsed()
}

async fn timed(what: impl Future<Output = ()>) -> f64 {
    let began = Instant::now();
    what.await;
    began.elapsed().as_secs_f64()
}

async fn first_write(client: &Client) {
    client.append(&shard(0), Bytes::from_static(b"after")).await.expect("there is an RW again");
}

/// Median, least and most.
fn shown(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    format!("{:.2} ({:.2} to {:.2})", values[values.len() / 2], values[0], values[values.len() - 1])
}

#[tokio::main]
async fn main() {
    let rounds = std::env::args().nth(1).map_or(3, |rounds| rounds.parse().expect("a number of rounds"));
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    rw.start().await;
    let mut ros = Vec::new();
    for name in ["ro-1", "ro-2"] {
        let mut ro = Node::ro(dir.path(), name, rw.address(), "shm").as_shipped();
        ro.start().await;
        ro.attached().await;
        ros.push(ro);
    }
    let writer = client(&[&rw, &ros[0], &ros[1]], ReadFrom::Replicas).await;

    let written = Arc::new(AtomicU64::new(0));
    let (began, all) = (Instant::now(), SHARDS * ENTRIES);
    write(&writer, &written, false, async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        written.load(Ordering::Relaxed) >= all
    })
    .await;
    println!(
        "filled: {all} entries of {BYTES} B in {SHARDS} shards, {:.0}/s",
        all as f64 / began.elapsed().as_secs_f64()
    );

    // Written on, until two checkpoints more have been written: the rates with and without one under way, in slices of 100 ms.
    let (during, beside) = (AtomicU64::new(0), AtomicU64::new(0));
    let (during_time, beside_time) = (AtomicU64::new(0), AtomicU64::new(0));
    let before = files(&rw.data_dir(), "checkpoint").pop();
    write(&writer, &written, true, async || {
        let (then, since, was) =
            (written.load(Ordering::Relaxed), Instant::now(), checkpoints(&rw.data_dir()));
        tokio::time::sleep(Duration::from_millis(100)).await;
        let (count, time) = (written.load(Ordering::Relaxed) - then, since.elapsed().as_micros() as u64);
        if was && checkpoints(&rw.data_dir()) {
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

    let status = rw.status().await;
    // The RW has the rings of ROs on its host mapped, to write into them. They are the ROs' memory.
    for (node, others) in [(&rw, ros.len() as u64 * RING_BYTES), (&ros[0], 0)] {
        let memory = (node.memory_bytes() - others) as f64;
        println!(
            "{}: memory / data: {:.2} ({:.0} MiB)",
            node.name(),
            memory / status.data_bytes as f64,
            memory / 1048576.0
        );
    }
    let checkpoint = files(&rw.data_dir(), "checkpoint").pop().expect("there is one");
    let bytes = fs::metadata(checkpoint).expect("it is there").len();
    println!("checkpoint: {} MiB", bytes >> 20);

    let (mut cats, mut rw_starts, mut ro_starts, mut promotions) = (vec![], vec![], vec![], vec![]);
    for _ in 0..rounds {
        cats.push(cat(&rw.data_dir()).as_secs_f64());
        rw.kill();
        rw.spawn();
        rw_starts.push(timed(first_write(&writer)).await);
        for ro in &ros {
            ro.attached().await;
        }
        ros[0].kill();
        ros[0].spawn();
        let reader = client(&[&ros[0]], ReadFrom::Named).await;
        let read = || async { reader.head(&shard(0), Consistency::Strong).await.ok() };
        ro_starts.push(timed(async { drop(eventually("the RO serves strong reads", read).await) }).await);
    }

    // The same cluster, with etcd to say who reigns.
    let etcd = Etcd::start().await;
    let mut nodes = vec![rw];
    nodes.append(&mut ros);
    for node in &mut nodes {
        node.kill();
        node.set("etcd", etcd.endpoint());
    }
    for node in &mut nodes {
        node.spawn();
    }
    for _ in 0..rounds {
        for node in &mut nodes {
            node.ready().await;
        }
        let look = || async {
            let mut rw = None;
            for (i, node) in nodes.iter().enumerate() {
                let status = node.status().await;
                match &status.upstream {
                    None => rw = Some(i),
                    Some(upstream) if upstream.connected && upstream.lease_ms > 0 => {}
                    Some(_) => return None,
                }
            }
            rw
        };
        let rw = eventually("one node is the RW and the others follow it", look).await;
        first_write(&writer).await;
        nodes[rw].kill();
        promotions.push(timed(first_write(&writer)).await);
        nodes[rw].spawn();
    }
    println!("medians of {rounds} rounds (min to max), s");
    println!("cat of the checkpoint                    {}", shown(cats));
    println!("RW restart to first write                {}", shown(rw_starts));
    println!("RO restart to first strong read          {}", shown(ro_starts));
    println!("automatic failover to first write        {}", shown(promotions));
}
