//! Replaces a directory's log with a checkpoint from another node.
//!
//! The old log's files can contradict the checkpoint, so recovery must never see both. Renaming the checkpoint to
//! `<from LSN>.adopting` commits the change. If the rest is interrupted, opening the directory repeats it.
//!
//! Recovery treats the horizons in `history/` as committed, and the old log does not reach those of the checkpoint's
//! layers. So they are staged before that rename, and enter `history/` after it (H5, H8).

use std::fs;
use std::path::{Path, PathBuf};

use headwater_protocol::Lsn;

use super::DataDir;
use crate::checkpoint::{self, Metadata};
use crate::error::{FileError, OpenError};
use crate::layers::{self, LayerStore, Limits, Staging};
use crate::marker;
use crate::segment::{SEGMENT_EXTENSION, files_with, remove_if_exists, sync_dir};

/// Extension of a checkpoint that is replacing the log.
pub(super) const ADOPTING: &str = "adopting";
/// Extension of the directory that holds a fetched checkpoint's layers until it is adopted.
pub(super) const STAGED: &str = "staged";

impl DataDir {
    /// The layers for the next checkpoint that is [adopted](DataDir::adopt).
    pub fn staging(&self) -> Staging {
        Staging::at(self.path.join(layers::DIRECTORY).with_extension(STAGED))
    }

    /// Installs `file`, a complete and durable checkpoint from elsewhere, in place of this node's log. After a crash,
    /// the directory opens with either the whole old log or the checkpoint. May be repeated after an error.
    pub fn adopt(&self, file: &Path, metadata: &Metadata) -> Result<(), OpenError> {
        self.adopt_into(None, file, metadata).map(drop)
    }

    /// Like [`DataDir::adopt`], for a directory whose `store` is in use and [paused](LayerStore::pause).
    /// Returns the checkpoint's new path.
    pub fn adopt_into(
        &self,
        store: Option<&LayerStore>,
        file: &Path,
        metadata: &Metadata,
    ) -> Result<PathBuf, OpenError> {
        let path = self.path.join(checkpoint::file_name(metadata.from.lsn));
        let staged = path.with_extension(ADOPTING);
        if !staged.exists() {
            self.staging().flush()?;
            fs::rename(file, &staged).map_err(FileError::of("rename a file to", &staged))?;
        }
        self.complete_adoption(store)?;
        Ok(path)
    }

    pub(super) fn complete_adoption(&self, store: Option<&LayerStore>) -> Result<(), FileError> {
        for staged in files_with(&self.path, &[ADOPTING])? {
            let from = staged.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
            let Some(from) = from.map(Lsn::new) else { continue };
            tracing::info!(%from, "replacing the log with a fetched checkpoint");
            sync_dir(&self.path)?;
            for file in files_with(&self.path, &[SEGMENT_EXTENSION, "checkpoint", "flushed"])? {
                remove_if_exists(&file)?;
            }
            marker::remove(&self.path)?;
            // `set_origin` flushes the directory, which makes the deletions above durable too.
            self.set_origin(from)?;
            self.adopt_layers(store, &staged)?;
            let path = self.path.join(checkpoint::file_name(from));
            fs::rename(&staged, &path).map_err(FileError::of("rename a file to", &path))?;
            sync_dir(&self.path)?;
        }
        Ok(())
    }

    /// Moves the staged layers that the checkpoint needs, and later stubs, into the store. Deletes the others.
    fn adopt_layers(&self, store: Option<&LayerStore>, checkpoint: &Path) -> Result<(), FileError> {
        let staging = self.staging();
        if !staging.dir().exists() {
            return Ok(());
        }
        let end = match checkpoint::layers_end(checkpoint) {
            Err(OpenError::Io(error)) => return Err(error),
            // Corruption is ignored here, because loading the checkpoint reports it.
            end => end.unwrap_or_default(),
        };
        // Also adopt the stubs that continue past `end`. If the checkpoint needs no layers, adopt none: the staged ones
        // may then belong to another log.
        let end = if end > Lsn::ZERO { staging.end_of_stubs(end)? } else { end };
        match store {
            Some(store) => store.adopt(&staging, end)?,
            None => LayerStore::open(&self.path, Limits::default())?.adopt_at_start(&staging, end)?,
        }
        // If this fails, the leftover layers are deleted when the node next attaches to an RW.
        let _ = staging.discard();
        Ok(())
    }
}
