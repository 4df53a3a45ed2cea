//! Writes checkpoints when they are due, and deletes the log that they make obsolete. Also replenishes the
//! failover reserve.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::text::rounded;
use headwater_shard_log::ShardLog;
use parking_lot::{Condvar, Mutex};
use tracing::{info, warn};

use super::{Info, Metadata, inspect, list, verify, write};
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError};
use crate::segment::{remove_if_exists, sync_dir};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_wal::checkpoint::keeper";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// If the newest checkpoint is corrupt, recovery uses the previous one and the log after it.
const CHECKPOINTS_KEPT: usize = 2;

/// The checkpointer's callbacks into the node.
pub struct Sources {
    /// The state's current position and its log; `None` while the state is inconsistent.
    pub about: Box<dyn Fn() -> Option<Metadata> + Send>,
    /// An upper bound on the LSNs applied so far.
    pub whole: Box<dyn Fn() -> Lsn + Send>,
    /// Deletes the log before this LSN, unless it is still needed.
    pub recycle: Box<dyn Fn(Lsn) -> Result<(), FileError> + Send>,
}

/// The checkpoint thread. Dropping this stops it, even during a checkpoint.
pub struct Checkpointer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    stop: AtomicBool,
    sleep: Mutex<()>,
    wake: Condvar,
    newest: AtomicU64,
}

impl Checkpointer {
    /// Starts the thread. A checkpoint is due when the log has grown by `log_bytes` or by the last
    /// checkpoint's size, whichever is larger. This keeps the checkpoint traffic within that of the log.
    /// One can also be [requested](DataDir::request_checkpoint), or be written to free disk space (W12).
    pub fn spawn(
        dir: Arc<DataDir>,
        log: Arc<ShardLog>,
        log_bytes: u64,
        sources: Sources,
    ) -> Result<Checkpointer, FileError> {
        Checkpointer::spawn_for_role(dir, log, log_bytes, sources, true)
    }

    /// Like [`Checkpointer::spawn`]. Only an RW can [advance the log](DataDir::needs_record) for a second checkpoint.
    pub fn spawn_for_role(
        dir: Arc<DataDir>,
        log: Arc<ShardLog>,
        log_bytes: u64,
        sources: Sources,
        is_rw: bool,
    ) -> Result<Checkpointer, FileError> {
        let newest = list(dir.path())?.first().map(|(lsn, _)| *lsn).unwrap_or_default();
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            sleep: Mutex::new(()),
            wake: Condvar::new(),
            newest: AtomicU64::new(newest.get()),
        });
        dir.replenish_reserve();
        let thread_shared = shared.clone();
        let path = dir.path().to_owned();
        let worker = Worker { dir, log, log_bytes, sources, is_rw };
        let thread =
            thread::Builder::new().name("checkpoint".into()).spawn(move || worker.run(&thread_shared));
        let thread = thread.map_err(FileError::of("start a thread for", &path))?;
        Ok(Checkpointer { shared, thread: Some(thread) })
    }

    /// The newest checkpoint's start LSN; zero if there is none.
    pub fn newest(&self) -> Lsn {
        Lsn::new(self.shared.newest.load(Ordering::Relaxed))
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        // The thread checks `stop` under this lock before it waits, so it sees either the flag or the notification.
        drop(self.shared.sleep.lock());
        self.shared.wake.notify_all();
        if let Some(Err(_)) = self.thread.take().map(JoinHandle::join) {
            tracing::error!(target: LOG_TARGET, "checkpointer panicked");
        }
    }
}

struct Worker {
    dir: Arc<DataDir>,
    log: Arc<ShardLog>,
    log_bytes: u64,
    sources: Sources,
    is_rw: bool,
}

