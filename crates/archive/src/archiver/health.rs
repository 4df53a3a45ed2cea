//! The archiver's lag, errors and gaps. No clocks or I/O.

use std::collections::VecDeque;

use headwater_protocol::Lsn;
use headwater_protocol::status::ArchiveStatus;
use tokio::time::Instant;

use crate::ArchiveError;

const SAMPLES_MAX: usize = 4096;

#[derive(Clone, Copy, Debug)]
pub(super) enum Task {
    Log,
    Checkpoints,
    Audit,
    Verification,
    Layers,
}

#[derive(Default)]
pub(super) struct Health {
    /// The first byte of log that the newest archived checkpoint with its layers needs; zero without one.
    pub(super) base: Lsn,
    /// The consistency point of the last checkpoint that this RW uploaded, or the horizon that the next one needs.
    pub(super) consistent_at: Lsn,
    /// The end of the last range that neither the archive nor this node has.
    pub(super) gap_end: Lsn,
    /// Set while the archive has another branch of the log.
    pub(super) divergence: Option<String>,
    /// The end of the last range that is corrupt on this node.
    pub(super) corrupt_end: Lsn,
    /// The start of the checkpoint that awaits its upload, and whether it is intact.
    pub(super) verified: Option<(Lsn, bool)>,
    /// The last erasure record whose entries a prune can delete (X4).
    pub(super) prunable: Lsn,
    /// The last horizon that a checkpoint needed beyond its consistency point. A prune skips such a checkpoint.
    pub(super) late_horizon: Lsn,
    /// The number and size of the archive's layers.
    pub(super) layers: (u64, u64),
    /// Each task's error and its [cause](ArchiveError::cause).
    errors: [Option<String>; 5],
    causes: [Option<String>; 5],
    /// Commit LSNs that were not archived yet, in ascending order, with the time each was first seen.
    pending: VecDeque<(Lsn, Instant)>,
}

impl Health {
    /// Returns whether the cause changed.
    pub(super) fn set_error(&mut self, task: Task, error: Option<&ArchiveError>) -> bool {
        self.errors[task as usize] = error.map(ToString::to_string);
        let previous = std::mem::replace(&mut self.causes[task as usize], error.map(ArchiveError::cause));
        previous != self.causes[task as usize]
    }

    pub(super) fn is_failing(&self, task: Task) -> bool {
        self.errors[task as usize].is_some()
    }

    /// Whether there is a problem whose end only a new listing shows.
    pub(super) fn needs_operator(&self) -> bool {
        self.is_failing(Task::Audit) || self.divergence.is_some()
    }

    /// Whether the log from `next` on is urgent: its upload failed, or an archived checkpoint is ahead of it.
    pub(super) fn needs_log_from(&self, next: Lsn) -> bool {
        self.is_failing(Task::Log) || next < self.consistent_at
    }

    pub(super) fn sample(&mut self, committed: Lsn, archived: Lsn, now: Instant) {
        self.pending.retain(|(lsn, _)| *lsn > archived);
        let is_full = self.pending.len() == SAMPLES_MAX;
        match self.pending.back_mut() {
            // Merging into an older sample can only overstate the lag.
            Some((lsn, _)) if is_full || *lsn == committed => *lsn = committed,
            _ => self.pending.push_back((committed, now)),
        }
    }

    pub(super) fn status(&self, archived: Lsn, now: Instant) -> ArchiveStatus {
        let oldest = self.pending.iter().find(|(lsn, _)| *lsn > archived);
        let mut status = ArchiveStatus {
            lag_ms: oldest.map_or(0, |(_, since)| now.duration_since(*since).as_millis() as u64),
            error: self.errors.iter().chain([&self.divergence]).flatten().next().cloned(),
            has_gap: self.base < self.gap_end,
            ..ArchiveStatus::default()
        };
        (status.history_files, status.history_bytes) = self.layers;
        status
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lag_is_the_age_of_the_oldest_change_that_is_not_archived() {
        let (mut health, start) = (Health::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        for second in 0..5000 {
            health.sample(Lsn::new(8 + second * 8), Lsn::ZERO, at(second));
        }
        assert_eq!(health.pending.len(), SAMPLES_MAX);
        let lag = |archived| health.status(Lsn::new(archived), at(5000)).lag_ms / 1000;
        assert_eq!([lag(0), lag(80), lag(39_992), lag(40_000)], [5000, 4990, 905, 0]);
    }
}
