//! Comparing the archive with this node's log, and uploading what it lacks.
//!
//! A lifecycle rule or an operator can delete objects at any time. The node always has a checkpoint with the later
//! log, or the whole log, so it can make the latest state restorable again.

use headwater_protocol::{EpochStart, Lsn};
use headwater_wal::checkpoint;
use tokio::time::sleep;
use tracing::{info, warn};

use super::identity::Access;
use super::{Archiver, POLL_MAX, POLL_MIN};
use crate::ArchiveError;
use crate::contents::Contents;

impl Archiver {
    /// Fills the gaps before `end`, which defaults to the end of the archived log, and returns that end and
    /// the summary from before.
    pub(super) async fn repair(&self, end: Option<Lsn>) -> Result<(Lsn, Contents), ArchiveError> {
        let _exclusive = self.repairing.lock().await;
        let contents = self.claimed_summary().await?;
        let history = self.wal.history();
        self.archive_mode(&contents).await?;
        let base = contents.newest_base(history);
        let intact = if self.is_truncated(&contents, base) { Lsn::ZERO } else { self.place(base).0 };
        {
            // Only the checkpoint task, which passes `end`, knows that no checkpoint was uploaded since the listing.
            let mut health = self.health.lock();
            health.base = if end.is_some() { intact } else { health.base.max(intact) };
        }
        // Log before both the oldest object and the newest checkpoint was pruned, and stays deleted.
        let start = contents.log_start(history).map_or(base, |start| start.min(base));
        let end = end.unwrap_or_else(|| contents.log_end(history));
        let corrupt_end = self.health.lock().corrupt_end;
        for mut gap in contents.gaps(history, start.max(corrupt_end)..end) {
            if gap.end > self.wal.oldest() {
                warn!(from = %gap.start, to = %gap.end, "log is missing from the archive; uploading it again");
            }
            while self.place(gap.start).0 < gap.end {
                gap.start = self.upload_log(gap.clone()).await?;
            }
        }
        Ok((end, contents))
    }

    /// Waits until this RW may write to its directory, and returns the archive's summary as of then.
    async fn claimed_summary(&self) -> Result<Contents, ArchiveError> {
        loop {
            self.archive.check_directory().await?;
            let contents = self.summary().await?;
            let access = self.claim(&contents).await.inspect_err(|_| *self.archived_commit.lock() = None)?;
            if access == Access::Granted {
                return Ok(contents);
            }
            info!("archiving starts once enough ROs follow this RW");
            while !self.is_confirmed() {
                sleep(self.every.clamp(POLL_MIN, POLL_MAX)).await;
            }
        }
    }

    /// Omits what precedes this node's own log, if the latest state needs none of that.
    async fn summary(&self) -> Result<Contents, ArchiveError> {
        let (oldest, history) = (self.wal.oldest(), self.wal.history());
        let recent = self.without_truncated_layers(self.archive.summary(oldest).await?);
        let is_enough = recent.newest_base(history) >= oldest
            && recent.log_start(history).is_some_and(|start| start <= oldest);
        if is_enough || oldest == Lsn::ZERO {
            Ok(recent)
        } else {
            Ok(self.without_truncated_layers(self.archive.summary(Lsn::ZERO).await?))
        }
    }

    /// Whether this node has the checkpoint at `from`, and no archived copy has its size.
    fn is_truncated(&self, contents: &Contents, from: Lsn) -> bool {
        let local = checkpoint::list(self.wal.dir().path()).unwrap_or_default();
        let size = local.iter().find(|(lsn, _)| *lsn == from).and_then(|(_, file)| file.metadata().ok());
        let mut copies = contents.checkpoints_of(self.wal.history()).filter(|copy| copy.from == from);
        size.is_some_and(|size| copies.all(|copy| copy.bytes != size.len()))
    }

    pub(super) fn epoch(&self) -> &EpochStart {
        self.wal.history().current().expect("an open log has a current epoch")
    }
}
