//! Shared storage: lets a node's store read the archive, and keeps its files within `offload_above`.
//!
//! `docs/internals/rules.md` has the A rules.

mod client;
mod failures;
mod pass;
mod plan;

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use headwater_archive::Archive;
use headwater_node::{Host, Stop};
use headwater_wal::layers::LayerStore;
use tokio::runtime::{Builder, Runtime};
use tracing::{info, warn};

use self::client::Client;
use self::pass::Passes;
use crate::upkeep::Log;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_layer_copy::offload";

/// The pause between two checks, which need no I/O.
const TICK: Duration = Duration::from_millis(250);
/// After each pass that changes nothing, the pause doubles up to this many upload intervals, within these bounds.
const INTERVALS_PER_PAUSE: u32 = 6;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Fewer failed passes in a row are not reported. After a failover, for example, the archive's epoch differs briefly.
const FAILURES_MIN: u32 = 3;

/// Attaches the archive at `place` to `store`. Returns the runtime of its requests, and the work of the thread.
///
/// The requests have their own thread and connections, so that they never run on a session's thread (A6).
pub(crate) fn attach(
    host: &Host,
    place: &str,
    store: Arc<LayerStore>,
    uploads: bool,
    log: Log,
) -> io::Result<(Runtime, impl FnOnce(Stop) + Send + use<>)> {
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .max_blocking_threads(8)
        .thread_name("history-archive")
        .thread_stack_size(1 << 20);
    let runtime = builder.enable_all().build()?;
    let archive = Archive::open_for_reads(place).map_err(io::Error::other)?;
    let client =
        Arc::new(Client::new(archive, runtime.handle().clone(), store.offloading.fetched_bytes.clone()));
    store.offloading.attach(client.clone(), uploads);
    let pause_max = host.common.archive_every.saturating_mul(INTERVALS_PER_PAUSE).clamp(PAUSE_MIN, PAUSE_MAX);
    let passes = Passes::new(store, client, pause_max);
    Ok((runtime, move |stop: Stop| run(passes, &log, pause_max, &stop)))
}

fn run(mut passes: Passes, log: &Log, pause_max: Duration, stop: &Stop) {
    let store = passes.store.clone();
    let (mut ended, mut pause, mut failures, mut seen) =
        (Instant::now(), Duration::ZERO, 0, Default::default());
    while !stop.is_stopped() && store.is_shared() {
        let has_changed = std::mem::replace(&mut seen, workload(&store)) != seen;
        if has_changed
            || passes.client.check_stall().is_err()
            || (passes.client.has_failed() && failures == 0)
        {
            // A large archive is listed less often.
            pause = pause.min((passes.listing_took * 4).max(if failures == 0 { TICK } else { PAUSE_MIN }));
        }
        let Some(log) = log().filter(|_| ended.elapsed() >= pause) else {
            thread::park_timeout(TICK);
            continue;
        };
        let error = passes.run(&log).err().map(|error| error.to_string());
        if stop.is_stopped() {
            break;
        }
        failures = if error.is_some() { failures + 1 } else { 0 };
        pause = if failures == 1 { PAUSE_MIN } else { (pause * 2).clamp(TICK, pause_max) };
        ended = Instant::now();
        report(&store, error.filter(|_| failures >= FAILURES_MIN));
    }
    *store.offloading.error.lock() = None;
}

/// Changes when a pass may have more to do: the excess bytes, the corrupt layers, and a digest of the stubs.
fn workload(store: &LayerStore) -> (u64, usize, u64) {
    let layers = store.layers();
    let stubs =
        layers.iter().filter(|layer| layer.is_offloaded()).fold(0, |sum, stub| sum ^ stub.name.checksum);
    (store.excess_bytes(), layers.iter().filter(|layer| layer.is_corrupt()).count(), stubs)
}

fn report(store: &LayerStore, error: Option<String>) {
    let previous = std::mem::replace(&mut *store.offloading.error.lock(), error.clone());
    match (previous, error) {
        (None, Some(error)) => {
            warn!(target: LOG_TARGET, error, "cannot use the archive as shared storage; retrying")
        }
        (Some(_), None) => info!(target: LOG_TARGET, "shared storage has recovered"),
        _ => {}
    }
}
