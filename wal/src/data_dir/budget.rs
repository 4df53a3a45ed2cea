//! What the log and the checkpointer ask of a directory's disk budget (W12).

use std::sync::Arc;

use headwater_protocol::status::DiskStatus;
use headwater_shard_log::ShardLog;

use super::DataDir;
use crate::layers::LayerStore;
use crate::reserve::free_bytes;
use crate::space::Sizes;

/// With this much free space beyond twice the last headroom, a new segment needs no exact measurement.
const PLENTY_BYTES: u64 = 2 << 30;

impl DataDir {
    /// Keeps `headroom` bytes of the disk free, or by default what it takes to free the space of removed entries.
    pub fn set_budget(&self, log: &Arc<ShardLog>, store: Option<&Arc<LayerStore>>, headroom: Option<u64>) {
        self.space.set_subject(log, store, headroom);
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
        self.space.update(self.path(), self.reserve.file_bytes(), self.health())
    }
}
