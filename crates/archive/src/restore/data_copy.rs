//! A copy of a data directory as the source of a restore. Nothing in it is ever written.

mod replay;

use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use headwater_protocol::Lsn;
use headwater_wal::layers::{self, Layer, LayerName};
use headwater_wal::{FileError, LogIdentity, ReadOnlyDir, checkpoint};

use super::request::{RestoreOutcome, RestoreRequest};
use crate::names::EpochDir;
use crate::{Archive, ArchiveError, Checkpoint, Log, Until};

/// A data directory that no node uses.
#[derive(Debug)]
pub struct DataCopy {
    /// Its path is canonical.
    dir: ReadOnlyDir,
    /// The same directory, whose layers are in [`EpochDir::DATA_DIR`].
    files: Archive,
    /// Its layers, including the offloaded ones, sorted.
    layers: Vec<LayerName>,
}

/// What a [`DataCopy`] holds.
#[derive(Debug)]
pub struct CopyListing {
    /// Its log.
    pub log: Log,
    /// The end of its last valid record.
    pub end: Lsn,
    /// Those with a valid header, newest first.
    pub checkpoints: Vec<Checkpoint>,
    /// Its history files, including the offloaded ones.
    pub layers: Vec<LayerName>,
    /// The size of those that are not offloaded.
    pub layer_bytes: u64,
    /// What a restore would find corrupt or missing.
    pub warnings: Vec<String>,
}

impl DataCopy {
    /// Opens `place` if it is a data directory, and not an archive.
    pub async fn at(place: &Archive) -> Result<Option<DataCopy>, ArchiveError> {
        let Some(path) = place.directory.as_ref().filter(|path| ReadOnlyDir::exists(path)) else {
            return Ok(None);
        };
        // An archive ignores other files in its root.
        if place.epoch_dirs().await.is_ok_and(|dirs| !dirs.is_empty()) {
            return Ok(None);
        }
        let dir = ReadOnlyDir::open(&resolve(path)?)?;
        let layers = layers::list(&path.join(layers::DIRECTORY))?;
        Ok(Some(DataCopy { dir, files: place.clone(), layers }))
    }

    /// Reads the headers of the checkpoints, and the log after the newest one.
    pub async fn list(&self) -> Result<CopyListing, ArchiveError> {
        let mut checkpoints = Vec::new();
        let mut warnings = Vec::new();
        let mut origin = None;
        for (from, file) in checkpoint::list(self.dir.path())? {
            let inspected = checkpoint::inspect(&file).inspect_err(|error| warnings.push(error.to_string()));
            let Ok((about, info)) = inspected else { continue };
            origin.get_or_insert(about);
            checkpoints.push(Checkpoint {
                path: self.files.root.clone().join(&*file.file_name().unwrap_or_default().to_string_lossy()),
                from,
                whole: info.whole,
                time_ms: info.from.time_ms,
                layers_end: checkpoint::layers_end(&file)?,
                bytes: info.bytes,
                uploaded_ms: info.created,
            });
        }
        let end = self.dir.read_log(origin.as_ref(), |_, _| Ok(()))?;
        warnings.extend(end.damage.map(|error| error.to_string()));
        if self.offloaded().next().is_some() {
            warnings.push(OFFLOADED.into());
        }
        let layer_bytes =
            self.files.layers_in(&[EpochDir::DATA_DIR]).await?.iter().map(|layer| layer.bytes).sum();
        Ok(CopyListing {
            log: log_of(end.identity),
            end: end.last.lsn,
            checkpoints,
            layers: self.layers.clone(),
            layer_bytes,
            warnings,
        })
    }

    /// Restores it like an archive, including the records that are not known to be committed (E4).
    ///
    /// The original's archive `history_from` supplies the history files that are offloaded, missing or corrupt.
    pub async fn restore(
        &self,
        request: RestoreRequest<'_>,
        history_from: Option<&Archive>,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<RestoreOutcome, ArchiveError> {
        let lsn = match request.until {
            Until::End => None,
            Until::Lsn(lsn) => Some(lsn),
            Until::Time(_) => {
                let why = "--time needs an archive; for a data directory, find the record with `headwater wal dump \
                           --json`, and pass --lsn";
                return Err(self.error(ErrorKind::Unsupported, why));
            }
        };
        let dir = self.outside(request.dir)?;
        if let Some(archive) = request.offload_to.and_then(|archive| archive.directory.as_ref()) {
            self.outside(archive)?;
        }
        if let Some(archive) = history_from {
            archive.check_directory().await?;
        }
        replay::restore(self, RestoreRequest { dir: &dir, ..request }, lsn, history_from, &progress).await
    }

    /// Resolves `path`, and fails if a write to it could change the source.
    fn outside(&self, path: &Path) -> Result<PathBuf, ArchiveError> {
        let resolved = resolve(path)?;
        if resolved.starts_with(self.dir.path()) || self.dir.path().starts_with(&resolved) {
            let why = format!("it overlaps the destination {}; choose a separate directory", path.display());
            return Err(self.error(ErrorKind::InvalidInput, &why));
        }
        Ok(resolved)
    }

    fn offloaded(&self) -> impl Iterator<Item = &LayerName> {
        let dir = self.dir.path().join(layers::DIRECTORY);
        self.layers.iter().filter(move |name| Layer::at(&dir, **name).is_ok_and(|layer| layer.is_offloaded()))
    }

    /// The kind `InvalidData` counts as corruption.
    fn error(&self, kind: ErrorKind, why: &str) -> ArchiveError {
        FileError::of("restore", self.dir.path())(io::Error::new(kind, why)).into()
    }
}

const OFFLOADED: &str = "the directory has offloaded history files; pass --history-from with the original cluster's archive, which is only read";

fn log_of(LogIdentity { cluster, cluster_id, segment_bytes, history, .. }: LogIdentity) -> Log {
    Log { cluster, cluster_id, segment_bytes, history }
}

/// The canonical form of a path that need not exist.
fn resolve(path: &Path) -> Result<PathBuf, FileError> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path).map_err(FileError::of("find", path))?.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    Ok(resolved)
}
