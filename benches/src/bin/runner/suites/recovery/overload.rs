//! Whether an overloaded host, a lossy network and a flapping RO make the voters replace a healthy RW.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use benches::workers::payload;
use headwater_harness::cluster::{Node, PATIENCE};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::applications::{Application, addresses};
use super::elections::voters;
use super::failover::{launch_as_configured, logs};
use crate::Result;
use crate::engine::Run;
use crate::network::PrivateNetwork;
use crate::results::Sample;

const LOSS_PERCENT: u8 = 1;
/// The flapping RO is up for this long, and then down for several election timeouts.
const UP: Duration = Duration::from_secs(5);
const DOWN: Duration = Duration::from_secs(3);
/// The disk's load rewrites a file of this many blocks, and flushes each.
const BLOCKS: u64 = 16;
const BLOCK_BYTES: usize = 16 << 20;
/// What a voter logs before it requests promises.
const ELECTION_EVENT: &str = "starting an election";

static IS_OVER: AtomicBool = AtomicBool::new(false);

pub(super) async fn measure(run: &mut Run, network: &PrivateNetwork, duration: Duration) -> Result {
    let mut cluster = launch_as_configured(voters()?, "flushed 1", 0).await?;
    let mut writer = Application::writer(addresses(&cluster)).await?;
    let epoch = cluster.rw().status().await.epoch;
    network.lose_packets(LOSS_PERCENT)?;
    for _ in 0..thread::available_parallelism()?.get() {
        thread::spawn(|| {
            while !IS_OVER.load(Relaxed) {
                std::hint::spin_loop()
            }
        });
    }
    let (disk, began, mut flaps) = (thread::spawn(saturate_disk), Instant::now(), 0);
    while began.elapsed() < duration {
        flap(cluster.node_mut(2), flaps % 2 == 1).await;
        flaps += 1;
    }
    IS_OVER.store(true, Relaxed);
    let disk_rate =
        disk.join().expect("the disk's load does not panic")? as f64 / began.elapsed().as_secs_f64();
    timeout(PATIENCE, writer.succeeds_after(Instant::now())).await??;

    let (writer, logs) = (writer.figures(began), logs(&cluster));
    let started: usize = logs.iter().map(|log| log.matches(ELECTION_EVENT).count()).sum();
    // A new epoch counts even if the log line has changed.
    let has_new_epoch = cluster.node(1).status().await.epoch != epoch;
    let figures = json!({
        "elections": started.max(has_new_epoch.into()), "has_new_epoch": has_new_epoch, "outage_s": writer["pause_s"],
        "writer": writer, "flaps": flaps, "lost_packets": network.lost_packets()?, "disk_bytes_per_s": disk_rate,
        "logs": logs,
    });
    run.record(Sample::new("overload", &format!("{} s", duration.as_secs()), 0, figures))
}

/// Takes the RO down, by a crash or a freeze, and brings it back.
async fn flap(ro: &mut Node, crashes: bool) {
    if crashes {
        ro.kill();
        sleep(DOWN).await;
        ro.spawn();
    } else {
        ro.pause();
        sleep(DOWN).await;
        ro.resume();
    }
    sleep(UP).await;
}

/// Returns the number of bytes written.
fn saturate_disk() -> io::Result<u64> {
    let (file, block, mut written) = (tempfile::tempfile()?, payload(BLOCK_BYTES), 0);
    while !IS_OVER.load(Relaxed) {
        file.write_all_at(&block, written % (BLOCKS * BLOCK_BYTES as u64))?;
        file.sync_data()?;
        written += BLOCK_BYTES as u64;
    }
    Ok(written)
}
