//! The RW's archiver: uploads committed log, layers and checkpoints, and replaces what disappears from the archive.

mod audit;
mod commit_mode;
mod erasure;
mod health;
mod identity;
mod layers;
mod repair;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::status::ArchiveStatus;
use headwater_protocol::{EpochStart, Lsn};
use headwater_shard_log::ShardLog;
use headwater_wal::layers::LayerStore;
use headwater_wal::{RangeVerifier, StoredMode, Wal, checkpoint};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::health::{Health, Task};
use self::layers::Inventory;
pub(crate) use self::upload::put_file;
use crate::names::OBJECT_BYTES;
use crate::{Archive, ArchiveError};

/// Bounds of the interval at which the archiver checks for new log and checkpoints.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_secs(1);
/// The archiver checks that the archive is reachable once per upload interval, but at least this often. Each
/// such probe is one small request.
const PROBE_MAX: Duration = Duration::from_secs(60);
/// After this many probes, the archive is listed again.
const PROBES_PER_AUDIT: u32 = 60;
/// The same while an object is unreadable or the archive has diverged, so that the problem ends soon after its cause.
const PROBES_PER_FAILED_AUDIT: u32 = 6;
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(5);

/// Archives the log and checkpoints of an RW.
pub struct Archiver {
    archive: Archive,
    wal: Arc<Wal>,
    store: Arc<LayerStore>,
    state: Option<Arc<ShardLog>>,
    every: Duration,
    /// The mode with which the epoch started. The data directory has the next epoch's before this is dropped.
    commit: Option<StoredMode>,
    /// What the archive has of it. `None` unless the archive is known to be this RW's (A7).
    archived_commit: Mutex<Option<StoredMode>>,
    archived: watch::Sender<Lsn>,
    /// Set to upload without waiting for the interval.
    hurry: watch::Sender<bool>,
    health: Mutex<Health>,
    verifier: Mutex<RangeVerifier>,
    /// Held during a repair, so that the two tasks do not upload the same objects.
    repairing: tokio::sync::Mutex<()>,
}

impl Archiver {
    /// Creates an archiver that uploads committed log at the interval `every`, and each new checkpoint.
    pub fn new(archive: Archive, wal: Arc<Wal>, every: Duration) -> Archiver {
        Archiver {
            archive,
            // An RW does not start with a state that it cannot parse.
            commit: StoredMode::of(wal.dir()).ok().flatten(),
            archived_commit: Mutex::default(),
            wal,
            store: Arc::default(),
            state: None,
            every,
            archived: watch::Sender::new(Lsn::ZERO),
            hurry: watch::Sender::new(false),
            health: Mutex::default(),
            verifier: Mutex::default(),
            repairing: tokio::sync::Mutex::default(),
        }
    }

    /// Also archives the history files of `store`. Without them, no checkpoint that needs any is archived.
    #[must_use]
    pub fn with_layers(self, store: Arc<LayerStore>) -> Archiver {
        Archiver { store, ..self }
    }

    /// The end of the archived log, or zero until it is known. The node need not retain earlier log for the archive.
    pub fn archived(&self) -> Lsn {
        *self.archived.borrow()
    }

    /// The archive's lag and current failure, if any. An RW that starts during an outage counts the lag from
    /// its own start, and reports a gap only once it has deleted log of its own epoch.
    pub fn status(&self) -> ArchiveStatus {
        let mut status = self.health.lock().status(self.archived(), Instant::now());
        status.interval_ms = self.every.as_millis() as u64;
        status
    }

    /// Uploads all committed log without delay, and waits until it can be restored.
    ///
    /// An RW that has not committed the start of its epoch uploads nothing (A7).
    pub async fn finish(&self) {
        if !self.is_confirmed() {
            return warn!(
                "too few ROs have followed this RW, so it has archived nothing; the next RW continues the archive"
            );
        }
        let end = self.wal.published();
        self.hurry.send_replace(true);
        // Cannot fail, because `self` owns the sender.
        let _ = self.archived.subscribe().wait_for(|archived| *archived >= end).await;
        if let Err(error) = self.archive_pin().await {
            warn!(%error, "cannot archive the commit mode");
        }
        while self.status().has_gap {
            sleep(POLL_MIN).await;
        }
    }

    /// Archives for as long as the future is polled, and retries after failures.
    ///
    /// If the node deletes log during an outage, the archive has a gap until the next checkpoint.
    pub async fn run(&self) -> ! {
        tokio::select! {
            never = self.retrying(Task::Log, || self.archive_log()) => never,
            never = self.retrying(Task::Checkpoints, || self.archive_checkpoints()) => never,
            never = self.track_lag() => never,
        }
    }

