//! Verifies a running node's files in the background, and starts the repair of corrupt ones (F19).
//!
//! A *pass* reads the local layers, the node's state, the checkpoints, the log that recovery can need, and a share of the offloaded layers.
//! It keeps no state on disk. Instead, each role starts with a pass, and the wall clock chooses where that begins.

mod log;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use tracing::{debug, warn};
use xxhash_rust::xxh3::xxh3_64;

use self::log::LogScrub;
use crate::data_dir::DataDir;
use crate::identity::LogIdentity;
use crate::layers::{Layer, LayerStore, lower_priority};
use crate::pace::Pace;
use crate::record::now_ms;
use crate::upkeep::{self, Job, Outcome, Schedule, plan};

/// The delay of the first pass, and the poll interval while a pass waits for the node.
const TICK: Duration = Duration::from_secs(1);
/// The first pass reads nothing but local layers for this long. Recovery has just read the log and a checkpoint, and a
/// node that keeps crashing should not keep downloading.
const START_DELAY: Duration = Duration::from_secs(60);
/// A corrupt local layer is read again at this interval: the error may be transient, or an operator may restore the file.
const RECHECK: Duration = Duration::from_secs(10);

/// Scrubs one data directory for as long as a role lasts.
pub struct Scrubber<'a> {
    dir: &'a DataDir,
    store: &'a LayerStore,
    pace: Pace<'a>,
    rechecked: Instant,
}

/// The job of the thread `scrub`.
struct Scrubbing<'a> {
    scrubber: Scrubber<'a>,
    log: LogScrub<'a>,
    reads_archive: bool,
    started: Instant,
    next: Option<Pass>,
}

#[derive(Clone, Copy)]
struct Pass {
    every: Duration,
    due: Instant,
    number: u64,
}

impl Job for Scrubbing<'_> {
    /// A pass logs each file that it cannot read, and continues with the others.
    type Error = Infallible;

    fn schedule(&self) -> Schedule {
        let recheck = self.scrubber.rechecked + RECHECK;
        let next = self.next.map_or(recheck, |pass| pass.due.min(recheck));
        Schedule::every(next.saturating_duration_since(Instant::now()))
    }

    fn round(&mut self, _: u32) -> Outcome<Infallible> {
        self.scrubber.recheck();
        let now = Instant::now();
        let Some(pass) = self.next.filter(|pass| pass.due <= now) else { return Outcome::Idle };
        self.next = Some(Pass { due: now + pass.every, number: pass.number + 1, ..pass });
        self.scrub_all(pass);
        Outcome::Done
    }

    fn show(&self, _: Option<&Infallible>) {}

    fn log(&self, error: &Infallible) {
        match *error {}
    }
}

impl Scrubbing<'_> {
    fn scrub_all(&mut self, Pass { every, number, .. }: Pass) {
        let scrubber = &mut self.scrubber;
        let began = Instant::now();
        let mut is_complete = scrubber.scrub_layers(every, |layer| !layer.is_offloaded());
        scrubber.wait_until(self.started + START_DELAY.min(every));
        if let Err(error) = scrubber.dir.scrub_state() {
            warn!(%error, "cannot repair the node's state; retrying in the next pass");
            is_complete = false;
        }
        is_complete &= scrubber.scrub_log(&mut self.log, began + every.max(START_DELAY));
        if self.reads_archive {
            let is_due =
                |layer: &Layer| layer.is_offloaded() && plan::scrubs_offloaded(number, layer.name.checksum);
            is_complete &= scrubber.scrub_layers(every, is_due);
        }
        if is_complete && !scrubber.pace.is_stopped() {
            scrubber.dir.health().end_scrub();
            debug!(took = ?began.elapsed(), "scrub complete");
        }
    }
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
        self,
        every: Option<Duration>,
        reads_archive: bool,
        log: &dyn Fn() -> Option<(LogIdentity, Lsn)>,
    ) {
        lower_priority();
        let is_stopped = self.pace.is_stopped;
        let started = Instant::now();
        let next = every.map(|every| Pass {
            every,
            due: started + TICK.min(every),
            // By the wall clock, so that restarts and failovers continue the rotation.
            number: now_ms() / (every.as_millis() as u64).max(1),
        });
        let log = LogScrub::new(self.dir, log);
        upkeep::run(Scrubbing { scrubber: self, log, reads_archive, started, next }, is_stopped);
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
