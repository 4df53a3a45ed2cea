//! Chooses and fetches the layers that a restored checkpoint needs.

use std::fs;
use std::ops::Range;

use headwater_protocol::Lsn;
use tracing::warn;

use super::staging::Staging;
use crate::names::EpochDir;
use crate::{Archive, ArchiveError, ArchivedLayer, coverage};

/// The source's layers, less those that a download has found corrupt or deleted.
pub(super) struct Layers<'a> {
    source: &'a Archive,
    /// If the source is a data directory: the archive that has the layers outside it.
    pub(super) history_from: Option<&'a Archive>,
    pub(super) usable: Vec<ArchivedLayer>,
    pub(super) corruption: Vec<ArchiveError>,
    /// Whether a range without a valid layer becomes a missing one, instead of failing the attempt.
    pub(super) accepts_gaps: bool,
    /// If the restore offloads: those for which the current attempt has stubs.
    pub(super) offloaded: Option<Vec<ArchivedLayer>>,
}

impl<'a> Layers<'a> {
    pub(super) fn new(source: &'a Archive, usable: Vec<ArchivedLayer>, offloads: bool) -> Layers<'a> {
        let offloaded = offloads.then(Vec::new);
        Layers { source, history_from: None, usable, corruption: Vec::new(), accepts_gaps: false, offloaded }
    }

    pub(super) fn source_of(&self, layer: &ArchivedLayer) -> &'a Archive {
        self.history_from.filter(|_| layer.dir != EpochDir::DATA_DIR).unwrap_or(self.source)
    }

    /// Fetches layers up to `end` for a replay that stops at `lsn`. Returns their size, or a range without a valid one.
    pub(super) async fn fetch(
        &mut self,
        staging: &Staging,
        end: Lsn,
        lsn: Lsn,
        progress: impl Fn(u64, u64),
    ) -> Result<Result<u64, Range<Lsn>>, ArchiveError> {
        let mut fetched = 0;
        self.offloaded.iter_mut().for_each(Vec::clear);
        'choose: loop {
            let (chosen, gaps) = coverage::available(&self.usable, staging.store.end()..end, lsn);
            if let Some(gap) = gaps.into_iter().next().filter(|_| !self.accepts_gaps) {
                return Ok(Err(gap));
            }
            let total = fetched + chosen.iter().map(|layer| layer.bytes).sum::<u64>();
            for layer in chosen {
                progress(fetched, total);
                match self.fetch_one(staging, &layer).await {
                    Err(error) if error.is_corruption() || error.is_not_found() => {
                        warn!(%error, "skipping an unreadable history file");
                        self.usable.retain(|other| *other != layer);
                        self.corruption.extend(Some(error).filter(ArchiveError::is_corruption));
                        continue 'choose;
                    }
                    restored => restored?,
                }
                fetched += layer.bytes;
            }
            staging.store.require(end);
            return Ok(Ok(fetched));
        }
    }

    /// Verifies `layer`, and extends the store with it or its stub. A range before it is marked as missing.
    async fn fetch_one(&mut self, staging: &Staging, layer: &ArchivedLayer) -> Result<(), ArchiveError> {
        let source = self.source_of(layer);
        let Some(offloaded) = &mut self.offloaded else {
            let file = source.fetch_layer(layer, &staging.path).await?;
            staging.store.require(layer.name.from);
            staging.store.extend(&file)?;
            // The file is still there if only a part of it was copied.
            let _ = fs::remove_file(&file.path);
            return Ok(());
        };
        let file = source.verified_copy(layer).await?;
        staging.store.require(layer.name.from);
        staging.store.extend_offloaded(&[layer.name])?;
        offloaded.push(layer.clone());
        if self.accepts_gaps {
            staging.fill_last_stub(&file)?;
        }
        Ok(())
    }
}
