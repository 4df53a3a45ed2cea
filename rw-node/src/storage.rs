//! Describes the RW's log to its storage threads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_archive::Archiver;
use headwater_protocol::{Error, Lsn};
use headwater_storage::{LogPrefix, Role};
use headwater_wal::checkpoint::Metadata;
use headwater_wal::layers::Progress;
use headwater_wal::{FileError, RecentLog, Wal};
use tracing::warn;

use crate::replication::replicas::Replicas;
use crate::service::Rw;
use crate::write::commit::Committer;
use crate::write::condition::CommitCondition;
use crate::write::writer::{Decided, Writer};

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// A larger record would delay the clients' writes.
const PADDING_BYTES_MAX: u64 = 256 << 10;

/// Logs records whenever the checkpointer needs them to free disk space (W12) or to erase (X3). Runs until it is dropped.
pub(crate) async fn advance_log(rw: &Arc<Rw>) {
    loop {
        rw.wal.dir().needs_record().await;
        // After a failure, the checkpointer asks again.
        let error = advance(rw).await.err().map(|error| error.to_string());
        let previous = std::mem::replace(&mut *rw.advance_error.lock(), error.clone());
        if let (None, Some(error)) = (previous, error) {
            warn!(%error, "cannot advance the log to delete its start; retrying");
        }
    }
}

async fn advance(rw: &Arc<Rw>) -> Result<(), Error> {
    while let Some(bytes @ 1..) = rw.wal.dir().erasure_boundary().map(|lsn| lsn.since(rw.wal.appended())) {
        let bytes = bytes.min(rw.wal.ring().bytes() / 16).min(PADDING_BYTES_MAX) as usize;
        commit(rw, move |writer, condition| writer.pad(bytes, condition)).await?;
    }
    if rw.wal.appended() == rw.wal.published() {
        commit(rw, Writer::repeat_format).await?;
    }
    Ok(())
}

/// Commits a record in the default mode.
async fn commit(
    rw: &Arc<Rw>,
    decide: impl FnOnce(&Writer, CommitCondition) -> Decided + Send + 'static,
) -> Result<(), Error> {
    let handled = rw.schedule_decision(false, None, Instant::now() + RECORD_TIMEOUT, decide);
    rw.wal.wake_flusher();
    handled.reply().await.error().cloned().map_or(Ok(()), Err)
}

pub(crate) struct RwLog {
    pub(crate) wal: Arc<Wal>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) replicas: Arc<Replicas>,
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
        self.committer.recent()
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
        self.committer.checkpoint_start().map(|start| self.wal.identity().metadata(start))
    }

    fn delete_log(&self, before: Lsn) -> Result<(), FileError> {
        let bound = self.wal.history().back(self.wal.appended(), self.keep_bytes);
        let archived = self.archiver.as_ref().map(|archiver| archiver.archived());
        // X3: a replica that lags behind an erasure is rebuilt.
        let erased = self.wal.dir().erasure_boundary().unwrap_or_default();
        let needed = self.replicas.needed_from().map(|lsn| lsn.max(erased)).into_iter().chain(archived).min();
        self.wal.delete_segments(before.min(needed.map_or(before, |needed| needed.max(bound))))
    }
}
