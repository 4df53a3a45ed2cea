//! Copies the layers of a restore to the new cluster's archive, so that they need not fit on one disk (A2).

use std::env::temp_dir;

use super::layers::Layers;
use crate::archiver::put_file;
use crate::names::EpochDir;
use crate::{Archive, ArchiveError, ArchivedLayer};

impl Archive {
    /// Fails unless it is empty, but for the directories of an interrupted restore, which `is_own` accepts.
    pub(super) async fn check_unused(&self, is_own: impl Fn(&EpochDir) -> bool) -> Result<(), ArchiveError> {
        self.check_directory().await?;
        let Some(dir) = self.epoch_dirs().await?.into_iter().find(|dir| !is_own(dir)) else { return Ok(()) };
        let why = format!("it already contains {dir}; a restored cluster needs a new, empty archive");
        Err(ArchiveError::Place { place: self.name(&self.root), why })
    }
}

impl Layers<'_> {
    /// Copies the offloaded ones into `dir` of `target`, and verifies each copy (A1). It keeps those of an interrupted restore.
    pub(super) async fn copy_offloaded(
        &self,
        target: &Archive,
        dir: EpochDir,
        progress: impl Fn(u64, u64),
    ) -> Result<(), ArchiveError> {
        let layers = self.offloaded.as_deref().unwrap_or_default();
        target.check_unused(|other| *other == dir).await?;
        // Their names do not tell which cluster they come from.
        let is_wanted = |copy: &ArchivedLayer| layers.iter().any(|layer| layer.name == copy.name);
        if !target.all_layers().await?.iter().all(is_wanted) {
            let why = "it has the history files of a different restore; empty it, or choose another".into();
            return Err(ArchiveError::Place { place: target.name(&target.root), why });
        }
        let (mut done, total, scratch) = (0, layers.iter().map(|layer| layer.bytes).sum(), temp_dir());
        for layer in layers {
            progress(done, total);
            let copy = ArchivedLayer { dir, ..layer.clone() };
            if target.verify_layer(&copy).await.is_err() {
                let file = self.source_of(layer).verified_copy(layer).await?;
                let path = target.layer_path(&copy);
                target.write(|store| put_file(store, &path, &file, &scratch, layer.bytes)).await?;
                target.verify_layer(&copy).await?;
            }
            done += layer.bytes;
        }
        Ok(())
    }
}
