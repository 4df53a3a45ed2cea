//! Shared storage: lets a node's store read the archive, and keeps its files within `offload_above`.
//!
//! `docs/internals/rules.md` has the A rules.

mod client;
mod failures;
mod pass;
mod plan;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_archive::Archive;
use headwater_node::Host;
use headwater_wal::layers::LayerStore;
use headwater_wal::upkeep::plan::{self as planner, OFFLOAD_POLL, OffloadInputs};
use headwater_wal::upkeep::{Job, Outcome, Schedule};
use tokio::runtime::{Builder, Runtime};
use tracing::{info, warn};

use self::client::Client;
use self::pass::Passes;
use crate::upkeep::Log;

/// Fewer failed passes in a row are not reported. After a failover, for example, the archive's epoch differs briefly.
const FAILURES_MIN: u32 = 3;

/// The job of the thread `history-offload`.
pub(crate) struct Offloading {
    passes: Passes,
    log: Log,
    /// The layers before the last pass.
    last_inputs: OffloadInputs,
    last_ended: Instant,
    pause: Duration,
    pause_max: Duration,
}

impl Offloading {
    /// Attaches the archive at `place` to `store`. Returns the runtime of its requests, and the job.
    ///
    /// The requests have their own thread and connections, so that they never run on a session's thread (A6).
    pub(crate) fn attach(
        host: &Host,
        place: &str,
        store: Arc<LayerStore>,
        uploads: bool,
        log: Log,
    ) -> io::Result<(Runtime, Offloading)> {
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
        let pause_max = planner::offload_pause_max(host.common.archive_every);
        let job = Offloading {
            passes: Passes::new(store, client, pause_max),
            log,
            last_inputs: OffloadInputs::default(),
            last_ended: Instant::now(),
            pause: Duration::ZERO,
            pause_max,
        };
        Ok((runtime, job))
    }

    fn observe(&self, failures: u32) -> planner::Offloading {
        let Passes { store, client, listing_took, .. } = &self.passes;
        let layers = store.layers();
        let stubs = layers.iter().filter(|layer| layer.is_offloaded());
        planner::Offloading {
            inputs: OffloadInputs {
                excess_bytes: store.excess_bytes(),
                corrupt: layers.iter().filter(|layer| layer.is_corrupt()).count(),
                stubs: stubs.fold(0, |digest, stub| digest ^ stub.name.checksum),
            },
            last_inputs: self.last_inputs,
            is_stalled: client.check_stall().is_err(),
            has_failed_read: client.has_failed(),
            failures,
            listing_took: *listing_took,
            pause: self.pause,
        }
    }
}

impl Job for Offloading {
    type Error = String;

    fn schedule(&self) -> Schedule {
        // The planner backs off, because a change of the layers must end that pause.
        Schedule { failures_min: FAILURES_MIN, ..Schedule::every(OFFLOAD_POLL) }
    }

    fn round(&mut self, failures: u32) -> Outcome<String> {
        if !self.passes.store.is_shared() {
            return Outcome::Ended;
        }
        let seen = self.observe(failures);
        self.pause = planner::offload_pause(&seen);
        let Some(log) = (self.log)().filter(|_| self.last_ended.elapsed() >= self.pause) else {
            return Outcome::Idle;
        };
        let passed = self.passes.run(&log);
        self.last_inputs = seen.inputs;
        self.last_ended = Instant::now();
        self.pause =
            planner::pause_after_offload(self.pause, passed.is_err() && failures == 0, self.pause_max);
        passed.map_or_else(|error| Outcome::Failed(error.to_string()), |()| Outcome::Done)
    }

    fn show(&self, error: Option<&String>) {
        let previous = std::mem::replace(&mut *self.passes.store.offloading.error.lock(), error.cloned());
        if previous.is_some() && error.is_none() {
            info!("shared storage has recovered");
        }
    }

    fn log(&self, error: &String) {
        warn!(error, "cannot use the archive as shared storage; retrying");
    }
}

impl Drop for Offloading {
    fn drop(&mut self) {
        // The store outlives the role, and may no longer need the archive.
        *self.passes.store.offloading.error.lock() = None;
    }
}
