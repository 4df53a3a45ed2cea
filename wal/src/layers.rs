//! A node's history files, or *layers*: the entries that it has evicted from memory. `docs/internals/rules.md` has the H rules.
//!
//! The listing of the directory `history` is the only manifest. A checkpoint states just the LSN up to which it needs
//! layers, and any layers of that range will do (H3). Each node therefore writes and compacts them at its own pace.
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `history-write` | Writes the oldest resident entries to a layer, and evicts them. | A parker |
//! | `history-compact` | Merges layers, drops their removed entries, corrects sizes, and closes unused files. | A timer |
//! | `history-index`, after a join | Fetches the indexes of offloaded layers. | The archive |
//! | `history-read`, on demand | Reads evicted entries for sessions, from the disk or the archive. | Its queue; it ends when idle |

mod cache;
mod clustering;
mod compact;
mod compacting;
mod create;
mod erase;
mod evict;
mod evicting;
mod feed;
mod file;
mod lost;
mod offload;
mod remote;
mod source;
mod maintenance;
mod merge;
mod mirror;
mod policy;
mod pressure;
mod read;
mod readers;
mod scratch;
mod scrub;
mod search;
mod spill;
mod staging;
mod transfer;

use std::any::Any;
use std::fs;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

pub use headwater_layer::{LayerName, ReadAt, cover};
use headwater_protocol::Lsn;
use headwater_protocol::status::{DiskStatus, HistoryStatus};
use headwater_shard_log::feed::Window;
use headwater_shard_log::retention::Search;
use headwater_shard_log::{ColdEntries, ColdRead, ColdStore, Relief, ShardLog};
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use rustix::io::Errno;
use tokio::sync::oneshot;

use crate::error::FileError;
use crate::segment::{remove_if_exists, remove_temp_files, sync_dir};
use file::stub_path;
pub use file::{Layer, list};
pub use maintenance::{Maintenance, Progress, Worker, lower_priority};
pub use offload::{Offloading, Verified};
pub use policy::Limits;
pub use remote::{Pending, Remote, UNAVAILABLE};
use source::Reach;
pub use staging::Staging;

/// The subdirectory of a data directory that holds its layers.
pub const DIRECTORY: &str = "history";

/// The layers of one [`ShardLog`].
///
/// - `layers` covers the LSNs from 0 to its end in order, without a gap. Neighbours overlap only if files were copied
///   in or offloaded, and none contains another.
/// - A file is durable before it is listed, and is deleted only after its replacement is listed (H5).
#[derive(Default)]
pub struct LayerStore {
    dir: PathBuf,
    limits: Limits,
    layers: Mutex<Arc<[Arc<Layer>]>>,
    /// Read-locked by each maintenance step, and write-locked by [`LayerStore::pause`]. The lock order is `working`,
    /// `replacing`, `extending`, `layers`.
    working: RwLock<()>,
    /// Held by the thread that replaces layers.
    replacing: Mutex<()>,
    /// Held by the thread that adds a layer past [`LayerStore::end`].
    extending: Mutex<()>,
    /// Its link to the archive.
    pub offloading: Offloading,
    pressure: pressure::Pressure,
    readers: readers::Readers,
    cache: Arc<cache::Cache>,
    scratch: Arc<scratch::Scratch>,
    compaction_error: Mutex<Option<String>>,
    /// When compaction last freed what it could.
    pub(crate) cleaned_at: Mutex<Option<Instant>>,
    requested_end: AtomicU64,
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl LayerStore {
    /// The store of a data directory that has no log.
    pub fn empty(data_dir: &Path, limits: Limits) -> Arc<LayerStore> {
        let dir = data_dir.join(DIRECTORY);
        let cache = cache::Cache::new(limits.cache_bytes()).into();
        let scratch = scratch::Scratch::new(dir.clone()).into();
        Arc::new(LayerStore { dir, limits, cache, scratch, ..LayerStore::default() })
    }

    /// Lists the layers in a data directory, without opening or changing any.
    pub fn open(data_dir: &Path, limits: Limits) -> Result<Arc<LayerStore>, FileError> {
        let store = LayerStore::empty(data_dir, limits);
        let device = |dir: &Path| fs::metadata(dir).ok().filter(fs::Metadata::is_dir).map(|dir| dir.dev());
        if device(&store.dir).is_some_and(|own| Some(own) != device(data_dir)) {
            // Fetched layers are renamed into the store's directory, and a rename cannot cross file systems.
            let error = io::Error::other("it must be on the file system of the data directory");
            return Err(FileError::of("use", &store.dir)(error));
        }
        let names = list(&store.dir)?;
        let end = names.iter().map(|name| name.to).max().unwrap_or_default();
        let (names, gaps) = cover(names, Lsn::ZERO..end);
        let mut layers: Vec<_> =
            names.into_iter().map(|name| Layer::at(&store.dir, name)).collect::<Result<_, _>>()?;
        layers.extend(gaps.into_iter().map(|gap| Layer::missing(&store.dir, gap)));
        layers.sort_by_key(|layer| layer.name);
        *store.layers.lock() = layers.into();
        Ok(store)
    }

    /// The store of `log`, if it has one.
    pub fn of(log: &ShardLog) -> Option<Arc<LayerStore>> {
        (log.store()?.clone() as Arc<dyn Any + Send + Sync>).downcast().ok()
    }

    /// The directory of its files, which exists only once there are any.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The current layers, in order.
    pub fn layers(&self) -> Arc<[Arc<Layer>]> {
        self.layers.lock().clone()
    }

    /// The LSN up to which it has all entries.
    pub fn end(&self) -> Lsn {
        self.layers().last().map_or(Lsn::ZERO, |layer| layer.name.to)
    }

    /// The latest horizon. A state that uses these layers is complete only from this LSN on (H3).
    pub fn horizon(&self) -> Lsn {
        self.layers().iter().map(|layer| layer.name.horizon).max().unwrap_or_default()
    }

    /// Waits for the maintenance threads, and keeps them from reading the state or changing the layers.
    pub fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.working.write()
    }

