//! The client whose head reads are timed. It has its own thread, so that the heavy clients do not delay it.

use std::thread;
use std::time::{Duration, Instant};

use benches::load::{Summary, times};
use benches::system::{Connection, Reads};
use headwater_harness::cluster::Node;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::engine::runtime;
use crate::process::CpuTimer;

/// The shard that the probe reads.
pub(super) const SHARD: &str = "probe";
/// The pause between two reads. A stall can be this much longer than the delay that it causes.
const PAUSE: Duration = Duration::from_micros(500);
/// A run includes this time after the last response, in which the node frees the request's memory.
const CLEANUP_TIME: Duration = Duration::from_millis(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Reads a head on `node` repeatedly while `work` runs, and measures the node's CPU time.
pub(super) async fn beside(node: &Node, work: impl Future<Output = Result>) -> Result<Value> {
    // The probe sends once it has connected, and reads until the channel is closed.
    let (address, (sender, mut receiver)) = (node.address().to_owned(), tokio::sync::mpsc::channel(1));
    let read = async move {
        let (connection, mut latencies) = (Connection::to_node(&address, Reads::Primary).await?, times());
        sender.send(()).await?;
        while latencies.is_empty() || !sender.is_closed() {
            let began = Instant::now();
            connection.head(SHARD).await?.ok_or("the probe's shard is missing")?;
            latencies.record(began.elapsed().as_nanos() as u64)?;
            thread::sleep(PAUSE);
        }
        Result::Ok(latencies)
    };
    let probe = thread::spawn(move || runtime(Some(1))?.block_on(read));
    receiver.recv().await;
    let (cpu, began) = (CpuTimer::start(node.pid())?, Instant::now());
    timeout(REQUEST_TIMEOUT, work).await.map_err(|_| format!("no response within {REQUEST_TIMEOUT:?}"))??;
    let run_ms = began.elapsed().as_secs_f64() * 1e3;
    sleep(CLEANUP_TIME).await;
    drop(receiver);
    let reads =
        probe.join().map_err(|_| "the probe panicked")?.map_err(|e| format!("the probe failed: {e}"))?;
    Ok(json!({ "reads": Summary::of(&reads, began.elapsed()), "run_ms": run_ms, "cpu_us": cpu.micros()? }))
}
