//! Comparing the archive with this node's log, and uploading what it lacks.
//!
//! A lifecycle rule or an operator can delete objects at any time. The node always has a checkpoint with the later
//! log, or the whole log, so it can make the latest state restorable again.

use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::{EpochStart, Lsn};
use headwater_wal::{LogIdentity, checkpoint};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use tracing::warn;

use super::Archiver;
use crate::contents::Contents;
use crate::names::{EpochDir, ObjectName};
use crate::{ArchiveError, Log};

impl Archiver {
    /// Fills the gaps before `end`, which defaults to the end of the archived log, and returns that end and
    /// the summary from before.
    pub(super) async fn repair(&self, end: Option<Lsn>) -> Result<(Lsn, Contents), ArchiveError> {
        let _exclusive = self.repairing.lock().await;
        self.archive.check_directory().await?;
        let (contents, history) = (self.summary().await?, self.wal.history());
        let (log, is_corrupt) = match self.archive.newest_log(&contents).await {
            Err(ArchiveError::History { .. }) => (None, true),
            log => (log?, false),
        };
        self.check_owner(&contents, log.as_ref())?;
        self.check_branch(&contents, log.as_ref());
        let has_diverged = self.health.lock().divergence.is_some();
        if has_diverged && self.store.is_shared() && log.is_some_and(|log| !self.is_continued_by(&log)) {
            // A2: a prune follows the other branch, which does not need the same layers.
            self.put(&self.archive.hold_path(), format!("{}\n", EpochDir::of(self.epoch())).into()).await?;
        }
        if is_corrupt || contents.of(self.epoch()).is_none_or(|objects| objects.history.is_none()) {
            self.upload_history().await?;
        }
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

    /// Whether this epoch's `history.json` exists. It is the epoch's oldest object, so expiry by age deletes it first.
    pub(super) async fn has_history(&self) -> Result<bool, ArchiveError> {
        let path = self.history_path();
        match self.archive.store.head(&path).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(ArchiveError::store("read", &path)(error)),
        }
    }

    /// Whether this node has the checkpoint at `from`, and no archived copy has its size.
    fn is_truncated(&self, contents: &Contents, from: Lsn) -> bool {
        let local = checkpoint::list(self.wal.dir().path()).unwrap_or_default();
        let size = local.iter().find(|(lsn, _)| *lsn == from).and_then(|(_, file)| file.metadata().ok());
        let mut copies = contents.checkpoints_of(self.wal.history()).filter(|copy| copy.from == from);
        size.is_some_and(|size| copies.all(|copy| copy.bytes != size.len()))
    }

    /// Reports a forced promotion or a rollback that left another branch as the archive's newest. Uploads continue,
    /// because they count once the operator moves that branch away.
    fn check_branch(&self, contents: &Contents, newest: Option<&Log>) {
        let ours = self.wal.history();
        let is_ahead = contents.log_end(ours) > self.wal.appended();
        let other =
            newest.filter(|log| is_ahead || (log.history.epoch() >= ours.epoch() && log.history != *ours));
        let error =
            other.map(|log| self.archive.diverged(EpochDir::of(self.epoch()), &log.history).to_string());
        let previous = std::mem::replace(&mut self.health.lock().divergence, error.clone());
        if let (None, Some(error)) = (previous, error) {
            warn!(error, "the archive has diverged from this RW's log");
        }
    }

    /// Whether a later RW has all that this one has committed, as after an ordinary failover. A stale RW that restarts
    /// has an epoch of its own, but commits nothing in it.
    fn is_continued_by(&self, log: &Log) -> bool {
        let [ours, theirs] =
            [self.wal.history(), &log.history].map(|history| Lineage::new(log.cluster_id, history.clone()));
        log.history.epoch() > self.wal.epoch() && ours.shares(&theirs, self.wal.published())
    }

    fn check_owner(&self, contents: &Contents, newest: Option<&Log>) -> Result<(), ArchiveError> {
        let has_our_epoch = || self.wal.history().0.iter().any(|epoch| contents.of(epoch).is_some());
        let found = match (newest, contents.dirs.keys().next_back()) {
            (Some(log), _) if log.cluster_id != self.wal.cluster_id() => {
                format!("{} ({})", log.cluster, log.cluster_id)
            }
            (None, Some(dir)) if !has_our_epoch() => format!("of node {}", dir.node),
            _ => return Ok(()),
        };
        let expected = format!("{} ({})", self.wal.cluster(), self.wal.cluster_id());
        Err(ArchiveError::OtherCluster { found, expected })
    }

    async fn upload_history(&self) -> Result<(), ArchiveError> {
        let LogIdentity { cluster, cluster_id, segment_bytes, history, .. } = self.wal.identity();
        let path = self.history_path();
        let json = serde_json::to_vec_pretty(&Log { cluster, cluster_id, segment_bytes, history })
            .map_err(|source| ArchiveError::History { object: path.to_string(), source })?;
        self.put(&path, json.into()).await
    }

    fn history_path(&self) -> Path {
        self.archive.path(EpochDir::of(self.epoch()), ObjectName::History)
    }

    pub(super) fn epoch(&self) -> &EpochStart {
        self.wal.history().current().expect("an open log has a current epoch")
    }
}