    /// Names the file in an error from reading it, and marks it for repair if it is corrupt.
    pub fn failed(&self, layer: &Arc<Layer>, error: io::Error) -> FileError {
        let is_corrupt =
            matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotFound)
                || Errno::from_io_error(&error) == Some(Errno::IO);
        if is_corrupt {
            // The fault may be temporary, so the next read must not find the same bytes in a cache.
            layer.corrupt_reads.fetch_add(1, Relaxed);
            self.scratch.mirrors.retain(&|mirrored| mirrored.id != layer.id);
        }
        if is_corrupt && self.has(layer) && !layer.is_corrupt.swap(true, Relaxed) {
            tracing::error!(file = %layer.path.display(), %error, "corrupt history file");
        }
        FileError::of("read", &layer.path)(error)
    }

    /// Whether `layer` is still among the current ones.
    pub fn has(&self, layer: &Arc<Layer>) -> bool {
        let layers = self.layers();
        let index = layers.binary_search_by_key(&layer.name, |listed| listed.name);
        index.is_ok_and(|index| Arc::ptr_eq(&layers[index], layer))
    }

    /// If the layers end before `end`, adds a placeholder that marks the remaining LSNs as missing.
    pub fn require(&self, end: Lsn) {
        if self.end() < end {
            self.insert(Layer::missing(&self.dir, self.end()..end));
        }
    }

    /// Flushes the directory, in case a crash interrupted that (W7). Then deletes unfinished and replaced files.
    pub(crate) fn clean_up(&self) -> Result<(), FileError> {
        if !self.dir.exists() {
            return Ok(());
        }
        sync_dir(&self.dir)?;
        remove_temp_files(&self.dir)?;
        let layers = self.layers();
        let mut unused = list(&self.dir)?;
        unused.retain(|name| layers.binary_search_by_key(name, |layer| layer.name).is_err());
        unused.iter().try_for_each(|name| file::remove(&self.dir, *name))?;
        let files = layers.iter().filter(|layer| !layer.is_offloaded());
        let mut stubs = files.map(|layer| stub_path(&self.dir, layer.name)).filter(|stub| stub.exists());
        stubs.try_for_each(|stub| remove_if_exists(&stub))
    }

    pub(crate) fn set_budget(&self, budget: DiskStatus) {
        *self.scratch.budget.lock() = budget;
    }

    /// Frees the disk space of replaced layers that are still open, and of temporary files that are no longer needed.
    fn sweep(&self) {
        self.cache.close_unless(|layer| self.has(layer));
        self.scratch.sweep(|layer| self.has(layer));
    }

    /// Lists `new` in place of the layers within its range, and returns those.
    fn insert(&self, new: Arc<Layer>) -> Vec<Arc<Layer>> {
        self.insert_all(new.name.range(), &[new])
    }

    /// Lists `new` in place of the layers within `range`, and returns those.
    fn insert_all(&self, range: Range<Lsn>, new: &[Arc<Layer>]) -> Vec<Arc<Layer>> {
        let mut layers = self.layers.lock();
        let is_within = |old: &Arc<Layer>| range.start <= old.name.from && old.name.to <= range.end;
        let (replaced, mut kept): (Vec<_>, Vec<_>) = layers.iter().cloned().partition(is_within);
        for new in new {
            let index = kept.partition_point(|old| old.name < new.name);
            assert!(
                kept[..index].last().map_or(Lsn::ZERO, |old| old.name.to) >= new.name.from,
                "the layers have a gap"
            );
            kept.insert(index, new.clone());
        }
        *layers = kept.into();
        replaced
    }
}

