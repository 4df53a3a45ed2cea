//! Kills or freezes a lease holder during writes, and checks its reads until after it holds a lease again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use benches::system::{Connection, Dirs, Reads, Stream};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::loads::{ENTRY_BYTES, setup};
use super::matrix::{Cell, Contender, Workload};
use crate::Result;
use crate::report::{Column, Column::Range};
use crate::results::Figure::Field;
use crate::servers::Servers;

const SHARD: &str = "outage";
/// A slower write counts as a pause. This is half the default read lease.
const PAUSE: Duration = Duration::from_millis(50);
/// Longer than the read lease, but shorter than the epoch lease, whose expiry would hide stale reads.
const DOWNTIME: Duration = Duration::from_millis(300);
/// How long the holder is healthy before and after the failure.
const HEALTHY: Duration = Duration::from_millis(200);

pub(super) const COLUMNS: &[Column] = &[
    Range("write pauses", Field("/outage/pauses")),
    Range("flushes over 32 ms", Field("/outage/slow_flushes")),
    Range("longest write, ms", Field("/outage/longest_ms")),
    Range("reads checked", Field("/outage/checked_reads")),
    Range("stale", Field("/outage/stale_reads")),
];

#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    is_done: AtomicBool,
}

pub(super) async fn measure(cell: Cell) -> Result<Value> {
    let (setup, _) = setup(cell.link, Contender::Lease);
    let mut cluster = Servers::default().launch(setup, Dirs::shared(&std::env::temp_dir())).await?;
    let rw = Connection::to_node(cluster.rw().address(), Reads::Primary).await?;
    let mut stream = Stream::new(rw, SHARD.into(), ENTRY_BYTES);
    stream.append().await?;
    let address = cluster.node(1).address().to_owned();
    let connect = || try_join_all((0..cell.clients).map(|_| Connection::to_node(&address, Reads::Replica)));
    let mut readers = connect().await?;
    let progress = Arc::new(Progress::default());
    let writer = tokio::spawn(write(stream, progress.clone()));
    sleep(HEALTHY).await;
    cluster.ready_ro().await?;

    if cell.workload == Workload::Killed {
        cluster.node_mut(1).kill();
        sleep(DOWNTIME).await;
        cluster.node_mut(1).start().await;
        readers = connect().await?;
    } else {
        cluster.node(1).pause();
        sleep(DOWNTIME).await;
    }
    let recover = async {
        if cell.workload == Workload::Frozen {
            // The first reads are already in the holder's sockets when it resumes.
            sleep(Duration::from_millis(10)).await;
            cluster.node(1).resume();
        }
        cluster.ready_ro().await?;
        sleep(HEALTHY).await;
        progress.is_done.store(true, SeqCst);
        Ok(())
    };
    let reads = try_join_all(readers.iter().map(|reader| read(reader, &progress)));
    let (reads, ()) = tokio::try_join!(reads, recover)?;
    let (pauses, longest_ms) = writer.await??;
    // Slow flushes can pause writes without any lease. Bucket n ends at 2^n µs.
    let slow_flushes: u64 = cluster.rw().status().await.timings["flush"].counts.iter().skip(16).sum();
    let (checked, stale) = reads.iter().fold((0, 0), |sum, reads| (sum.0 + reads.0, sum.1 + reads.1));
    Ok(json!({ "outage": {
        "pauses": pauses, "slow_flushes": slow_flushes, "longest_ms": longest_ms,
        "checked_reads": checked, "stale_reads": stale,
    } }))
}

/// Returns the number of pauses, and the longest write in ms.
async fn write(mut stream: Stream, progress: Arc<Progress>) -> Result<(u32, f64)> {
    let (mut pauses, mut longest_ms) = (0, 0_f64);
    while !progress.is_done.load(SeqCst) {
        let began = Instant::now();
        stream.append().await?;
        let took = began.elapsed();
        progress.acknowledged.store(stream.head.unwrap_or_default(), SeqCst);
        pauses += u32::from(took > PAUSE);
        longest_ms = longest_ms.max(took.as_secs_f64() * 1e3);
    }
    Ok((pauses, longest_ms))
}

/// Counts all reads, and those that missed a write acknowledged before they were sent.
async fn read(reader: &Connection, progress: &Progress) -> Result<(u32, u32)> {
    let (mut checked, mut stale) = (0, 0);
    while !progress.is_done.load(SeqCst) {
        let acknowledged = progress.acknowledged.load(SeqCst);
        stale += u32::from(reader.head(SHARD).await? < Some(acknowledged));
        checked += 1;
    }
    Ok((checked, stale))
}
