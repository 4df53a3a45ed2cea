//! Writes checkpoints when they are due, and deletes the log that they make obsolete. Also replenishes the
//! failover reserve.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::text::rounded;
use headwater_shard_log::ShardLog;
use tracing::{info, warn};

use crate::checkpoint::{DAMAGED, Metadata, inspect, list, verify, write};
use crate::data_dir::DataDir;
use crate::error::{FileError, OpenError};
use crate::segment::{files_with, remove_if_exists, sync_dir};
use crate::upkeep::plan::{self, CHECKPOINTS_KEPT, Reason};
use crate::upkeep::{Job, Outcome, Schedule, StopSignal, Workers};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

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
    newest: Arc<AtomicU64>,
    _thread: Workers,
}

impl Checkpointer {
    /// Starts the thread. A checkpoint is due when the log has grown by `log_bytes` or by the last
    /// checkpoint's size, whichever is larger. This keeps the checkpoint traffic within that of the log.
    /// One can also be [requested](DataDir::request_checkpoint), free disk space (W12), or replace a
    /// quarantined one (U3).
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
        let newest = Arc::new(AtomicU64::new(newest.get()));
        dir.replenish_reserve();
        let mut thread = Workers::default();
        let job = Checkpointing {
            dir: dir.clone(),
            log,
            log_bytes,
            sources,
            is_rw,
            stop: thread.signal(),
            newest: newest.clone(),
            newest_bytes: None,
            write_error: None,
        };
        thread.start("checkpoint", job).map_err(FileError::of("start a thread for", dir.path()))?;
        Ok(Checkpointer { newest, _thread: thread })
    }

    /// The newest checkpoint's start LSN; zero if there is none.
    pub fn newest(&self) -> Lsn {
        Lsn::new(self.newest.load(Relaxed))
    }
}

struct Checkpointing {
    dir: Arc<DataDir>,
    log: Arc<ShardLog>,
    log_bytes: u64,
    sources: Sources,
    is_rw: bool,
    stop: StopSignal,
    newest: Arc<AtomicU64>,
    /// The size of the last checkpoint that was written, once it is known.
    newest_bytes: Option<u64>,
    /// It stands until a checkpoint is written, even if none is due any more.
    write_error: Option<String>,
}

enum Failure {
    Write(FileError),
    Delete(FileError),
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Failure::Write(error) | Failure::Delete(error)) = self;
        error.fmt(formatter)
    }
}

impl Job for Checkpointing {
    type Error = Failure;

    fn schedule(&self) -> Schedule {
        Schedule {
            delay: POLL_INTERVAL,
            retry_min: RETRY_INTERVAL,
            retry_max: RETRY_INTERVAL,
            ..Schedule::every(POLL_INTERVAL)
        }
    }

    fn round(&mut self, _: u32) -> Outcome<Failure> {
        self.dir.replenish_reserve();
        let done = self.do_what_is_due();
        if self.stop.is_stopped() {
            return Outcome::Ended;
        }
        // Also after a failure, because this may free the space for the next attempt.
        let deleted = self.delete_obsolete_files().map_err(Failure::Delete);
        *self.dir.space.cleaned_at.lock() = Some(Instant::now());
        done.and(deleted).map_or_else(Outcome::Failed, |()| Outcome::Done)
    }

    fn show(&self, error: Option<&Failure>) {
        self.dir.health().set_checkpoint_error(self.write_error.clone().or(error.map(Failure::to_string)));
    }

    fn log(&self, error: &Failure) {
        match error {
            Failure::Write(error) => warn!(%error, "cannot write a checkpoint; retrying"),
            Failure::Delete(error) => {
                warn!(%error, "cannot delete old segments or checkpoints; retrying")
            }
        }
    }
}

impl Checkpointing {
    fn do_what_is_due(&mut self) -> Result<(), Failure> {
        let budget = self.dir.update_budget();
        let files = self.observe_files().map_err(Failure::Delete)?;
        let Some(now) = (self.sources.about)() else { return Ok(()) };
        let reviewed = self.dir.review_erasure(self.log.erasure(), now.segment_bytes);
        let deletable_bytes = now.history.bytes_between(files.oldest_kept, now.from.lsn);
        let jobs = plan::checkpoints(&plan::Checkpoints {
            start: now.from.lsn,
            log_bytes: now.history.bytes_between(files.newest, now.from.lsn),
            frees_space: budget
                .is_some_and(|(sizes, budget)| sizes.wants_checkpoints(&budget, deletable_bytes)),
            erasure_boundary: self.dir.erasure_boundary(),
            ..files
        });
        if jobs.advance_log {
            self.dir.request_record();
        }
        if let Some(reason) = jobs.write {
            let written = self.checkpoint(&now, reason);
            self.write_error = written.as_ref().err().map(FileError::to_string);
            written.map_err(Failure::Write)?;
        }
        let erased =
            reviewed.and_then(|()| if jobs.keep_only_newest { self.keep_only_newest() } else { Ok(()) });
        erased.map_err(|error| {
            Failure::Delete(FileError::of("erase the log in", self.dir.path())(std::io::Error::other(error)))
        })
    }

    /// The observations that do not depend on the state. A checkpoint may have been quarantined, deleted or fetched since
    /// the last round.
    fn observe_files(&mut self) -> Result<plan::Checkpoints, FileError> {
        let checkpoints = list(self.dir.path())?;
        let start_of = |index: usize| checkpoints.get(index).map_or(Lsn::ZERO, |(lsn, _)| *lsn);
        let measure =
            || checkpoints.first().and_then(|(_, path)| inspect(path).ok()).map_or(0, |(_, info)| info.bytes);
        self.newest.store(start_of(0).get(), Relaxed);
        Ok(plan::Checkpoints {
            is_rw: self.is_rw,
            count: checkpoints.len(),
            newest: start_of(0),
            oldest_kept: start_of(CHECKPOINTS_KEPT - 1),
            newest_bytes: *self.newest_bytes.get_or_insert_with(measure),
            log_bytes_max: self.log_bytes,
            has_quarantined: !files_with(self.dir.path(), &[DAMAGED])?.is_empty(),
            requested: *self.dir.checkpoint_request.lock(),
            ..plan::Checkpoints::default()
        })
    }

    /// Deletes the other checkpoints and the log before the newest, once that is verified (X3).
    fn keep_only_newest(&self) -> Result<(), OpenError> {
        if let [(from, kept), older @ ..] = &list(self.dir.path())?[..] {
            verify(kept)?;
            older.iter().try_for_each(|(_, path)| remove_if_exists(path))?;
            sync_dir(self.dir.path())?;
            (self.sources.recycle)(*from)?;
        }
        Ok(())
    }

    /// Writes a checkpoint, unless the thread is stopped meanwhile.
    fn checkpoint(&mut self, metadata: &Metadata, reason: Reason) -> Result<(), FileError> {
        let began = Instant::now();
        let estimate = self.log.checkpoint_bytes();
        let written =
            write(self.dir.path(), metadata, &self.log, || (self.sources.whole)(), self.stop.flag())?;
        let Some(info) = written else { return Ok(()) };
        let estimate = estimate.max(self.log.checkpoint_bytes());
        self.dir.space.underestimate.store(info.bytes.saturating_sub(estimate), Relaxed);
        self.newest.store(info.from.lsn.get(), Relaxed);
        self.newest_bytes = Some(info.bytes);
        info!(from = %info.from.lsn, whole = %info.whole, bytes = info.bytes, shards = info.shards,
            took = ?rounded(began.elapsed()), ?reason,
            "checkpoint written"
        );
        Ok(())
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