/// The status of `log` and its `store`. It does not touch the disk.
pub fn status(log: &ShardLog, store: Option<&LayerStore>) -> Option<HistoryStatus> {
    let mut status = HistoryStatus::default();
    (status.entries, status.data_bytes) = log.evicted();
    status.idle_shards = log.idle_shards();
    let Some(store) = store else {
        // These entries could not be loaded. The number of missing files is not kept.
        status.corrupt_files = 1;
        return (status.entries > 0).then_some(status);
    };
    for layer in store.layers().iter() {
        status.files += u64::from(layer.bytes > 0);
        status.disk_bytes += layer.bytes + layer.stub_bytes.load(Relaxed);
        status.offloaded_files += u64::from(layer.is_offloaded());
        status.corrupt_files += u64::from(layer.is_corrupt());
        status.end = layer.name.to;
    }
    status.read_bytes = store.read_bytes.load(Relaxed);
    status.written_bytes = store.written_bytes.load(Relaxed);
    status.evictable_head_bytes = store.pressure.excess_heads(store.limits, true);
    status.error = store.pressure.error().or_else(|| store.compaction_error.lock().clone());
    let Offloading { bytes, fetched_bytes, error, .. } = &store.offloading;
    status.offloaded_bytes = bytes.load(Relaxed);
    status.fetched_bytes = fetched_bytes.load(Relaxed);
    status.offload_error = error.lock().clone();
    Some(status)
}

impl ColdStore for LayerStore {
    fn coverage(&self) -> Option<(Lsn, Lsn)> {
        Some((self.end(), self.horizon()))
    }

    fn expect_entries_to(&self, end: Lsn) {
        self.require(end);
    }

    fn read(&self, read: &ColdRead) -> ColdEntries {
        read::execute(self, read, Reach::Archive(0))
    }

    fn submit(self: Arc<Self>, read: ColdRead) -> oneshot::Receiver<ColdEntries> {
        readers::submit(&self, read)
    }

    fn collect(
        &self,
        log: &ShardLog,
        prefixes: &[String],
        first: Lsn,
        window: &mut Window<'_>,
    ) -> io::Result<()> {
        feed::collect(self, log, prefixes, first, window)
    }

    fn search(&self, searches: &mut [Search], should_stop: &dyn Fn(&[Search]) -> bool) -> io::Result<()> {
        search::advance(self, searches, should_stop)
    }

    fn offloaded_end(&self) -> Lsn {
        self.layers().iter().rfind(|layer| layer.is_offloaded()).map_or(Lsn::ZERO, |layer| layer.name.to)
    }

    fn observe(&self, used: u64) {
        self.pressure.observe(self.limits, used);
    }

    fn relieve(&self, used: u64) -> Relief {
        self.pressure.relieve(self.limits, used)
    }

    fn unevictable(&self) -> u64 {
        self.pressure.kept().saturating_sub(self.pressure.excess_heads(self.limits, true))
    }

    fn evict_stored_heads(&self, log: &ShardLog) {
        self.evict_heads_in_recovery(log);
    }

    fn may_restore_head(&self, used: u64) -> bool {
        self.limits.may_restore_head(used) && self.pressure.error.lock().is_none()
    }
}
