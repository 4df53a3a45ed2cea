//! The state of a data directory's disk, recorded by its writers and readable while the disk hangs.

use std::time::{Duration, Instant};

use headwater_protocol::status::HealthStatus;
use parking_lot::Mutex;

use crate::error::FileError;

/// Writers retry much sooner than this, so an older shortage belongs to a write that was abandoned.
const SHORTAGE_VALID: Duration = Duration::from_secs(10);

/// What the writers of a [`DataDir`](crate::DataDir) have last observed.
#[derive(Debug, Default)]
pub struct DiskHealth {
    shortage_at: Mutex<Option<Instant>>,
    busy_since: Mutex<Option<Instant>>,
    checkpoint_error: Mutex<Option<String>>,
}

impl DiskHealth {
    /// Whether an RO waits for disk space or file descriptors. The RW has [`Wal::disk_full`](crate::Wal::disk_full).
    pub fn is_full(&self) -> bool {
        self.shortage_at.lock().is_some_and(|at| at.elapsed() < SHORTAGE_VALID)
    }

    /// Records whether an RO's latest write failed for lack of space or file descriptors.
    pub fn set_full(&self, is_full: bool) {
        *self.shortage_at.lock() = is_full.then(Instant::now);
    }

    /// Fills in the fields that concern the disk.
    pub fn report(&self, health: &mut HealthStatus) {
        health.disk_wait_ms = self.busy_since.lock().map_or(0, |since| since.elapsed().as_millis() as u64);
        health.checkpoint_error.clone_from(&self.checkpoint_error.lock());
    }

    pub(crate) fn set_checkpoint_error(&self, error: Option<&FileError>) {
        *self.checkpoint_error.lock() = error.map(ToString::to_string);
    }

    /// Starts timing a WAL write. If two overlap, the end of either shows that the disk responds.
    pub(crate) fn begin_write(&self, now: Instant) {
        self.busy_since.lock().get_or_insert(now);
    }

    pub(crate) fn end_write(&self) {
        *self.busy_since.lock() = None;
    }
}
