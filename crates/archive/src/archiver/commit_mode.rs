//! Records the epoch's commit mode before any of its log, and again once it is pinned (F21).

use bytes::Bytes;
use headwater_wal::StoredMode;

use super::Archiver;
use crate::contents::Contents;
use crate::names::EpochDir;
use crate::{ArchiveError, blocking};

impl Archiver {
    /// Uploads the mode unless `contents` has it. The archive must be [claimed](Archiver::claim).
    pub(super) async fn archive_mode(&self, contents: &Contents) -> Result<(), ArchiveError> {
        let Some(commit) = self.archived_commit.lock().or(self.commit) else { return Ok(()) };
        let listed = contents.modes.get(&EpochDir::of(self.epoch()));
        if !listed.is_some_and(|objects| objects.iter().any(|object| object.commit == Some(commit))) {
            self.upload_mode(commit).await?;
        }
        self.archived_commit.lock().get_or_insert(commit);
        Ok(())
    }

    /// `headwater commit-mode` pins the current mode without a new epoch or a record, so this polls for it.
    pub(super) async fn archive_pin(&self) -> Result<(), ArchiveError> {
        let Some(archived) = self.archived_commit.lock().filter(|commit| !commit.pinned) else {
            return Ok(());
        };
        let pinned = StoredMode::new(archived.mode, true);
        let dir = self.wal.dir().clone();
        if blocking(move || StoredMode::of(&dir)).await? == Some(pinned) {
            self.upload_mode(pinned).await?;
            *self.archived_commit.lock() = Some(pinned);
        }
        Ok(())
    }

    async fn upload_mode(&self, commit: StoredMode) -> Result<(), ArchiveError> {
        self.put(&self.archive.mode_path(EpochDir::of(self.epoch()), commit), Bytes::new()).await
    }
}
