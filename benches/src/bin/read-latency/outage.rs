//! Kills or freezes a lease holder during writes, and checks its reads until after it holds a lease again.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use benches::system::{Connection, Failure, Reads, Stream};
use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::clients::ENTRY_BYTES;
use crate::matrix::{Cell, Contender, Workload};
use crate::pair::Pair;
use crate::results::{Outage, Sample};

const SHARD: &str = "outage";
/// A slower write counts as a pause. This is half the default read lease.
const PAUSE: Duration = Duration::from_millis(50);
/// Longer than the read lease, but shorter than the epoch lease, whose expiry would hide stale reads.
const DOWNTIME: Duration = Duration::from_millis(300);
/// How long the holder is healthy before and after the failure.
const HEALTHY: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    is_done: AtomicBool,
}

pub(crate) async fn measure(dir: &Path, cell: Cell) -> Result<Sample, Failure> {
    let mut pair = Pair::start(dir, cell.link, Contender::Lease).await?;
    let rw = Connection::to_node(pair.rw.address(), Reads::Primary).await?;
    let mut stream = Stream::new(rw, SHARD.into(), ENTRY_BYTES);
    stream.append().await?;
    let address = pair.ro.address().to_owned();
    let connect = || try_join_all((0..cell.clients).map(|_| Connection::to_node(&address, Reads::Replica)));
    let mut readers = connect().await?;
    let progress = Arc::new(Progress::default());
    let writer = tokio::spawn(write(stream, progress.clone()));
    sleep(HEALTHY).await;
    pair.ready().await?;

    if cell.workload == Workload::Killed {
        pair.ro.kill();
        sleep(DOWNTIME).await;
        pair.ro.start().await;
        readers = connect().await?;
    } else {
        pair.ro.pause();
        sleep(DOWNTIME).await;
    }
    let recover = async {
        if cell.workload == Workload::Frozen {
            // The first reads are already in the holder's sockets when it resumes.
            sleep(Duration::from_millis(10)).await;
            pair.ro.resume();
        }
        pair.ready().await?;
        sleep(HEALTHY).await;
        progress.is_done.store(true, SeqCst);
        Ok(())
    };
    let reads = try_join_all(readers.iter().map(|reader| read(reader, &progress)));
    let (reads, ()) = tokio::try_join!(reads, recover)?;
    let mut outage = writer.await.map_err(|e| e.to_string())??;
    // Bucket n ends at 2^n µs.
    outage.slow_flushes = pair.rw.status().await.timings["flush"].counts.iter().skip(16).sum();
    for (checked, stale) in reads {
        outage.checked_reads += checked;
        outage.stale_reads += stale;
    }
    Ok(Sample { outage: Some(outage), ..Sample::default() })
}

async fn write(mut stream: Stream, progress: Arc<Progress>) -> Result<Outage, Failure> {
    let mut outage = Outage::default();
    while !progress.is_done.load(SeqCst) {
        let began = Instant::now();
        stream.append().await?;
        let took = began.elapsed();
        progress.acknowledged.store(stream.head.unwrap_or_default(), SeqCst);
        outage.pauses += u32::from(took > PAUSE);
        outage.longest_ms = outage.longest_ms.max(took.as_secs_f64() * 1e3);
    }
    Ok(outage)
}

/// Counts all reads, and those that missed a write acknowledged before they were sent.
async fn read(reader: &Connection, progress: &Progress) -> Result<(u32, u32), Failure> {
    let (mut checked, mut stale) = (0, 0);
    while !progress.is_done.load(SeqCst) {
        let acknowledged = progress.acknowledged.load(SeqCst);
        stale += u32::from(reader.head(SHARD).await? < Some(acknowledged));
        checked += 1;
    }
    Ok((checked, stale))
}
