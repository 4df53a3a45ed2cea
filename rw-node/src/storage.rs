//! Describes the RW's log to its storage threads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_archive::Archiver;
use headwater_protocol::Lsn;
use headwater_storage::{LogPrefix, Role};
use headwater_wal::checkpoint::Metadata;
use headwater_wal::layers::Progress;
use headwater_wal::{FileError, RecentLog, Wal};

use crate::service::Rw;
use crate::write::commit::Committer;
use crate::write::writer::Writer;

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Logs a record whenever the checkpointer needs one to free disk space (W12). Runs until it is dropped.
pub(crate) async fn advance_log(rw: &Arc<Rw>) {
    loop {
        rw.wal.dir().needs_record().await;
        if rw.wal.appended() == rw.wal.published() {
            let handled =
                rw.schedule_decision(false, None, Instant::now() + RECORD_TIMEOUT, Writer::repeat_format);
            rw.wal.wake_flusher();
            // After a failure, the checkpointer asks again.
            handled.reply().await;
        }
    }
}

pub(crate) struct RwLog {
    pub(crate) wal: Arc<Wal>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) archiver: Option<Arc<Archiver>>,
    /// The most log that is kept for replicas and the archiver.
    pub(crate) keep_bytes: u64,
}

impl RwLog {
    /// Whatever the RW has committed is on its disk. `None` until the ROs have confirmed the recovered log.
    fn committed(&self) -> Option<Lsn> {
        self.committer.is_confirmed().then(|| self.committer.published_after_batch())
    }
}

impl Role for RwLog {
    fn is_rw(&self) -> bool {
        true
    }

    fn recent(&self) -> &RecentLog {
        &self.committer.recent
    }

    fn progress(&self) -> Option<Progress> {
        self.committed().map(|committed| Progress::new(committed, committed, committed))
    }

    fn newest(&self) -> Lsn {
        // Not the flushed LSN: the next RW may lack uncommitted records, and this node would have to resynchronize.
        self.committer.published_after_batch()
    }

    fn durable_log(&self) -> Option<LogPrefix> {
        Some(LogPrefix::new(self.committed()?, self.wal.identity()))
    }

    fn checkpoint_start(&self) -> Option<Metadata> {
        // No checkpoint until the ROs have confirmed the recovered log, because a failover could still lose its records.
        self.committer.is_confirmed().then(|| self.wal.identity().metadata(self.committer.last()))
    }

    fn delete_log(&self, before: Lsn) -> Result<(), FileError> {
        let bound = self.wal.history().back(self.wal.appended(), self.keep_bytes);
        let archived = self.archiver.as_ref().map(|archiver| archiver.archived());
        let needed = self.committer.replicas.needed_from().into_iter().chain(archived).min();
        self.wal.delete_segments(before.min(needed.map_or(before, |needed| needed.max(bound))))
    }
}
