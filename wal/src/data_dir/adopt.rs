//! Replaces a directory's log with a checkpoint from another node.
//!
//! The old log's files can contradict the checkpoint, so recovery must never see both. Renaming the checkpoint to
//! `<from LSN>.adopting` commits the change. If the rest is interrupted, opening the directory repeats it.

use std::fs;
use std::path::Path;

use headwater_protocol::Lsn;

use super::{DataDir, files_with};
use crate::checkpoint::{self, About};
use crate::error::{FileError, OpenError};
use crate::marker;
use crate::segment::{SEGMENT_EXTENSION, remove_if_there, sync_dir};

/// Extension of a checkpoint that is replacing the log.
pub(super) const ADOPTING: &str = "adopting";

impl DataDir {
    /// Installs `file`, a complete and durable checkpoint from elsewhere, in place of this node's log. After a crash,
    /// the directory opens with either the whole old log or the checkpoint. May be repeated after an error.
    pub fn adopt(&self, file: &Path, about: &About) -> Result<(), OpenError> {
        let staged = self.path.join(checkpoint::file_name(about.from.lsn)).with_extension(ADOPTING);
        if !staged.exists() {
            // An older release must stop at the node file: it would treat the checkpoint as corrupt.
            self.raise_format(checkpoint::format(file)?)?;
            fs::rename(file, &staged).map_err(FileError::of("rename a file to", &staged))?;
        }
        Ok(self.complete_adoption()?)
    }

    pub(super) fn complete_adoption(&self) -> Result<(), FileError> {
        for staged in files_with(&self.path, &[ADOPTING])? {
            let from = staged.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            let Some(from) = from.map(Lsn::new) else { continue };
            tracing::info!(%from, "replacing the log with a fetched checkpoint");
            sync_dir(&self.path)?;
            for file in files_with(&self.path, &[SEGMENT_EXTENSION, "checkpoint"])? {
                remove_if_there(&file)?;
            }
            marker::remove(&self.path)?;
            // This also flushes the deletions.
            self.set_origin(from)?;
            let path = self.path.join(checkpoint::file_name(from));
            fs::rename(&staged, &path).map_err(FileError::of("rename a file to", &path))?;
            sync_dir(&self.path)?;
        }
        Ok(())
    }
}