    async fn archive_log(&self) -> Result<!, ArchiveError> {
        let (mut at, _) = self.repair(None).await?;
        if !self.health.lock().is_failing(Task::Log) {
            info!(from = %at, "archiving the log");
        }
        self.archived.send_replace(at);
        let mut hurry = self.hurry.subscribe();
        let mut uploaded = Instant::now();
        loop {
            // Only committed log: a promotion may discard the rest.
            let committed = self.wal.published();
            let (next, epoch) = self.place(at);
            let is_due = committed.since(next) >= OBJECT_BYTES
                || epoch.epoch < self.wal.epoch()
                || next < self.wal.dir().erasure_boundary().unwrap_or_default()
                || uploaded.elapsed() >= self.every
                || self.health.lock().needs_log_from(next);
            let is_due = *hurry.borrow_and_update() || is_due;
            if next < committed && is_due {
                at = self.upload_log(at..committed).await?;
                uploaded = Instant::now();
                self.archived.send_replace(at);
            } else {
                let _ = timeout(self.every.clamp(POLL_MIN, POLL_MAX), hurry.changed()).await;
            }
            self.report(Task::Log, None);
        }
    }

    /// Uploads new layers and checkpoints, and audits the archive so that an idle cluster also notices a loss.
    async fn archive_checkpoints(&self) -> Result<!, ArchiveError> {
        let mut sampled_to = audit::SampledTo::default();
        loop {
            let (_, summary) = self.repair(Some(self.archived())).await?;
            let mut inventory = self.inventory(&summary);
            // Retries come too often for an audit each.
            if !self.health.lock().is_failing(Task::Checkpoints) {
                self.report(Task::Audit, self.audit(&summary, &mut sampled_to).await.err().as_ref());
            }
            let is_failing = self.health.lock().needs_operator();
            for _ in 0..if is_failing { PROBES_PER_FAILED_AUDIT } else { PROBES_PER_AUDIT } {
                let probe_at = Instant::now() + self.every.clamp(POLL_MIN, PROBE_MAX);
                loop {
                    self.archive_pin().await?;
                    self.archive_new_checkpoint(&mut inventory).await?;
                    self.archive_layers(&mut inventory).await?;
                    self.supersede_erased(&mut inventory).await?;
                    self.report(Task::Checkpoints, None);
                    sleep(self.every.clamp(POLL_MIN, POLL_MAX)).await;
                    if Instant::now() >= probe_at {
                        break;
                    }
                }
                if !self.has_history().await? {
                    break;
                }
            }
        }
    }

    async fn archive_new_checkpoint(&self, inventory: &mut Inventory) -> Result<(), ArchiveError> {
        let Some((from, file)) = checkpoint::list(self.wal.dir().path())?.into_iter().next() else {
            return Ok(());
        };
        let (base, _) = self.place(from);
        if base > self.health.lock().base
            && self.is_intact(from, &file).await?
            && self.upload_checkpoint(&file, inventory).await?
        {
            self.health.lock().base = base;
        }
        Ok(())
    }

    /// Runs apart from the uploads, so lag and gaps also show while one hangs or fails.
    async fn track_lag(&self) -> ! {
        loop {
            self.health.lock().sample(self.wal.published(), self.archived(), Instant::now());
            // Before the archive has been listed, only this epoch's log is known to be missing from it.
            let archived = Some(self.archived()).filter(|lsn| *lsn > Lsn::ZERO).unwrap_or(self.epoch().start);
            let (oldest, (next, _)) = (self.wal.oldest(), self.place(archived));
            if next < oldest {
                self.skip(next, oldest);
            }
            sleep(POLL_MAX).await;
        }
    }

    /// Restarts a task whenever it fails.
    async fn retrying<F: Future<Output = Result<!, ArchiveError>>>(
        &self,
        task: Task,
        run: impl Fn() -> F,
    ) -> ! {
        loop {
            let Err(error) = run().await;
            self.report(task, Some(&error));
            sleep(RETRY).await;
        }
    }

    /// Sets a task's current failure, and logs each new cause once.
    fn report(&self, task: Task, error: Option<&ArchiveError>) {
        let has_changed = self.health.lock().set_error(task, error);
        match (task, error) {
            _ if !has_changed => {}
            (_, None) => info!(?task, "the archive has recovered"),
            (Task::Log, Some(error)) => warn!(%error, "cannot archive the log; retrying"),
            (Task::Checkpoints, Some(error)) => {
                warn!(%error, "cannot archive or check the checkpoints; retrying")
            }
            (Task::Verification, Some(error)) => warn!(%error, "not archiving a corrupt checkpoint"),
            (Task::Layers, Some(error)) => {
                warn!(%error, "cannot archive a history file until it is repaired")
            }
            (Task::Audit, Some(error)) => warn!(%error, "cannot read an object that a restore needs"),
        }
    }

    /// The position of the first byte of log at or after `at`, and its epoch.
    fn place(&self, at: Lsn) -> (Lsn, &EpochStart) {
        self.wal.history().place(at).expect("an open log has a current epoch")
    }
}
