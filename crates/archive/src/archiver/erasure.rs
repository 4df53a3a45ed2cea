//! Uploading what a prune needs to delete every object from before an erasure record (X4).

use std::sync::Arc;

use headwater_protocol::Lsn;
use headwater_shard_log::ShardLog;
use headwater_wal::layers::cover;

use super::{Archiver, Inventory};
use crate::{ArchiveError, coverage};

impl Archiver {
    /// Also follows the erasures that `state` applies.
    #[must_use]
    pub fn with_state(self, state: Arc<ShardLog>) -> Archiver {
        Archiver { state: Some(state), ..self }
    }

    /// Whether a prune up to now leaves no entry that was removed before the erasure record at `lsn`.
    pub fn is_prunable(&self, lsn: Lsn) -> bool {
        self.health.lock().prunable >= lsn
    }

    pub(super) fn erasure(&self) -> Lsn {
        self.state.as_ref().map_or(Lsn::ZERO, |state| state.erasure())
    }

    /// Uploads replacements for the earlier layers, and then has a checkpoint written that can use them.
    pub(super) async fn supersede_erased(&self, inventory: &mut Inventory) -> Result<(), ArchiveError> {
        let (lsn, local) = (self.erasure(), self.store.layers());
        if self.is_prunable(lsn) {
            return Ok(());
        }
        let (earlier, later): (Vec<_>, Vec<_>) =
            inventory.layers.iter().cloned().partition(|layer| layer.name.erasure < lsn);
        let end = earlier.iter().map(|layer| layer.name.to).max().unwrap_or_default();
        if let Ok(horizon) = coverage::horizon(&later, end) {
            let mut health = self.health.lock();
            // A prune ignores the layers whose horizons are past its checkpoint.
            let horizon = earlier.iter().map(|layer| layer.name.horizon).fold(horizon, Lsn::max);
            let needed = horizon.max(lsn.advance(8)).max(health.late_horizon);
            if health.base < needed {
                self.wal.dir().request_checkpoint(needed);
            } else if self.archived() >= health.consistent_at.max(needed)
                && !local.iter().any(|layer| layer.is_valid_file() && layer.precedes_erasure(lsn))
            {
                health.prunable = lsn;
            }
            return Ok(());
        }
        self.store.request_end(end);
        let (_, gaps) = cover(later.iter().map(|layer| layer.name), Lsn::ZERO..end);
        for layer in local.iter().filter(|layer| layer.is_valid_file() && !layer.precedes_erasure(lsn)) {
            if gaps.iter().any(|gap| coverage::overlaps(&layer.name, gap)) {
                self.upload_layer(inventory, layer).await?;
                // These uploads can take hours.
                self.archive_new_checkpoint(inventory).await?;
            }
        }
        Ok(())
    }
}
