//! Holds layers from another node or the archive until they may enter the store (H5).

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::Lineage;

use super::offload::create_stub;
use super::{Layer, LayerName, cover, file, list, stub_path};
use crate::durable::{flush_all, flush_data};
use crate::error::FileError;
use crate::reserve::check_free;
use crate::segment::{TEMP_EXTENSION, remove_if_exists, remove_temp_files, sync_dir};

const LINEAGE_FILE: &str = "lineage";

/// A directory of fetched layers, which one thread uses at a time.
///
/// - Every layer in it is a stub or a verified file, and valid for the log in its file `lineage`.
#[derive(Debug)]
pub struct Staging {
    dir: PathBuf,
}

impl Staging {
    /// Refers to `dir`, which need not exist.
    pub fn at(dir: PathBuf) -> Staging {
        Staging { dir }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Creates the directory if necessary, and deletes the layers that are not valid for `lineage`.
    pub fn prepare(&self, lineage: &Lineage) -> Result<(), FileError> {
        if !self.dir.exists() {
            fs::create_dir(&self.dir).map_err(FileError::of("create", &self.dir))?;
        }
        remove_temp_files(&self.dir)?;
        let path = self.dir.join(LINEAGE_FILE);
        let previous: Option<Lineage> = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            json => serde_json::from_slice(&json.map_err(FileError::of("read", &path))?).ok(),
        };
        if previous.as_ref() == Some(lineage) {
            return Ok(());
        }
        self.retain(|name| previous.as_ref().is_some_and(|previous| previous.shares(lineage, name.horizon)))?;
        self.flush()?;
        let write = || {
            let temp = path.with_extension(TEMP_EXTENSION);
            fs::write(&temp, serde_json::to_vec(lineage)?)?;
            flush_all(&File::open(&temp)?)?;
            fs::rename(temp, &path)
        };
        write().map_err(FileError::of("write", &path))?;
        sync_dir(&self.dir)
    }

    /// The parts of `range` that it lacks.
    pub fn gaps(&self, range: Range<Lsn>) -> Result<Vec<Range<Lsn>>, FileError> {
        Ok(cover(list(&self.dir)?, range).1)
    }

    /// The fewest layers with all that it has of `range`, in order.
    pub fn layers(&self, range: Range<Lsn>) -> Result<Vec<Arc<Layer>>, FileError> {
        cover(list(&self.dir)?, range).0.into_iter().map(|name| Layer::at(&self.dir, name)).collect()
    }

    /// The end of the stubs that continue `end` without a gap.
    pub(crate) fn end_of_stubs(&self, mut end: Lsn) -> Result<Lsn, FileError> {
        for name in list(&self.dir)? {
            if name.range().contains(&end) && stub_path(&self.dir, name).exists() {
                end = name.to;
            }
        }
        Ok(end)
    }

    /// Fails with a disk-full error unless a file of this size fits.
    pub fn check_room(&self, bytes: u64) -> Result<(), FileError> {
        check_free(&self.dir, bytes).map_err(|error| FileError { op: "store a history file in", ..error })
    }

    /// Adds the layer that consists of `parts`. Returns false, and adds nothing, if its checksum does not match.
    pub fn add<E: From<FileError>>(
        &self,
        name: LayerName,
        parts: impl Iterator<Item = Result<Vec<u8>, E>>,
    ) -> Result<bool, E> {
        let path = self.dir.join(name.to_string());
        let temp = path.with_extension(TEMP_EXTENSION);
        let write = || {
            let mut file = File::create_new(&temp).map_err(FileError::of("create", &temp))?;
            for part in parts {
                // Flushed in parts, because a WAL flush can have to wait for all unwritten bytes.
                file.write_all(&part?)
                    .and_then(|()| flush_data(&file))
                    .map_err(FileError::of("write", &temp))?;
            }
            match headwater_layer::verify(&file, &name, |_| Ok(())).and_then(|()| fs::rename(&temp, &path)) {
                Ok(()) => Ok(true),
                Err(error) if error.kind() == ErrorKind::InvalidData => Ok(false),
                Err(error) => Err(FileError::of("store", &path)(error).into()),
            }
        };
        let added = write();
        remove_if_exists(&temp)?;
        added
    }

    /// Makes its stubs those of `names`, which are in order, and deletes the files that they make redundant.
    pub fn set_stubs(&self, names: &[LayerName]) -> Result<(), FileError> {
        for name in list(&self.dir)? {
            if names.binary_search(&name).is_ok() || cover(names.iter().copied(), name.range()).1.is_empty() {
                remove_if_exists(&self.dir.join(name.to_string()))?;
            }
            if names.binary_search(&name).is_err() && stub_path(&self.dir, name).exists() {
                remove_if_exists(&stub_path(&self.dir, name))?;
            }
        }
        names.iter().try_for_each(|name| create_stub(&self.dir, *name))
    }

    /// Deletes the layers that `keep` rejects.
    pub fn retain(&self, keep: impl Fn(&LayerName) -> bool) -> Result<(), FileError> {
        let mut unwanted = list(&self.dir)?.into_iter().filter(|name| !keep(name));
        unwanted.try_for_each(|name| file::remove(&self.dir, name))
    }

    /// Deletes the directory, if it exists.
    pub fn discard(&self) -> Result<(), FileError> {
        let removed = if self.dir.exists() { fs::remove_dir_all(&self.dir) } else { Ok(()) };
        removed.map_err(FileError::of("remove", &self.dir))
    }

    /// Makes the directory and its names durable, if it exists.
    pub(crate) fn flush(&self) -> Result<(), FileError> {
        if self.dir.exists() {
            sync_dir(&self.dir).and_then(|()| sync_dir(&self.dir.join("..")))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::{Epoch, EpochStart, History};
    use uuid::Uuid;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    /// A log whose first epoch ends at `end`.
    fn lineage(end: u64) -> Lineage {
        let epochs = [(1, 0, 0), (2, end, 4096)].map(|(epoch, previous_end, start)| EpochStart {
            epoch: Epoch::new(epoch),
            start: Lsn::new(start),
            previous_end: Lsn::new(previous_end),
            previous_chain: 0,
            lease_ms: 0,
            node: Uuid::nil(),
            id: None,
        });
        Lineage::new(Uuid::nil(), History(epochs.into()))
    }

    #[test]
    fn h3_only_verified_layers_of_the_same_log_stay_staged() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::at(dir.path().join("staged"));
        staging.prepare(&lineage(800)).unwrap();
        for (from, horizon, data) in [(0, 400, "valid"), (80, 800, "valid"), (160, 400, "corrupt")] {
            let name =
                LayerName::new(Lsn::new(from)..Lsn::new(from + 80), Lsn::new(horizon), xxh3_64(b"valid"));
            assert_eq!(
                staging.add::<FileError>(name, [Ok(data.into())].into_iter()).unwrap(),
                data == "valid"
            );
        }
        let kept = |end| staging.prepare(&lineage(end)).and_then(|()| list(staging.dir())).unwrap().len();
        assert_eq!([800, 400].map(kept), [2, 1]);
        fs::write(staging.dir().join(LINEAGE_FILE), "{").unwrap();
        assert_eq!(kept(400), 0);
    }
}
