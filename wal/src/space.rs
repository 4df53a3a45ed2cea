//! The disk budget, which the log, checkpoints and layers of a data directory share (W12).
//!
//! The log consults it for each segment, and the checkpointer every second.

mod budget;

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use headwater_protocol::status::DiskStatus;
use headwater_shard_log::ShardLog;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::DataDir;
use crate::erasure::Erasure;
use crate::layers::LayerStore;
use crate::reserve::free_bytes;
use crate::segment::{TEMP_EXTENSION, files_with};
use budget::Sizes;

/// With this much free space beyond twice the last headroom, a new segment needs no exact measurement.
const PLENTY_BYTES: u64 = 2 << 30;

#[derive(Debug, Default)]
pub(crate) struct Space {
    subject: Mutex<Subject>,
    /// How far the last checkpoint exceeded its estimate, which omits receipts.
    pub(crate) underestimate: AtomicU64,
    /// The ring buffer's size, once this node has been the RW.
    pub(crate) ring_bytes: AtomicU64,
    needs_record: Notify,
    pub(crate) erasure: Mutex<Erasure>,
    is_unmeasurable: AtomicBool,
    /// How often the checkpointer has freed what it could.
    pub(crate) checkpoint_rounds: AtomicU64,
}

/// The state that the budget is for. A directory outlives its states, and must not keep them in memory.
#[derive(Clone, Debug, Default)]
struct Subject {
    log: Weak<ShardLog>,
    store: Weak<LayerStore>,
    headroom: Option<u64>,
}

/// Holds back an RO that has taken a segment from its headroom, until it has had a chance to free space.
///
/// Only the RW can refuse appends, and it may free its own space sooner. An RO that fills its disk completely frees none,
/// because checkpoints and compaction wait for its log.
pub(crate) struct Throttle {
    dir: Arc<DataDir>,
    rounds: (u64, Option<u64>),
}

impl Throttle {
    /// `None` if the budget has room for another segment.
    pub(crate) fn if_exhausted(dir: &Arc<DataDir>) -> Option<Throttle> {
        (!dir.may_grow()).then(|| Throttle { dir: dir.clone(), rounds: dir.cleanup_rounds() })
    }

    #[cold]
    pub(crate) fn has_ended(&self) -> bool {
        let (checkpoints, compactions) = self.dir.cleanup_rounds();
        checkpoints != self.rounds.0 && (compactions.is_none() || compactions != self.rounds.1)
            || self.dir.health().budget().is_none_or(|budget| !budget.exhausted)
    }
}

impl DataDir {
    fn cleanup_rounds(&self) -> (u64, Option<u64>) {
        let store = self.space.subject.lock().store.upgrade();
        (self.space.checkpoint_rounds.load(Relaxed), store.map(|store| store.compaction_rounds.load(Relaxed)))
    }

    /// Keeps `headroom` bytes of the disk free, or by default what it takes to free the space of removed entries.
    pub fn set_budget(&self, log: &Arc<ShardLog>, store: Option<&Arc<LayerStore>>, headroom: Option<u64>) {
        let store = store.map(Arc::downgrade).unwrap_or_default();
        *self.space.subject.lock() = Subject { log: Arc::downgrade(log), store, headroom };
    }

    /// Returns when a checkpoint would free disk space or complete an erasure, but the log has to grow first.
    pub async fn needs_record(&self) {
        self.space.needs_record.notified().await;
    }

    pub(crate) fn request_record(&self) {
        self.space.needs_record.notify_waiters();
    }

    /// Whether the log may take another segment for appends.
    pub(crate) fn may_grow(&self) -> bool {
        let has_plenty = self.health().budget().is_some_and(|last| {
            free_bytes(self.path())
                .is_ok_and(|free| free.saturating_sub(PLENTY_BYTES) / 2 > last.headroom_bytes)
        });
        has_plenty || self.update_budget().is_none_or(|(_, budget)| !budget.exhausted)
    }

    /// Measures the disk, and tells the status and the layers. `None` without a state, or if the sizes are unknown. Only
    /// a failed allocation then stops appends (W5).
    pub(crate) fn update_budget(&self) -> Option<(Sizes, DiskStatus)> {
        let Subject { log, store, headroom } = self.space.subject.lock().clone();
        let (state, store) = (log.upgrade()?.checkpoint_bytes(), store.upgrade());
        let sizes = self.measure(state + self.space.underestimate.load(Relaxed), store.as_deref());
        if sizes.is_none()
            && self.reserve.file_bytes().is_some()
            && !self.space.is_unmeasurable.swap(true, Relaxed)
        {
            tracing::warn!("cannot measure the disk; appends may use its headroom");
        }
        let budget = sizes.map(|sizes| sizes.budget(headroom));
        self.health().set_budget(budget);
        store.inspect(|store| store.set_budget(budget.unwrap_or_default()));
        sizes.zip(budget)
    }

    fn measure(&self, state: u64, store: Option<&LayerStore>) -> Option<Sizes> {
        let mut sizes = Sizes {
            state,
            segment: self.reserve.file_bytes()?,
            ring: self.space.ring_bytes.load(Relaxed),
            ..Sizes::default()
        };
        for layer in store.map(LayerStore::layers).unwrap_or_default().iter() {
            (sizes.layers, sizes.largest_layer) =
                (sizes.layers + layer.bytes, sizes.largest_layer.max(layer.bytes));
        }
        let mut kept = sizes.checkpoints.iter_mut();
        for path in files_with(self.path(), &["checkpoint", TEMP_EXTENSION]).ok()?.iter().rev() {
            let (name, bytes) = (path.to_string_lossy(), fs::metadata(path).map_or(0, |file| file.len()));
            if name.ends_with(".checkpoint") {
                *kept.next().unwrap_or(&mut sizes.free) += bytes;
            } else if name.ends_with(".checkpoint.creating") {
                sizes.free += bytes;
            }
        }
        // Some network file systems report no size.
        let disk = rustix::fs::statvfs(self.path()).ok().filter(|disk| disk.f_blocks > 0)?;
        sizes.disk = disk.f_blocks.saturating_mul(disk.f_frsize);
        sizes.free = sizes.free.saturating_add(disk.f_bavail.saturating_mul(disk.f_frsize));
        Some(sizes)
    }
}
