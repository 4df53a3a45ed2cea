//! Verifies a running node's files in the background, and starts the repair of corrupt ones (F19).
//!
//! A *pass* reads the local layers, the node's state, the checkpoints, the log that recovery can need, and a share of the offloaded layers.
//! It keeps no state on disk. Instead, each role starts with a pass, and the wall clock chooses where that begins.

mod log;
mod pace;

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use tracing::{debug, warn};
use xxhash_rust::xxh3::xxh3_64;

use self::log::LogScrub;
pub(crate) use self::pace::{Pace, drop_cached};
use crate::data_dir::DataDir;
use crate::layers::{Layer, LayerStore, lower_priority};
use crate::record::now_ms;
use crate::recovered::LogIdentity;

/// The delay of the first pass, and the poll interval while a pass waits for the node.
const TICK: Duration = Duration::from_secs(1);
/// The first pass reads nothing but local layers for this long. Recovery has just read the log and a checkpoint, and a
/// node that keeps crashing should not keep downloading.
const START_DELAY: Duration = Duration::from_secs(60);
/// A corrupt local layer is read again at this interval: the error may be transient, or an operator may restore the file.
const RECHECK: Duration = Duration::from_secs(10);
/// Each offloaded layer is downloaded in one of this many passes.
const ARCHIVE_PASSES: u64 = 30;

/// Scrubs one data directory for as long as a role lasts.
pub struct Scrubber<'a> {
    dir: &'a DataDir,
    store: &'a LayerStore,
    pace: Pace<'a>,
    rechecked: Instant,
}

impl<'a> Scrubber<'a> {
    /// To stop it, make `is_stopped` return true, and unpark its thread.
    pub fn new(dir: &'a DataDir, store: &'a LayerStore, is_stopped: &'a dyn Fn() -> bool) -> Scrubber<'a> {
        Scrubber { dir, store, pace: Pace::new(is_stopped), rechecked: Instant::now() }
    }

    /// Starts a pass at the interval `every` until it is stopped. Without one, it only rechecks corrupt layers.
    ///
    /// `log` returns the log's identity, and an LSN up to which the node has committed, applied and flushed it.
    pub fn run(
        mut self,
        every: Option<Duration>,
        reads_archive: bool,
        log: &dyn Fn() -> Option<(LogIdentity, Lsn)>,
    ) {
        lower_priority();
        let Some(every) = every else {
            while self.wait_until(Instant::now() + RECHECK) {}
            return;
        };
        let (started, mut log_scrub) = (Instant::now(), LogScrub::new(self.dir, log));
        // By the wall clock, so that restarts and failovers continue the rotation.
        let mut share = now_ms() / (every.as_millis() as u64).max(1);
        let mut due = started + TICK.min(every);
        while self.wait_until(due) {
            let began = Instant::now();
            let mut is_complete = self.scrub_layers(every, |layer| !layer.is_offloaded());
            self.wait_until(started + START_DELAY.min(every));
            if let Err(error) = self.dir.scrub_state() {
                warn!(%error, "cannot repair the node's state; retrying in the next pass");
                is_complete = false;
            }
            is_complete &= self.scrub_log(&mut log_scrub, began + every.max(START_DELAY));
            if reads_archive {
                let is_due = |layer: &Layer| layer.name.checksum % ARCHIVE_PASSES == share % ARCHIVE_PASSES;
                is_complete &= self.scrub_layers(every, |layer| layer.is_offloaded() && is_due(layer));
            }
            if is_complete && !self.pace.is_stopped() {
                self.dir.health().end_scrub();
                debug!(took = ?began.elapsed(), "scrub complete");
            }
            (due, share) = (began + every, share + 1);
        }
    }

    /// Returns whether the log and the checkpoints were found valid, or were replaced, by `deadline`.
    fn scrub_log(&mut self, log: &mut LogScrub<'_>, deadline: Instant) -> bool {
        while !self.pace.is_stopped() {
            match log.run(&mut self.pace) {
                Ok(true) => return true,
                Ok(false) if Instant::now() < deadline => self.wait_until(Instant::now() + TICK),
                Ok(false) => break,
                Err(error) => {
                    warn!(%error, "cannot scrub the log; retrying in the next pass");
                    break;
                }
            };
        }
        false
    }

    /// Verifies the selected layers, except those written or verified recently. Returns whether it could read all.
    fn scrub_layers(&mut self, every: Duration, is_selected: impl Fn(&Layer) -> bool) -> bool {
        let mut layers =
            Vec::from_iter(self.store.layers().iter().filter(|layer| is_selected(layer)).cloned());
        // A node that restarts more often than a pass takes must not always verify the same ones.
        let first = xxh3_64(&now_ms().to_le_bytes()) as usize % layers.len().max(1);
        layers.rotate_left(first);
        let mut is_complete = true;
        for layer in layers {
            if self.pace.is_stopped() {
                return false;
            }
            if !layer.is_corrupt() && !layer.was_verified_within(every / 2) {
                is_complete &= self.scrub_layer(&layer);
            }
            self.recheck();
        }
        is_complete
    }

    fn scrub_layer(&mut self, layer: &Arc<Layer>) -> bool {
        let was_corrupt = layer.is_corrupt();
        match self.store.scrub(layer, &mut self.pace) {
            Ok(()) => return true,
            Err(_) if layer.is_corrupt() && !was_corrupt => self.dir.health().count_corruption(),
            Err(error) if !was_corrupt => {
                warn!(%error, "cannot scrub a history file; retrying in the next pass")
            }
            Err(_) => {}
        }
        layer.is_corrupt()
    }

    fn recheck(&mut self) {
        if self.rechecked.elapsed() >= RECHECK {
            for layer in
                self.store.layers().iter().filter(|layer| layer.is_corrupt() && !layer.is_offloaded())
            {
                self.scrub_layer(layer);
            }
            self.rechecked = Instant::now();
        }
    }

    /// False if it was stopped.
    fn wait_until(&mut self, until: Instant) -> bool {
        while Instant::now() < until && self.pace.sleep_until(until.min(self.rechecked + RECHECK)) {
            self.recheck();
        }
        !self.pace.is_stopped()
    }
}
