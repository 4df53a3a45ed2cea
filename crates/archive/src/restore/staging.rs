//! The state of one restore attempt. Its files stay in a subdirectory until they are complete.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::ShardLog;
use headwater_wal::checkpoint::{self, Info, Metadata};
use headwater_wal::layers::{self, LayerStore, Limits, Progress, Worker};
use headwater_wal::{DataDir, FileError};

const DIRECTORY: &str = "restore.tmp";
/// The memory for entries below the heads.
const EVICT_ABOVE: u64 = 32 << 20;
/// Heads are evicted as on a node with this quota (H11). More idle shards, or an older log format, can exceed it.
const QUOTA: u64 = 256 << 20;

/// What a restore with gaps in its history files has lost.
#[derive(Default)]
pub(super) struct Losses {
    /// The LSN ranges without a layer.
    pub(super) lost_ranges: Vec<Range<Lsn>>,
    /// The seqnos that each shard lacks in those ranges.
    pub(super) lost_entries: Vec<(ShardName, Range<u64>)>,
    /// The entries of those ranges that only the checkpoint has.
    pub(super) endangered_heads: Vec<(ShardName, Seqno)>,
}

/// Dropping it deletes whatever was not installed.
pub(super) struct Staging {
    pub(super) path: PathBuf,
    pub(super) state: Arc<ShardLog>,
    pub(super) store: Arc<LayerStore>,
    worker: Worker,
    applied: Arc<AtomicU64>,
}

impl Staging {
    /// An empty state, for a checkpoint with the consistency point `whole`. Deletes what a killed restore has left.
    pub(super) fn new(dir: &DataDir, whole: Lsn) -> Result<Staging, FileError> {
        let path = dir.path().join(DIRECTORY);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.map_err(FileError::of("delete", &path))?,
        }
        fs::create_dir(&path).map_err(FileError::of("create", &path))?;
        let store = LayerStore::empty(&path, Limits::new(QUOTA, Some(EVICT_ABOVE)));
        let (state, applied) = (Arc::new(ShardLog::with_store(store.clone())), Arc::new(AtomicU64::new(0)));
        let position = applied.clone();
        let progress = move || {
            let applied = Lsn::new(position.load(Relaxed));
            // H5 needs no waiting: the layers are installed only with a checkpoint that has reached their horizons.
            Some(Progress::new(applied, applied.max(whole), applied.max(whole)))
        };
        let worker = Worker::with_store(&state, &store, progress);
        Ok(Staging { path, state, store, worker, applied })
    }

    /// Takes back the layers of a restore that was killed before it had installed their checkpoint.
    pub(super) fn undo_partial_install(dir: &DataDir) -> Result<(), FileError> {
        let path = dir.path().join(DIRECTORY);
        let staged = path.join(layers::DIRECTORY);
        let history = dir.path().join(layers::DIRECTORY);
        let needs_layers = |file: &PathBuf| checkpoint::layers_end(file).is_ok_and(|end| end > Lsn::ZERO);
        let is_partial = history.exists()
            && !staged.exists()
            && checkpoint::list(&path).is_ok_and(|files| files.iter().any(|(_, file)| needs_layers(file)))
            // Otherwise a node has run here since, and the layers are its own.
            && dir.members().is_ok_and(|members| members.nodes.is_empty())
            && checkpoint::list(dir.path())?.is_empty();
        if is_partial {
            fs::rename(&history, &staged).map_err(FileError::of("move", &history))?;
        }
        Ok(())
    }

    /// Notes that the state has every record up to `lsn`, and keeps it within its memory.
    pub(super) fn advance(&self, lsn: Lsn) -> Result<(), FileError> {
        self.applied.store(lsn.get(), Relaxed);
        self.state.observe_memory();
        self.worker.evict_excess()
    }

    /// Copies the index of `file` into the stub of the last layer, so that [`Staging::losses`] finds its entries.
    pub(super) fn fill_last_stub(&self, file: &Arc<File>) -> Result<(), FileError> {
        let layers = self.store.layers();
        let stub = layers.last().expect("a stub was added");
        let fill = || {
            let mut out = File::create(&stub.path)?;
            headwater_layer::write_stub(file.clone(), &stub.name.range(), |part| out.write_all(part))?;
            out.sync_all()
        };
        fill().map_err(FileError::of("write", &stub.path))
    }

    /// What a node will find missing in `dir`, once this is installed there.
    pub(super) fn losses(&self, dir: &DataDir) -> Result<Losses, FileError> {
        let store = LayerStore::open(dir.path(), Limits::default())?;
        store.require(self.store.end());
        let layers = store.layers();
        let missing = layers.iter().filter(|layer| layer.is_corrupt()).map(|layer| layer.name.range());
        Ok(Losses {
            lost_ranges: missing.collect(),
            lost_entries: store.lost_entries(&self.state),
            endangered_heads: store.endangered_entries(&self.state),
        })
    }

    /// Moves the layers and a checkpoint of the state into `dir`. The returned counts include evicted entries.
    ///
    /// The original's memory is unknown. If it `had_layers`, or the restore has needed any, only heads stay resident.
    pub(super) fn install(
        &self,
        dir: &DataDir,
        about: &Metadata,
        had_layers: bool,
    ) -> Result<Info, FileError> {
        let has_layers =
            (had_layers || self.store.end() > Lsn::ZERO) && self.state.features().meta_since.is_some();
        if has_layers {
            self.store.create_dir()?;
            self.worker.evict_to(about.from.lsn)?;
            // This also corrects the sizes that truncates have estimated.
            self.worker.compact()?;
        }
        let mut info = checkpoint::write_quiescent(&self.path, about, &self.state)?;
        let opened = File::open(dir.path()).map_err(FileError::of("open", dir.path()))?;
        let history = dir.path().join(layers::DIRECTORY);
        let checkpoint = dir.path().join(info.path.file_name().unwrap_or_default());
        // H8. After a crash in between, a node refuses the layers without a log, and another restore takes them back.
        if has_layers {
            fs::rename(self.store.dir(), &history).map_err(FileError::of("create", &history))?;
        }
        if let Err(error) = opened.sync_all().and_then(|()| fs::rename(&info.path, &checkpoint)) {
            let _ = has_layers.then(|| fs::remove_dir_all(&history));
            return Err(FileError::of("create", &checkpoint)(error));
        }
        opened.sync_all().map_err(FileError::of("flush", dir.path()))?;
        let (entries, data_bytes) = self.state.evicted();
        info.entries += entries;
        info.data_bytes += data_bytes;
        Ok(Info { path: checkpoint, ..info })
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // If this fails, the next restore deletes it.
        let _ = fs::remove_dir_all(&self.path);
    }
}
