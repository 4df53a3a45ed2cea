//! Replaces the layers that precede an erasure record.
//!
//! X2: a layer's name states the last erasure that it reflects. Names therefore show what is left to do, on every node and in
//! the archive, and also after a restart or a repair.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use headwater_protocol::Lsn;

use super::create::{Draft, TempFile};
use super::policy::Usage;
use super::{Layer, LayerStore, UNAVAILABLE, Worker};
use crate::error::FileError;
use crate::segment::{TEMP_EXTENSION, sync_dir};

impl Layer {
    /// Whether it may have entries that were removed before the erasure record at `lsn`.
    pub fn precedes_erasure(&self, lsn: Lsn) -> bool {
        self.name.erasure < lsn
    }
}

impl LayerStore {
    /// Requests layers up to `end`, to supersede those that an earlier RW has archived (X4).
    pub fn request_end(&self, end: Lsn) {
        self.requested_end.fetch_max(end.get(), Relaxed);
    }
}

impl Worker {
    pub(super) fn applied(&self) -> Lsn {
        (self.progress)().map_or(Lsn::ZERO, |progress| progress.applied)
    }

    /// Publishes a layer whose entries were chosen after the state had applied `began`. False if an erasure has overtaken it.
    pub(super) fn publish(&self, draft: Draft<'_>, began: Lsn) -> Result<bool, FileError> {
        let (horizon, erasure) = (self.durable_horizon()?, self.log.erasure());
        if began < erasure && erasure <= self.applied() {
            return Ok(false);
        }
        let (temp, name) = draft.finish(horizon)?;
        // A checkpoint can name an erasure that replay has yet to reach.
        self.store.publish(&temp.0, if erasure <= began { name.with_erasure(erasure) } else { name })?;
        Ok(true)
    }

    /// Whether [`Worker::erase`] has work.
    pub(super) fn is_erasing(&self) -> bool {
        let lsn = self.log.erasure();
        let is_due = |layer: &Arc<Layer>| {
            layer.precedes_erasure(lsn) && !layer.is_corrupt() && self.may_rewrite(layer)
        };
        self.store.layers().iter().any(is_due)
            || self.store.end().get() < self.store.requested_end.load(Relaxed)
    }

    /// Replaces the surveyed layers that precede the erasure, and returns their number. The survey began at the LSN `began`.
    pub(super) fn erase(
        &self,
        layers: &[Arc<Layer>],
        usages: &[Option<Usage>],
        began: Lsn,
    ) -> Result<usize, FileError> {
        let (lsn, mut count) = (self.log.erasure(), 0);
        if lsn > began {
            return Ok(0);
        }
        let mut has_archive = true;
        let mut due = Vec::from_iter((0..layers.len()).filter(|index| layers[*index].precedes_erasure(lsn)));
        // On a nearly full disk, the first ones free space for the others.
        due.sort_by_key(|index| usages[*index].map(|usage| usage.live));
        for index in due {
            let (layer, Some(usage)) = (&layers[index], usages[index]) else { continue };
            has_archive = has_archive && (!layer.is_offloaded() || self.wait_for_room());
            if layer.is_offloaded() && !has_archive {
                continue;
            }
            if !(usage.live == usage.total && self.rename(layer, lsn)?) {
                match self.rewrite(&layers[index..=index], &usages[index..=index]) {
                    // The status reports the archive's errors separately.
                    Err(error) if error.source.kind() == UNAVAILABLE => {
                        has_archive = false;
                        continue;
                    }
                    rewritten => rewritten?,
                }
            }
            count += 1;
        }
        if count > 0 {
            // A power failure must not bring the replaced files back.
            sync_dir(&self.store.dir)?;
        }
        self.extend_to(Lsn::new(self.store.requested_end.load(Relaxed)).min(began)).map(|()| count)
    }

    /// Adds the erasure to the name of a file without removed entries. False if it must be rewritten instead.
    fn rename(&self, layer: &Arc<Layer>, lsn: Lsn) -> Result<bool, FileError> {
        let _exclusive = (self.store.working.read(), self.store.replacing.lock());
        // H5.
        self.durable_horizon()?;
        // A link, because reads use the old name until the new one is listed.
        let link = TempFile(layer.path.with_extension(TEMP_EXTENSION));
        if !layer.is_valid_file() || !self.store.has(layer) || fs::hard_link(&layer.path, &link.0).is_err() {
            return Ok(false);
        }
        let name = layer.name.with_erasure(lsn);
        self.store.publish(&link.0, name)?;
        for renamed in self.store.layers().iter().filter(|other| other.name == name) {
            *renamed.verified.lock() = *layer.verified.lock();
        }
        Ok(true)
    }

    /// Writes layers up to `end`, and evicts nothing.
    fn extend_to(&self, end: Lsn) -> Result<(), FileError> {
        while self.store.end() < end {
            let _exclusive = (self.store.working.read(), self.store.extending.lock());
            let range = self.store.end()..self.fit(end, self.log.features().meta_since.unwrap_or(end))?;
            if !range.is_empty() {
                self.write(range)?;
            }
        }
        Ok(())
    }
}
