//! Measures the disk for the budget that the log, checkpoints and layers of a data directory share (W12).
//!
//! The log consults the budget for each segment, and the checkpointer every second.

mod budget;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Instant;

use headwater_protocol::status::DiskStatus;
use headwater_shard_log::ShardLog;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::health::DiskHealth;
use crate::layers::LayerStore;
use crate::segment::{TEMP_EXTENSION, files_with};
use crate::upkeep::plan::Cleanup;
pub(crate) use budget::Sizes;

#[derive(Debug, Default)]
pub(crate) struct Space {
    subject: Mutex<Subject>,
    /// How far the last checkpoint exceeded its estimate, which omits receipts.
    pub(crate) underestimate: AtomicU64,
    ring_bytes: AtomicU64,
    pub(crate) needs_record: Notify,
    is_unmeasurable: AtomicBool,
    /// When the checkpointer last freed what it could.
    pub(crate) cleaned_at: Mutex<Option<Instant>>,
}

/// The state that the budget is for. A directory outlives its states, and must not keep them in memory.
#[derive(Clone, Debug, Default)]
struct Subject {
    log: Weak<ShardLog>,
    store: Weak<LayerStore>,
    headroom: Option<u64>,
}

impl Space {
    pub(crate) fn set_subject(
        &self,
        log: &Arc<ShardLog>,
        store: Option<&Arc<LayerStore>>,
        headroom: Option<u64>,
    ) {
        let store = store.map(Arc::downgrade).unwrap_or_default();
        *self.subject.lock() = Subject { log: Arc::downgrade(log), store, headroom };
    }

    /// The default headroom depends on it in both roles: when a link ends, an RO writes all that its ring buffer holds.
    pub(crate) fn set_ring_bytes(&self, ring_bytes: u64) {
        self.ring_bytes.store(ring_bytes, Relaxed);
    }

    /// When each job last freed what it could.
    pub(crate) fn last_cleanup(&self) -> Cleanup {
        let store = self.subject.lock().store.upgrade();
        Cleanup {
            checkpoints: *self.cleaned_at.lock(),
            has_layers: store.is_some(),
            compaction: store.and_then(|store| *store.cleaned_at.lock()),
        }
    }

    /// Measures the disk of `dir`, whose segment files have `segment_bytes`, and tells `health` and the layers.
    pub(crate) fn update(
        &self,
        dir: &Path,
        segment_bytes: Option<u64>,
        health: &DiskHealth,
    ) -> Option<(Sizes, DiskStatus)> {
        let Subject { log, store, headroom } = self.subject.lock().clone();
        let state = log.upgrade()?.checkpoint_bytes() + self.underestimate.load(Relaxed);
        let store = store.upgrade();
        let sizes = segment_bytes.and_then(|segment| self.measure(dir, segment, state, store.as_deref()));
        if sizes.is_none() && segment_bytes.is_some() && !self.is_unmeasurable.swap(true, Relaxed) {
            tracing::warn!("cannot measure the disk; appends may use its headroom");
        }
        let budget = sizes.map(|sizes| sizes.budget(headroom));
        health.set_budget(budget);
        store.inspect(|store| store.set_budget(budget.unwrap_or_default()));
        sizes.zip(budget)
    }

    fn measure(&self, dir: &Path, segment: u64, state: u64, store: Option<&LayerStore>) -> Option<Sizes> {
        let mut sizes = Sizes { state, segment, ring: self.ring_bytes.load(Relaxed), ..Sizes::default() };
        for layer in store.map(LayerStore::layers).unwrap_or_default().iter() {
            sizes.layers += layer.bytes;
            sizes.largest_layer = sizes.largest_layer.max(layer.bytes);
        }
        let mut kept = sizes.checkpoints.iter_mut();
        for path in files_with(dir, &["checkpoint", TEMP_EXTENSION]).ok()?.iter().rev() {
            let name = path.to_string_lossy();
            let bytes = fs::metadata(path).map_or(0, |file| file.len());
            if name.ends_with(".checkpoint") {
                *kept.next().unwrap_or(&mut sizes.free) += bytes;
            } else if name.ends_with(".checkpoint.creating") {
                sizes.free += bytes;
            }
        }
        // Some network file systems report no size.
        let disk = rustix::fs::statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
        sizes.disk = disk.f_blocks.saturating_mul(disk.f_frsize);
        sizes.free = sizes.free.saturating_add(disk.f_bavail.saturating_mul(disk.f_frsize));
        Some(sizes)
    }
}
