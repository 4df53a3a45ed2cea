//! Uploading the layers whose ranges the archive lacks, and compacted ones that let a prune free space.
//!
//! This is part of the checkpoint task, so the log never waits for it.

use std::fs::File;
use std::sync::Arc;

use headwater_protocol::Lsn;
use headwater_wal::checkpoint::Info;
use headwater_wal::layers::{Layer, cover};
use tracing::debug;

use super::Archiver;
use super::health::Task;
use super::upload::put_file;
use crate::contents::Contents;
use crate::names::EpochDir;
use crate::{ArchiveError, ArchivedLayer, blocking, coverage};

/// The archive's layers of this history: the last listing, and the uploads since.
pub(super) struct Inventory {
    pub(super) layers: Vec<ArchivedLayer>,
    /// The highest LSN up to which a checkpoint has needed layers.
    needed: Lsn,
    /// The start and size of the newest checkpoint, which may lack layers.
    checkpoint: Option<(Lsn, u64)>,
    /// The node's layers when there was last nothing left to do.
    compared: Option<Arc<[Arc<Layer>]>>,
}

/// Whether a checkpoint may be uploaded (H8).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Clearance {
    /// The archive has all its layers.
    Complete,
    /// It lacks only lost layers. A salvage can start from it, but it replaces no earlier checkpoint or log.
    Partial,
    /// It waits for the repair of a layer, or is archived already.
    Denied,
}

impl Archiver {
    pub(super) fn inventory(&self, summary: &Contents) -> Inventory {
        let layers = summary.layers_of(self.wal.history());
        self.health.lock().layers = (layers.len() as u64, layers.iter().map(|layer| layer.bytes).sum());
        let checkpoint =
            summary.checkpoints_of(self.wal.history()).next().map(|newest| (newest.from, newest.bytes));
        Inventory { layers, needed: Lsn::ZERO, checkpoint, compared: None }
    }

    /// Drops the layers that this node has with another size, so that they are uploaded again.
    pub(super) fn without_truncated_layers(&self, mut contents: Contents) -> Contents {
        let local = self.store.layers();
        contents.layers.retain(|copy| {
            let index = local.binary_search_by_key(&copy.name, |layer| layer.name);
            !index.is_ok_and(|index| local[index].is_valid_file() && local[index].bytes != copy.bytes)
        });
        contents
    }

    /// Uploads what has changed among this node's layers, and reports a range that cannot be archived.
    pub(super) async fn archive_layers(&self, inventory: &mut Inventory) -> Result<(), ArchiveError> {
        let (local, end) = (self.store.layers(), self.store.end().max(inventory.needed));
        if inventory.compared.as_ref().is_some_and(|compared| Arc::ptr_eq(compared, &local)) {
            return Ok(());
        }
        self.fill_gaps(inventory, end).await?;
        let error = coverage::first_gap(&inventory.layers, end, Lsn::new(u64::MAX))
            .map(|gap| self.archive.missing_layers(&gap, "this node has no valid copy to upload"));
        self.report(Task::Layers, error.as_ref());
        let valid = Vec::from_iter(local.iter().filter(|layer| layer.is_valid_file()));
        let sizes = Vec::from_iter(valid.iter().map(|layer| (layer.name, layer.bytes)));
        let mut wanted = coverage::replacements(&inventory.layers, &sizes);
        wanted.extend((0..valid.len()).filter(|index| valid[*index].awaits_upload()));
        for index in wanted {
            self.upload_layer(inventory, valid[index]).await?;
            // These uploads are optional, and can take hours.
            self.archive_new_checkpoint(inventory).await?;
        }
        inventory.compared = (error.is_none() && inventory.needed <= end).then_some(local);
        Ok(())
    }

    /// Archives the layers that `checkpoint` needs up to `end` (H8). [`Archiver::archive_layers`] then reports a range
    /// without a valid copy.
    pub(super) async fn archive_layers_to(
        &self,
        inventory: &mut Inventory,
        end: Lsn,
        checkpoint: &Info,
    ) -> Result<Clearance, ArchiveError> {
        self.fill_gaps(inventory, end).await?;
        let Ok(horizon) = coverage::horizon(&inventory.layers, end) else {
            (inventory.needed, inventory.compared) = (end, None);
            let local = self.store.layers();
            let lost = local.iter().filter(|layer| self.store.is_lost(layer)).map(|layer| layer.name);
            let (_, gaps) =
                cover(inventory.layers.iter().map(|layer| layer.name).chain(lost), Lsn::ZERO..end);
            let id = (checkpoint.from.lsn, checkpoint.bytes);
            // If the upload fails, the next listing replaces the inventory.
            let is_due = gaps.is_empty() && inventory.checkpoint.replace(id) != Some(id);
            return Ok(if is_due { Clearance::Partial } else { Clearance::Denied });
        };
        // H3: layers that were compacted after the checkpoint need more log.
        if horizon > checkpoint.whole {
            self.health.lock().consistent_at = horizon;
            self.health.lock().late_horizon = horizon;
            // Cannot fail, because `self` owns the sender.
            let _ = self.archived.subscribe().wait_for(|archived| *archived >= horizon).await;
        }
        Ok(Clearance::Complete)
    }

    /// This ends, because `end` is fixed and an uploaded range stays covered whatever compaction does.
    async fn fill_gaps(&self, inventory: &mut Inventory, end: Lsn) -> Result<(), ArchiveError> {
        loop {
            let (_, gaps) = cover(inventory.layers.iter().map(|layer| layer.name), Lsn::ZERO..end);
            let mut wanted = self.store.layers().to_vec();
            wanted.retain(|layer| {
                layer.is_valid_file() && gaps.iter().any(|gap| coverage::overlaps(&layer.name, gap))
            });
            if wanted.is_empty() {
                return Ok(());
            }
            for layer in &wanted {
                self.upload_layer(inventory, layer).await?;
            }
        }
    }

    /// Skips a layer that is corrupt or was replaced.
    pub(super) async fn upload_layer(
        &self,
        inventory: &mut Inventory,
        layer: &Arc<Layer>,
    ) -> Result<(), ArchiveError> {
        let (file, name) = (layer.path.clone(), layer.name);
        // The open file stays readable if compaction deletes it.
        let verified = blocking(move || {
            let file = File::open(file)?;
            headwater_layer::verify(&file, &name, |_| Ok(()))?;
            Ok((file.metadata()?.len(), Arc::new(file)))
        });
        let (bytes, file) = match verified.await.map_err(|error| self.store.failed(layer, error)) {
            Err(_) if layer.is_corrupt() || !self.store.has(layer) => return Ok(()),
            verified => verified?,
        };
        let copy = ArchivedLayer { name, bytes, dir: EpochDir::of(self.epoch()) };
        let path = self.archive.layer_path(&copy);
        // X4: a repair can bring back a layer from before an erasure.
        if layer.precedes_erasure(self.erasure()) {
            self.health.lock().prunable = Lsn::ZERO;
        }
        self.archive.write(|store| put_file(store, &path, &file, &layer.path, bytes)).await?;
        debug!(file = %name, bytes, "history file archived");
        // A first upload can take hours, for which an earlier failure must not stay in the status.
        self.report(Task::Checkpoints, None);
        layer.set_uploaded();
        if inventory.layers.contains(&copy) {
            return Ok(());
        }
        inventory.layers.push(copy);
        let (files, total) = &mut self.health.lock().layers;
        (*files, *total) = (*files + 1, *total + bytes);
        Ok(())
    }
}
