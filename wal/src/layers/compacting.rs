//! The job of the thread `history-compact`: it surveys and rewrites the layers when the planner says so.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::Worker;
use super::compact::{Compacted, RETRY};
use super::maintenance::{TICK, log_failure};
use crate::error::FileError;
use crate::upkeep::plan::{self, DiskLevel, Settled, SurveyInputs};
use crate::upkeep::{Job, Outcome, Schedule};

pub(super) struct Compacting {
    worker: Arc<Worker>,
    /// The last survey, if it left nothing to do.
    settled: Option<Settled>,
    last_took: Duration,
    last_ended: Instant,
}

impl Compacting {
    pub(super) fn new(worker: Arc<Worker>) -> Compacting {
        Compacting { worker, settled: None, last_took: Duration::ZERO, last_ended: Instant::now() }
    }

    fn observe(&self) -> plan::Compaction {
        let Worker { log, store, progress, awaited_bytes, .. } = &*self.worker;
        let inputs = SurveyInputs {
            removals: log.cold_removals(),
            last_deletion: log.deleted(),
            disk: DiskLevel::of(*store.scratch.budget.lock()),
            corrupt: store.corrupt_layers().iter().map(|layer| layer.id).collect(),
        };
        let awaited = awaited_bytes.load(Relaxed);
        plan::Compaction {
            inputs,
            layers: store.layers().len(),
            is_consistent: progress().is_some_and(|progress| progress.applied >= store.horizon()),
            is_erasing: self.worker.is_erasing(),
            can_resume_clustering: awaited > 0 && self.worker.can_cluster(awaited),
            settled: self.settled.clone(),
            last_took: self.last_took,
            since_last: self.last_ended.elapsed(),
        }
    }

    fn compact(&mut self, seen: plan::Compaction) -> Result<(), FileError> {
        self.settled = None;
        self.last_took = Duration::ZERO;
        let Compacted { count, took, disk, corrupt } = self.worker.survey_and_rewrite()?;
        // Removals and deletions only grow, so their earlier values can cause a needless survey, but never hide one.
        let inputs = SurveyInputs { disk, corrupt, ..seen.inputs };
        self.settled = (count == 0).then_some(Settled { inputs, layers: seen.layers });
        self.last_took = took;
        self.last_ended = Instant::now();
        Ok(())
    }
}

impl Job for Compacting {
    type Error = FileError;

    fn schedule(&self) -> Schedule {
        Schedule { delay: TICK, retry_min: RETRY, retry_max: RETRY, ..Schedule::every(TICK) }
    }

    fn round(&mut self, _: u32) -> Outcome<FileError> {
        self.worker.store.sweep();
        let seen = self.observe();
        let jobs = plan::compaction(&seen);
        let outcome = match jobs.survey {
            true => self.compact(seen).map_or_else(Outcome::Failed, |()| Outcome::Done),
            false => Outcome::Idle,
        };
        if jobs.is_clean {
            *self.worker.store.cleaned_at.lock() = Some(Instant::now());
        }
        outcome
    }

    fn show(&self, error: Option<&FileError>) {
        *self.worker.store.compaction_error.lock() = error.map(FileError::to_string);
    }

    fn log(&self, error: &FileError) {
        log_failure(error);
    }
}

#[cfg(test)]
mod tests;
