//! The options and the result of a restore from any source.

use std::path::Path;

use headwater_protocol::CommitMode;
use headwater_wal::{OpenError, StoredMode};

use super::{Salvaged, Until};
use crate::{Archive, ArchiveError};

/// What to restore, and where to.
#[derive(Clone, Copy, Debug)]
pub struct RestoreRequest<'a> {
    /// The new data directory, which must hold no log.
    pub dir: &'a Path,
    /// The archive that receives the history files instead.
    pub offload_to: Option<&'a Archive>,
    /// Which state is restored.
    pub until: Until,
    /// Accepts losses if no complete restore exists.
    pub salvage: bool,
    /// Replaces the source's commit mode, and is pinned.
    pub commit: Option<CommitMode>,
}

/// The result of a [`RestoreRequest`].
#[derive(Debug)]
pub struct RestoreOutcome {
    /// What was restored. Only a salvage has losses.
    pub data: Salvaged,
    /// The new cluster's commit mode. Without one, its RW's setting decides.
    pub commit: Option<StoredMode>,
    /// What the operator should check.
    pub warnings: Vec<String>,
}

impl<'a> RestoreRequest<'a> {
    /// A complete restore of the latest state into `dir`.
    pub fn new(dir: &'a Path) -> RestoreRequest<'a> {
        RestoreRequest { dir, offload_to: None, until: Until::End, salvage: false, commit: None }
    }

    /// Restores `archive` for the RW of a new cluster, in the commit mode of that point if the archive records it.
    ///
    /// Every byte is verified, and from log format 3 on, older entries go to history files instead of memory.
    /// `progress` receives the bytes fetched and their total. If a time is ambiguous, the likeliest point is restored,
    /// and the reasons are returned too.
    ///
    /// A salvage accepts losses if no complete restore exists. A range without a valid history file becomes a missing file
    /// of the new cluster, so reads of its entries fail (H7). Replay ends at corrupt or missing log, unless a later
    /// checkpoint passes it.
    ///
    /// The original cluster may still run or return, with other records at the same LSNs (E2). A new cluster
    /// id keeps their nodes and archives apart. With only a new epoch, like a PostgreSQL timeline, the
    /// original's ROs would quarantine their newer state.
    pub async fn restore_archive(
        self,
        archive: &Archive,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<RestoreOutcome, ArchiveError> {
        if self.salvage {
            archive.salvage(self, progress).await
        } else {
            archive.restore_completely(self, progress).await
        }
    }

    /// The requested mode, or else the `recorded` one. Only a salvage continues if that is corrupt.
    pub(super) fn choose_mode(
        &self,
        warnings: &mut Vec<String>,
        recorded: impl FnOnce(&mut Vec<String>) -> Result<Option<StoredMode>, ArchiveError>,
    ) -> Result<Option<StoredMode>, ArchiveError> {
        if let Some(mode) = self.commit {
            return Ok(Some(StoredMode::new(mode, true)));
        }
        let why = match recorded(warnings) {
            Ok(None) => "the backup does not record it".into(),
            Err(error @ ArchiveError::Open(OpenError::SmallFile { .. })) if self.salvage => error.to_string(),
            recorded => return recorded,
        };
        warnings.push(format!(
            "the commit mode was not restored: {why}. Unless the RW has a `commit` setting, the mode is auto"
        ));
        Ok(None)
    }
}
