//! The job of the thread `history-write`: it evicts whenever the state exceeds its limits.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::Worker;
use super::maintenance::{TICK, log_failure};
use crate::error::FileError;
use crate::upkeep::plan::{self, CensusInputs};
use crate::upkeep::{Job, Outcome, Schedule};

pub(super) struct Evicting {
    worker: Arc<Worker>,
    last_census: LastCensus,
}

struct LastCensus {
    inputs: CensusInputs,
    began: Instant,
    took: Duration,
}

impl Evicting {
    pub(super) fn new(worker: Arc<Worker>) -> Evicting {
        let last_census =
            LastCensus { inputs: CensusInputs::default(), began: Instant::now(), took: Duration::ZERO };
        Evicting { worker, last_census }
    }

    fn observe(&self) -> plan::Eviction {
        let Worker { log, store, .. } = &*self.worker;
        plan::Eviction {
            inputs: CensusInputs {
                memory_bytes: log.memory_bytes(),
                written_layer_bytes: store.written_bytes.load(Relaxed),
                is_archive_failing: store.offloading.error.lock().is_some(),
                log_format: log.format(),
            },
            kept_bytes: store.pressure.kept(),
            last_inputs: self.last_census.inputs,
            last_took: self.last_census.took,
            since_last: self.last_census.began.elapsed(),
        }
    }

    fn evict(&mut self) -> Result<(), FileError> {
        let evicted = self.worker.evict_excess();
        self.worker.store.pressure.is_urgent.store(false, Relaxed);
        evicted?;
        let seen = self.observe();
        if plan::census(&seen) {
            let began = Instant::now();
            self.worker.census();
            self.last_census = LastCensus { inputs: seen.inputs, began, took: began.elapsed() };
            self.worker.evict_excess()?;
        }
        Ok(())
    }
}

impl Job for Evicting {
    type Error = FileError;

    fn schedule(&self) -> Schedule {
        Schedule::every(TICK)
    }

    fn round(&mut self, _: u32) -> Outcome<FileError> {
        self.evict().map_or_else(Outcome::Failed, |()| Outcome::Done)
    }

    fn show(&self, error: Option<&FileError>) {
        *self.worker.store.pressure.error.lock() = error.map(FileError::to_string);
    }

    fn log(&self, error: &FileError) {
        log_failure(error);
    }
}
