//! Checks that the latest state can be read back, and from a reasonable number of objects.
//!
//! A listing also shows objects that are in an archival storage class, or whose permissions or encryption key are gone.

use headwater_protocol::Lsn;

use super::Archiver;
use crate::contents::{Contents, LogObject, Object};
use crate::listing::keep_first;
use crate::names::EpochDir;
use crate::{ArchiveError, coverage};

/// Each audit reads this many log objects in turn: twice what a quiet cluster adds meanwhile.
const SAMPLE_OBJECTS: usize = 120;
/// Each audit reads the first layer, and this many in turn.
const SAMPLE_LAYERS: usize = 16;
/// A checkpoint is due after this many log objects: about a day's at the default interval.
const CHECKPOINT_OBJECTS: u64 = 8192;
/// A large checkpoint is replaced only after one log object for each such part of it.
const CHECKPOINT_BYTES_PER_OBJECT: u64 = 32 << 10;

/// Where the next samples start.
#[derive(Default)]
pub(super) struct SampledTo {
    log: Lsn,
    layers: Lsn,
}

impl Archiver {
    /// Reads one byte of the newest checkpoint, and of samples of its layers and of the later log.
    pub(super) async fn audit(
        &self,
        summary: &Contents,
        sampled_to: &mut SampledTo,
    ) -> Result<(), ArchiveError> {
        let history = self.wal.history();
        let (checkpoint, base) = (summary.newest_complete(history), summary.newest_base(history));
        // Lifecycle rules select by age and size, so the oldest object of each magnitude is always read.
        let mut oldest: [Vec<LogObject>; 64] = std::array::from_fn(|_| Vec::new());
        let (mut sample, mut count) = (Vec::new(), 0);
        for epoch in history.0.iter().filter(|epoch| summary.of(epoch).is_some()) {
            let end = history.end_of_epoch_at(epoch.start).unwrap_or(Lsn::new(u64::MAX));
            let visit = |object| match object {
                Object::Log(object) if object.from.max(base) < object.to.min(end) => {
                    count += 1;
                    let magnitude = object.to.since(object.from).ilog2() as usize;
                    keep_first(&mut oldest[magnitude], 1, &object, |object| object.from);
                    keep_first(&mut sample, SAMPLE_OBJECTS, &object, |object| {
                        (object.from < sampled_to.log, object.from)
                    });
                }
                _ => {}
            };
            if base < end {
                self.archive.each_object(EpochDir::of(epoch), base, visit).await?;
            }
        }
        let checkpoint_bytes = checkpoint.map_or(0, |checkpoint| checkpoint.bytes);
        if count >= CHECKPOINT_OBJECTS.max(checkpoint_bytes / CHECKPOINT_BYTES_PER_OBJECT) {
            self.wal.dir().request_checkpoint(base.advance(8));
        }
        let mut paths =
            Vec::from_iter(checkpoint.filter(|_| checkpoint_bytes > 0).map(|checkpoint| &checkpoint.path));
        paths.extend(oldest.iter().flatten().chain(&sample).map(|object| &object.path));
        let (layers, end) =
            (summary.layers_of(history), checkpoint.map_or(Lsn::ZERO, |checkpoint| checkpoint.layers_end));
        let mut layers = coverage::choose(&layers, Lsn::ZERO..end, Lsn::new(u64::MAX)).unwrap_or_default();
        layers.sort_by_key(|layer| (layer.name.from > Lsn::ZERO, layer.name.to <= sampled_to.layers));
        layers.truncate(1 + SAMPLE_LAYERS);
        let layer_paths = Vec::from_iter(layers.iter().map(|layer| self.archive.layer_path(layer)));
        paths.extend(&layer_paths);
        for path in paths {
            match self.archive.get_range(path, 0..1).await {
                // The next repair replaces a missing object.
                Ok(_) | Err(ArchiveError::Store { source: object_store::Error::NotFound { .. }, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        sampled_to.layers = layers.last().map_or(Lsn::ZERO, |layer| layer.name.to);
        sampled_to.log = sample.last().map_or(Lsn::ZERO, |object| object.to);
        Ok(())
    }
}
