//! Runs eviction and compaction for as long as a role lasts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use headwater_protocol::{Lsn, ShardName};
use headwater_shard_log::ShardLog;
use parking_lot::Mutex;
use tracing::{error, warn};

use super::LayerStore;
use crate::error::FileError;

pub(super) const STACK_BYTES: usize = 512 << 10;
pub(super) const TICK: Duration = Duration::from_secs(1);
/// A new layer is published only after a WAL flush. That wait fails if the flushed LSN stalls for this long.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The positions of a state that has only committed records.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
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
    stop: AtomicBool,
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
            stop: AtomicBool::new(false),
        }
    }

    /// Continues in the background.
    pub fn spawn(self) -> Result<Maintenance, FileError> {
        let mut maintenance = Maintenance { worker: Arc::new(self), threads: Vec::new() };
        let writer = maintenance.start("history-write", Worker::run_evictions)?;
        *maintenance.worker.store.pressure.thread.lock() = Some(writer);
        maintenance.start("history-compact", Worker::run_compactions)?;
        Ok(maintenance)
    }

    /// A new layer's horizon: the LSN that a log must contain for the layer to be valid. Call it after choosing the
    /// entries. Waits until crash recovery is certain to reach that LSN (H5).
    pub(super) fn durable_horizon(&self) -> Result<Lsn, FileError> {
        let progress = || (self.progress)().ok_or_else(|| self.error("the log is not confirmed"));
        let (horizon, mut last) = (progress()?.newest, (Lsn::ZERO, Instant::now()));
        loop {
            match progress()?.durable {
                durable if durable >= horizon => return Ok(horizon.max(self.store.horizon())),
                durable if durable > last.0 => last = (durable, Instant::now()),
                _ if last.1.elapsed() > STALL_MAX => {
                    return Err(self.error("timed out waiting for a WAL flush"));
                }
                _ => thread::sleep(Duration::from_millis(1)),
            }
            self.check_stop()?;
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.load(Relaxed)
    }

    pub(super) fn check_stop(&self) -> Result<(), FileError> {
        if self.is_stopped() { Err(self.error("the role is ending")) } else { Ok(()) }
    }

    /// False if the worker was stopped.
    pub(super) fn sleep(&self, duration: Duration) -> bool {
        let until = Instant::now() + duration;
        while !self.is_stopped() && Instant::now() < until {
            thread::park_timeout(until.saturating_duration_since(Instant::now()));
        }
        !self.is_stopped()
    }

    /// Records a result for the status, logs the first of consecutive errors, and returns whether there was none.
    pub(super) fn report(&self, result: Result<(), FileError>, slot: &Mutex<Option<String>>) -> bool {
        let error = result.err().filter(|_| !self.is_stopped());
        let previous = std::mem::replace(&mut *slot.lock(), error.as_ref().map(ToString::to_string));
        if let (None, Some(error)) = (previous, &error) {
            warn!(%error, "cannot write a history file; retrying");
        }
        error.is_none()
    }

    fn error(&self, why: &str) -> FileError {
        FileError::of("write a file in", &self.store.dir)(io::Error::other(why))
    }
}

/// The threads of a [`Worker`]. Dropping this stops them, even within a file.
pub struct Maintenance {
    worker: Arc<Worker>,
    threads: Vec<JoinHandle<()>>,
}

impl Maintenance {
    fn start(&mut self, name: &str, run: fn(&Worker)) -> Result<thread::Thread, FileError> {
        let (worker, builder) =
            (self.worker.clone(), thread::Builder::new().name(name.into()).stack_size(STACK_BYTES));
        let handle = builder
            .spawn(move || run(&worker))
            .map_err(FileError::of("start a thread for", &self.worker.store.dir))?;
        let thread = handle.thread().clone();
        self.threads.push(handle);
        Ok(thread)
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        *self.worker.store.pressure.thread.lock() = None;
        self.worker.stop.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            if thread.join().is_err() {
                error!("a history thread panicked");
            }
        }
    }
}

/// Has the calling thread yield the CPU to sessions. It is not for work that a client waits for.
pub fn lower_priority() {
    // On Linux this affects only the calling thread.
    let _ = rustix::process::nice(10);
}