impl Worker {
    fn run(&self, shared: &Shared) {
        let mut last_bytes = self.newest_bytes();
        let (mut pause, mut write_error) = (POLL_INTERVAL, None);
        let mut older = Lsn::ZERO;
        loop {
            {
                let mut sleep = shared.sleep.lock();
                if !shared.stop.load(Ordering::SeqCst) {
                    shared.wake.wait_for(&mut sleep, pause);
                }
            }
            if shared.stop.load(Ordering::SeqCst) {
                return;
            }
            pause = POLL_INTERVAL;
            self.dir.replenish_reserve();
            self.dir.flush_state_copy();
            // A checkpoint may have been quarantined, deleted or fetched since the last round.
            if let Ok(checkpoints) = list(self.dir.path()) {
                shared.newest.store(checkpoints.first().map_or(0, |(lsn, _)| lsn.get()), Ordering::Relaxed);
                older = checkpoints.get(CHECKPOINTS_KEPT - 1).map_or(Lsn::ZERO, |(lsn, _)| *lsn);
            }
            let newest = Lsn::new(shared.newest.load(Ordering::Relaxed));
            let request = *self.dir.checkpoint_request.lock();
            let budget = self.dir.update_budget();
            let position = (self.sources.about)();
            let reviewed = position.as_ref().map_or(Ok(()), |now| self.review_erasure(now, newest));
            let boundary = self.dir.erasure_boundary().filter(|boundary| older < *boundary);
            let frees_space = |now: &Metadata| {
                let log_bytes = now.history.bytes_between(older, now.from.lsn);
                budget.is_some_and(|(sizes, budget)| sizes.wants_checkpoints(&budget, log_bytes))
            };
            let erases =
                |now: &Metadata| boundary.is_some_and(|lsn| now.from.lsn >= lsn) && now.from.lsn > newest;
            if boundary.is_some() {
                self.dir.request_record();
            }
            match position {
                // W12: the log is deleted only behind two checkpoints, and no append can follow a removal.
                Some(metadata) if frees_space(&metadata) && metadata.from.lsn <= newest => {
                    self.dir.request_record()
                }
                Some(metadata)
                    if frees_space(&metadata)
                        || erases(&metadata)
                        || metadata.history.bytes_between(newest, metadata.from.lsn)
                            >= self.log_bytes.max(last_bytes)
                        || (newest < request && request <= metadata.from.lsn) =>
                {
                    match self.checkpoint(&metadata, &shared.stop) {
                        Ok(Some(info)) => {
                            shared.newest.store(info.from.lsn.get(), Ordering::Relaxed);
                            (last_bytes, write_error) = (info.bytes, None);
                        }
                        Ok(None) => return,
                        Err(error) => {
                            warn!(target: LOG_TARGET, %error, "cannot write a checkpoint; retrying");
                            (pause, write_error) = (RETRY_INTERVAL, Some(error));
                        }
                    }
                }
                _ => {}
            }
            let delete_error = self.delete_obsolete_files().and(reviewed).err();
            self.dir.space.checkpoint_rounds.fetch_add(1, Ordering::Relaxed);
            self.dir.health().set_checkpoint_error(write_error.as_ref().or(delete_error.as_ref()));
            if let Some(error) = delete_error {
                warn!(target: LOG_TARGET, %error, "cannot delete old segments or checkpoints; retrying");
                pause = RETRY_INTERVAL;
            }
        }
    }

    /// X3: an RO whose log stands still gets no second checkpoint. It keeps one, as after a rebuild, once that is verified.
    fn review_erasure(&self, now: &Metadata, newest: Lsn) -> Result<(), FileError> {
        let review = || -> Result<(), OpenError> {
            let is_stuck = !self.is_rw && now.from.lsn == newest;
            if self.dir.erasure_boundary().is_some_and(|boundary| is_stuck && newest >= boundary)
                && let [(from, kept), older @ ..] = &list(self.dir.path())?[..]
            {
                verify(kept)?;
                older.iter().try_for_each(|(_, path)| remove_if_exists(path))?;
                sync_dir(self.dir.path())?;
                (self.sources.recycle)(*from)?;
            }
            self.dir.review_erasure(self.log.erasure(), now.segment_bytes)
        };
        review()
            .map_err(|error| FileError::of("erase the log in", self.dir.path())(std::io::Error::other(error)))
    }

    fn newest_bytes(&self) -> u64 {
        let newest = list(self.dir.path()).ok().and_then(|list| list.into_iter().next());
        newest.and_then(|(_, path)| inspect(&path).ok()).map_or(0, |(_, info)| info.bytes)
    }

    fn checkpoint(&self, metadata: &Metadata, stop: &AtomicBool) -> Result<Option<Info>, FileError> {
        let (began, estimate) = (Instant::now(), self.log.checkpoint_bytes());
        let written = write(self.dir.path(), metadata, &self.log, || (self.sources.whole)(), stop)?;
        if let Some(info) = &written {
            let estimate = estimate.max(self.log.checkpoint_bytes());
            self.dir.space.underestimate.store(info.bytes.saturating_sub(estimate), Ordering::Relaxed);
            info!(target: LOG_TARGET,
                from = %info.from.lsn, whole = %info.whole, bytes = info.bytes, shards = info.shards,
            took = ?rounded(began.elapsed()),
                "checkpoint written"
            );
        }
        Ok(written)
    }

    /// Keeps the newest [`CHECKPOINTS_KEPT`] checkpoints, and deletes the checkpoints and the log before them. With
    /// fewer it deletes nothing, because recovery needs the whole log if the only checkpoint is corrupt.
    fn delete_obsolete_files(&self) -> Result<(), FileError> {
        let checkpoints = list(self.dir.path())?;
        let Some((oldest, _)) = checkpoints.get(CHECKPOINTS_KEPT - 1) else { return Ok(()) };
        for (_, path) in checkpoints.iter().skip(CHECKPOINTS_KEPT) {
            remove_if_exists(path)?;
        }
        (self.sources.recycle)(*oldest)
    }
}
