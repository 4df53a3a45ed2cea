//! Verifies one layer for the [scrubber](crate::Scrubber).

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Layer, LayerStore};
use crate::error::FileError;
use crate::pace::{Pace, drop_cached};

impl Layer {
    /// Whether this process has written it, or verified all of it, within `period`.
    pub(crate) fn was_verified_within(&self, period: Duration) -> bool {
        self.verified.lock().is_some_and(|at| at.elapsed() < period)
    }
}

impl LayerStore {
    /// Reads all of a layer from the disk or the archive, and marks it as valid or corrupt (H7). A stop, or the layer's
    /// replacement, ends that without an error.
    pub(crate) fn scrub(&self, layer: &Arc<Layer>, pace: &mut Pace<'_>) -> Result<(), FileError> {
        if !pace.consume(0) || !self.has(layer) {
            return Ok(());
        }
        drop_cached(&layer.path);
        let progress = |part: &[u8]| match pace.consume(part.len() as u64) && self.has(layer) {
            true => Ok(()),
            false => Err(io::Error::from(ErrorKind::Interrupted)),
        };
        match self.contents(layer).and_then(|file| headwater_layer::verify(&file, &layer.name, progress)) {
            Ok(()) => {
                layer.set_valid();
                *layer.verified.lock() = Some(Instant::now());
                Ok(())
            }
            Err(_) if pace.is_stopped() || !self.has(layer) => Ok(()),
            // The offloading thread tells a lost object from one that a prune has deleted.
            Err(error) if layer.is_offloaded() && error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(self.failed(layer, error)),
        }
    }
}
