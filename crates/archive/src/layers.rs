//! Listing and downloading an archive's history files, or *layers* (`docs/operations/history.md`).
//!
//! They are in the subdirectory `history` of their uploader's epoch, so listing them does not list the log, and earlier
//! releases ignore them.

use std::fs::{File, Permissions};
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path as FilePath;
use std::sync::Arc;

use futures_util::{TryFutureExt, TryStreamExt};
use headwater_protocol::{History, Lsn};
use headwater_wal::layers::{DIRECTORY, Layer, LayerName};
use headwater_wal::{FileError, flushing_is_off};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};

use crate::names::{EpochDir, OBJECT_BYTES};
use crate::{Archive, ArchiveError, blocking};

/// A history file in an archive.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ArchivedLayer {
    /// What it contains.
    pub name: LayerName,
    /// Its size.
    pub bytes: u64,
    pub(crate) dir: EpochDir,
}

impl ArchivedLayer {
    /// H3: the log must contain the horizon. After a rollback, a later epoch reuses the LSNs past the uploader's epoch.
    pub(crate) fn is_in(&self, history: &History) -> bool {
        let horizon = self.name.horizon;
        let uploader = history.0.iter().find(|epoch| EpochDir::of(epoch) == self.dir);
        uploader.is_some_and(|epoch| history.end_of_epoch_at(epoch.start).is_none_or(|end| horizon <= end))
            && history.has(horizon)
    }
}

impl Archive {
    /// The history files of the log with that history, sorted by name. They can overlap, repeat and have gaps.
    pub async fn layers(&self, history: &History) -> Result<Vec<ArchivedLayer>, ArchiveError> {
        let mut layers = self.layers_in(&self.unambiguous_dirs().await?).await?;
        layers.retain(|layer| layer.is_in(history));
        Ok(layers)
    }

    /// Downloads a history file into `dir`, which must exist. It gets its name only once it is verified and flushed.
    ///
    /// A corrupt object fails with [`ArchiveError::File`] of the kind `InvalidData`. A crash can leave a file with the
    /// extension `creating`.
    pub async fn fetch_layer(
        &self,
        layer: &ArchivedLayer,
        dir: &FilePath,
    ) -> Result<Arc<Layer>, ArchiveError> {
        let created = tempfile::Builder::new()
            .suffix(".creating")
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(dir);
        let (file, unnamed) = created.map_err(FileError::of("create a file in", dir))?.into_parts();
        self.download_layer(layer, file.into(), !flushing_is_off()).await?;
        let path = dir.join(layer.name.to_string());
        unnamed.persist(&path).map_err(FileError::of("rename a file to", &path))?;
        Ok(Layer::at(dir, layer.name)?)
    }

    /// Verifies a layer in a temporary file, which has no name, so an interrupted command leaves nothing behind.
    pub(crate) async fn verify_layer(&self, layer: &ArchivedLayer) -> Result<(), ArchiveError> {
        self.verified_copy(layer).await.map(drop)
    }

    pub(crate) async fn verified_copy(&self, layer: &ArchivedLayer) -> Result<Arc<File>, ArchiveError> {
        let file = tempfile::tempfile().map_err(FileError::of("create a file in", &std::env::temp_dir()))?;
        let file = Arc::new(file);
        self.download_layer(layer, file.clone(), false).await.map(|()| file)
    }

    pub(crate) fn missing_layers(&self, gap: &Range<Lsn>, remark: &str) -> ArchiveError {
        ArchiveError::Place { place: self.name(&self.root), why: format!("{}; {remark}", describe_gap(gap)) }
    }

    /// The layers of every history, sorted.
    pub(crate) async fn all_layers(&self) -> Result<Vec<ArchivedLayer>, ArchiveError> {
        self.layers_in(&self.epoch_dirs().await?).await
    }

    pub(crate) async fn layers_in(&self, dirs: &[EpochDir]) -> Result<Vec<ArchivedLayer>, ArchiveError> {
        let mut layers = Vec::new();
        for &dir in dirs {
            let path = self.layers_path(dir);
            let (mut listing, failed) = (self.store.list(Some(&path)), ArchiveError::store("list", &path));
            while let Some(listed) = self.unless_hung(listing.try_next().map_err(&failed)).await? {
                layers.extend(self.layer_of(dir, &listed));
                tokio::task::consume_budget().await;
            }
        }
        layers.sort_unstable();
        Ok(layers)
    }

    pub(crate) fn layer_of(&self, dir: EpochDir, listed: &ObjectMeta) -> Option<ArchivedLayer> {
        let name = LayerName::parse(listed.location.filename()?)?;
        Some(ArchivedLayer { name, bytes: listed.size, dir })
            .filter(|layer| self.layer_path(layer) == listed.location)
    }

    pub(crate) fn layer_path(&self, layer: &ArchivedLayer) -> Path {
        self.layers_path(layer.dir).join(layer.name.to_string())
    }

    fn layers_path(&self, dir: EpochDir) -> Path {
        if dir == EpochDir::DATA_DIR {
            return self.root.clone().join(DIRECTORY);
        }
        self.root.clone().join(dir.to_string()).join(DIRECTORY)
    }

    /// Copies a layer to `file`, and verifies the copy.
    async fn download_layer(
        &self,
        layer: &ArchivedLayer,
        file: Arc<File>,
        flush: bool,
    ) -> Result<(), ArchiveError> {
        let (path, name) = (self.layer_path(layer), layer.name);
        let failed = |source| ArchiveError::Write { object: self.name(&path), source };
        for at in (0..layer.bytes).step_by(OBJECT_BYTES as usize) {
            let bytes = self.get_range(&path, at..layer.bytes.min(at + OBJECT_BYTES)).await?;
            let file = file.clone();
            // Flushed in parts, because a WAL flush can have to wait for all unwritten bytes.
            let write = move || {
                file.write_all_at(&bytes, at).and_then(|()| if flush { file.sync_all() } else { Ok(()) })
            };
            blocking(write).await.map_err(failed)?;
        }
        match blocking(move || headwater_layer::verify(&*file, &name, |_| Ok(()))).await {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                Err(FileError::of("use", self.name(&path).as_ref())(error).into())
            }
            verified => verified.map_err(failed),
        }
    }
}

pub(crate) fn describe_gap(gap: &Range<Lsn>) -> String {
    format!("the history files from LSN {} to {} are missing", gap.start, gap.end)
}
