//! Starts and stops a role's storage threads, in the order that they need.

use std::sync::Arc;

use headwater_archive::Archive;
use headwater_node::config::Switch;
use headwater_node::{Host, Stop};
use headwater_protocol::Lsn;
use headwater_protocol::status::{ErasureStatus, HistoryStatus};
use headwater_shard_log::ShardLog;
use headwater_wal::checkpoint::{Checkpointer, Metadata, Sources};
use headwater_wal::layers::{self, LayerStore, Maintenance, Progress, Worker};
use headwater_wal::{DataDir, FileError, OpenError, RecentLog};

use crate::{LogPrefix, Sender, Upkeep};

/// The most corrupt layers that the status of an erasure names.
const CORRUPT_FILES_MAX: usize = 20;

/// What the storage threads need to know of a role's log.
pub trait Role: Send + Sync + 'static {
    /// Whether the node is the RW, which alone rewrites and scrubs offloaded layers (A3).
    fn is_rw(&self) -> bool;

    /// The log that feeds read.
    fn recent(&self) -> &RecentLog;

    /// The state's positions. `None` while it may have uncommitted records.
    fn progress(&self) -> Option<Progress>;

    /// An upper bound on the LSNs that the state has applied.
    fn newest(&self) -> Lsn;

    /// What the node has committed, applied and flushed.
    fn durable_log(&self) -> Option<LogPrefix>;

    /// Where a checkpoint would start now. `None` if none may be written.
    fn checkpoint_start(&self) -> Option<Metadata>;

    /// Deletes the log before this LSN, except what replicas or the archive may still need.
    fn delete_log(&self, before: Lsn) -> Result<(), FileError>;
}

/// A node's state, with the layers that hold its evicted entries.
#[derive(Clone)]
pub struct Storage {
    log: Arc<ShardLog>,
    layers: Option<Arc<LayerStore>>,
}

impl Storage {
    /// The storage of a recovered state. This is the one place where the product recovers the type of its store.
    pub fn of(log: &Arc<ShardLog>) -> Storage {
        Storage { log: log.clone(), layers: LayerStore::of(log) }
    }

    /// `None` if the state keeps all entries in memory.
    pub fn layers(&self) -> Option<&Arc<LayerStore>> {
        self.layers.as_ref()
    }

    /// The status of the layers. It does not touch the disk.
    pub fn status(&self) -> Option<HistoryStatus> {
        layers::status(&self.log, self.layers.as_deref())
    }

    /// The progress of the last erasure, if there was one. It does not touch the disk.
    pub fn erasure(&self, dir: Option<&DataDir>) -> Option<ErasureStatus> {
        let mut status = ErasureStatus {
            lsn: Some(self.log.erasure()).filter(|lsn| *lsn > Lsn::ZERO)?,
            ..ErasureStatus::default()
        };
        let (is_done, mut copies) = dir.map_or((true, Vec::new()), |dir| dir.erasure_progress(status.lsn));
        let layers = self.layers.as_deref().map(LayerStore::layers).unwrap_or_default();
        let earlier = layers.iter().filter(|layer| layer.precedes_erasure(status.lsn));
        let (corrupt, valid): (Vec<_>, Vec<_>) = earlier.partition(|layer| layer.is_corrupt());
        let corrupt = corrupt.iter().filter(|layer| layer.bytes > 0 || layer.is_offloaded());
        copies.extend(corrupt.take(CORRUPT_FILES_MAX).map(|layer| layer.path.clone()));
        status.history_files = valid.len() as u64;
        status.log_pending = !is_done;
        status.copies = copies.iter().map(|path| path.display().to_string()).collect();
        Some(status)
    }

    /// Serves the layers to other nodes until `stop`.
    pub fn sender(&self, stop: &Stop) -> Sender {
        Sender::new(self.layers.clone(), stop.clone())
    }

    /// Evicts and compacts on the calling thread. `None` without layers.
    pub fn worker(&self, progress: impl Fn() -> Option<Progress> + Send + Sync + 'static) -> Option<Worker> {
        Some(Worker::with_store(&self.log, self.layers.as_ref()?, progress))
    }

    /// Starts the disk budget (W12). An RW calls it before it preallocates its log.
    pub fn set_budget(&self, host: &Host, dir: &DataDir) {
        dir.set_budget(&self.log, self.layers.as_ref(), host.common.disk_headroom.bytes_or(0));
    }

    /// Starts all threads. Call it before the role applies records, because applying may wait for an eviction (H6).
    pub fn start(
        &self,
        host: &Host,
        dir: Option<&Arc<DataDir>>,
        archive: Option<Archive>,
        role: Arc<dyn Role>,
    ) -> Result<Running, OpenError> {
        let mut running = Running::default();
        role.recent().set_window(if host.common.feed_wal == Switch::On {
            host.common.checkpoint_bytes.as_u64().max(1)
        } else {
            0
        });
        if let Some(dir) = dir {
            self.set_budget(host, dir);
            let is_rw = role.is_rw();
            let [log, start, newest, delete] = [(); 4].map(|()| role.clone());
            if is_rw {
                // Delete the files of a rebuild that a promotion interrupted. A failure only wastes disk space.
                let _ = dir.staging().discard();
            }
            // This attaches the archive, which compaction reads.
            running.upkeep =
                Upkeep::spawn(host, dir, self.layers.clone(), archive, is_rw, move || log.durable_log())?;
            let sources = Sources {
                about: Box::new(move || start.checkpoint_start()),
                whole: Box::new(move || newest.newest()),
                recycle: Box::new(move |before| {
                    delete.recent().start_at(before);
                    delete.delete_log(before)
                }),
            };
            let log_bytes = host.common.checkpoint_bytes.as_u64();
            running.checkpointer =
                Some(Checkpointer::spawn_for_role(dir.clone(), self.log.clone(), log_bytes, sources, is_rw)?);
        }
        running.maintenance = self.worker(move || role.progress()).map(Worker::spawn).transpose()?;
        Ok(running)
    }
}

/// The storage threads of one role. Dropping this stops them.
#[derive(Default)]
#[must_use = "dropping it stops the threads"]
pub struct Running {
    checkpointer: Option<Checkpointer>,
    maintenance: Option<Maintenance>,
    upkeep: Upkeep,
}

impl Running {
    /// Ends checkpoints and the deletion of log, before the role closes that log. Eviction continues for the last records.
    pub fn stop_checkpoints(&mut self) {
        self.checkpointer = None;
    }

    /// Waits for all threads, which can take as long as a slow disk. The log may then be recovered or quarantined.
    pub fn stop(self) {
        drop(self);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // A6: fail the reads of the archive before the fields join their threads, which may wait for one.
        self.upkeep.cancel();
    }
}
