//! Runs eviction and compaction for as long as a role lasts.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use std::{io, thread};

use headwater_protocol::{Lsn, ShardName};
use headwater_shard_log::ShardLog;
use parking_lot::Mutex;

use super::LayerStore;
use super::compacting::Compacting;
use super::evicting::Evicting;
use crate::error::FileError;
use crate::upkeep::{StopSignal, Workers, sleep_until};

pub(super) const STACK_BYTES: usize = 512 << 10;
pub(super) const TICK: Duration = Duration::from_secs(1);
/// A new layer is published only after a WAL flush. That wait fails if the flushed LSN stalls for this long.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The positions of a state that has only committed records.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The state has every record up to here.
    pub applied: Lsn,
    /// It has had no effect of a later record so far.
    pub newest: Lsn,
    /// After a crash, the data directory's log or consistency point reaches at least this far.
    pub durable: Lsn,
}

impl Progress {
    /// Positions with these values.
    pub fn new(applied: Lsn, newest: Lsn, durable: Lsn) -> Progress {
        Progress { applied, newest, durable }
    }
}

/// Maintains the layers of one state, on the calling thread.
pub struct Worker {
    pub(super) log: Arc<ShardLog>,
    pub(super) store: Arc<LayerStore>,
    pub(super) progress: Box<dyn Fn() -> Option<Progress> + Send + Sync>,
    /// The size of the clustered layer for which the disk had no room, or 0.
    pub(super) awaited_bytes: AtomicU64,
    /// The last shard that the latest survey recounted, if it had no room for more.
    pub(super) last_recount: Mutex<Option<ShardName>>,
    /// All sizes were exact at this value of [`ShardLog::cold_removals`].
    pub(super) exact_at: AtomicU64,
    stop: StopSignal,
}

impl Worker {
    /// `store` must be that of `log`. `progress` returns `None` while the state may have uncommitted records.
    pub fn with_store(
        log: &Arc<ShardLog>,
        store: &Arc<LayerStore>,
        progress: impl Fn() -> Option<Progress> + Send + Sync + 'static,
    ) -> Worker {
        let is_own = log.store().is_some_and(|own| std::ptr::addr_eq(Arc::as_ptr(own), Arc::as_ptr(store)));
        assert!(is_own, "the store belongs to another state");
        Worker {
            log: log.clone(),
            store: store.clone(),
            progress: Box::new(progress),
            awaited_bytes: AtomicU64::new(0),
            last_recount: Mutex::default(),
            exact_at: AtomicU64::new(u64::MAX),
            stop: StopSignal::default(),
        }
    }

    /// Continues in the background.
    pub fn spawn(self) -> Result<Maintenance, FileError> {
        let worker = Arc::new(self);
        let failed = |error| FileError::of("start a thread for", &worker.store.dir)(error);
        let mut threads = Workers::with_signal(worker.stop.clone());
        let evicting = threads.start("history-write", Evicting::new(worker.clone())).map_err(failed)?;
        threads.start("history-compact", Compacting::new(worker.clone())).map_err(failed)?;
        *worker.store.pressure.thread.lock() = Some(evicting);
        Ok(Maintenance { store: worker.store.clone(), _threads: threads })
    }

    /// A new layer's horizon: the LSN that a log must contain for the layer to be valid. Call it after choosing the
    /// entries. Waits until crash recovery is certain to reach that LSN (H5).
    pub(super) fn durable_horizon(&self) -> Result<Lsn, FileError> {
        let progress = || (self.progress)().ok_or_else(|| self.error("the log is not confirmed"));
        let horizon = progress()?.newest;
        let mut flushed = Lsn::ZERO;
        let mut flushed_at = Instant::now();
        loop {
            match progress()?.durable {
                durable if durable >= horizon => return Ok(horizon.max(self.store.horizon())),
                durable if durable > flushed => {
                    flushed = durable;
                    flushed_at = Instant::now();
                }
                _ if flushed_at.elapsed() > STALL_MAX => {
                    return Err(self.error("timed out waiting for a WAL flush"));
                }
                _ => thread::sleep(Duration::from_millis(1)),
            }
            self.check_stop()?;
        }
    }

    pub(super) fn check_stop(&self) -> Result<(), FileError> {
        if self.stop.is_stopped() { Err(self.error("the role is ending")) } else { Ok(()) }
    }

    /// False if the worker was stopped.
    pub(super) fn sleep(&self, duration: Duration) -> bool {
        sleep_until(Instant::now() + duration, &|| self.stop.is_stopped())
    }

    fn error(&self, why: &str) -> FileError {
        FileError::of("write a file in", &self.store.dir)(io::Error::other(why))
    }
}

/// The threads of a [`Worker`]. Dropping this stops them, even within a file.
pub struct Maintenance {
    store: Arc<LayerStore>,
    _threads: Workers,
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        *self.store.pressure.thread.lock() = None;
    }
}

/// Logs the failure of an eviction or a compaction.
pub(super) fn log_failure(error: &FileError) {
    tracing::warn!(%error, "cannot write a history file; retrying");
}

/// Has the calling thread yield the CPU to sessions. It is not for work that a client waits for.
pub fn lower_priority() {
    // On Linux this affects only the calling thread.
    let _ = rustix::process::nice(10);
}
