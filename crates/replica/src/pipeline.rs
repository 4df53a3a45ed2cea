//! The apply pipeline: verifies and applies one link's records, then publishes the new positions.
//!
//! The follower thread drives it. A strong read that finds the state behind may also run a step.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_protocol::regions::{log, progress};
use headwater_protocol::{Epoch, LastRecord, Lsn};
use headwater_rdma::Region;
use headwater_shard_log::ShardLog;
use headwater_wal::LogCopy;
use parking_lot::Mutex;

use crate::apply::{Applier, ApplyError, Held};
use crate::control;
use crate::positions::Positions;
use crate::tracking::TrackedPrefix;
use crate::unapplied::Unapplied;

/// The awaited positions for which records go to disk at once. `RECEIVED` is one, so that a killed RO rarely loses
/// records that it has acknowledged. Other records are batched, because their commits depend only on the
/// RW's disk.
const ON_DISK: u64 = progress::bit(progress::RECEIVED) | progress::bit(progress::PERSISTED);

/// A reader runs the pipeline itself only if at most this much log is unapplied.
const HELPED_BYTES_MAX: u64 = 64 << 10;
/// [`HELPED_BYTES_MAX`] is divided by 1 + [observers](ShardLog::observers) / `HELPED_OBSERVERS`.
const HELPED_OBSERVERS: u64 = 8;

/// The region that one link writes into, and its applier.
///
/// - A step holds the lock throughout, so records are applied in order on whichever thread runs it.
/// - After [`ApplyPipeline::close`] this link applies nothing, so the next link can continue from its position.
/// - The same holds after a failed step, which may have consumed a record without applying it. The follower gets the
///   error exactly once, from a step or else from [`ApplyPipeline::close`].
pub struct ApplyPipeline {
    region: Arc<Region>,
    epoch: Epoch,
    inner: Mutex<Inner>,
    /// The next value of [`progress::DEMAND`].
    demand: AtomicU64,
    pub(crate) unapplied: Arc<Unapplied>,
}

struct Inner {
    applier: Applier,
    /// Set by `close`, and once the follower has an error.
    closed: bool,
    /// The error of a reader's step. The follower's next step returns it, which ends the link.
    failed: Option<ApplyError>,
    /// A heartbeat's commit LSN and clock echo. Once that LSN is applied, the state is current as of that time.
    freshness: Option<(Lsn, u64)>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stepped {
    /// Whether anything was received or applied.
    pub(crate) moved: bool,
    /// Whether more can be received; not while too much waits for this node's disk.
    pub(crate) has_room: bool,
    /// Whether reception is paused for an eviction. Its end rings no doorbell, so the follower must poll.
    pub(crate) awaits_eviction: bool,
    /// Where the next record begins.
    pub(crate) received: Lsn,
    /// The end of the last record applied.
    pub(crate) applied: Lsn,
    /// The end of what is on this node's disk.
    pub(crate) persisted: Lsn,
    /// This RO's clock as the RW last echoed it; 0 before the first echo.
    pub(crate) echo_us: u64,
}

impl ApplyPipeline {
    pub(crate) fn new(region: Arc<Region>, epoch: Epoch, applier: Applier) -> ApplyPipeline {
        let unapplied = applier.unapplied.clone();
        let inner = Inner { applier, closed: false, failed: None, freshness: None };
        ApplyPipeline { region, epoch, inner: Mutex::new(inner), demand: AtomicU64::new(0), unapplied }
    }

    /// The epoch of the link's RW.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether the RW has announced that it is ending its epoch.
    pub fn is_rw_ending(&self) -> bool {
        self.word(log::AWAITED) & log::ENDING != 0
    }

    /// Reads the control words once, then receives and applies what they allow.
    pub(crate) fn step(&self, shards: &ShardLog, positions: &Positions) -> Result<Stepped, ApplyError> {
        let mut inner = self.inner.lock();
        let stepped = match inner.failed.take() {
            Some(error) => Err(error),
            None => self.locked_step(&mut inner, shards, positions),
        };
        inner.closed |= stepped.is_err();
        stepped
    }

    /// A step by a reader, unless one is in progress, or so much is waiting that it would delay other clients (C3).
    pub(crate) fn help(&self, shards: &ShardLog, positions: &Positions) {
        let Some(mut inner) = self.inner.try_lock() else { return };
        let waiting = self.word(log::TAIL).saturating_sub(inner.applier.applied().lsn.get());
        if !inner.closed
            && waiting <= HELPED_BYTES_MAX / (1 + shards.observers() as u64 / HELPED_OBSERVERS)
            && inner.failed.is_none()
            && let Err(error) = self.locked_step(&mut inner, shards, positions)
        {
            inner.failed = Some(error);
        }
    }

    /// Starts to track a prefix, unless a step is in progress. That could take long.
    pub(crate) fn try_track(&self, prefix: &str, positions: &Positions) -> Option<Arc<TrackedPrefix>> {
        let applier = &mut self.inner.try_lock()?.applier;
        // Until its first step, the published LSN can include records that the previous link has dropped.
        let received = applier.received().max(Lsn::new(positions.received.load(Ordering::Relaxed)));
        applier.tracking.add(prefix, received)
    }

    /// A read waits for the log. If the RW ships it at intervals, the follower asks for it now (S7).
    pub(crate) fn demand_log(&self) {
        if self.word(log::AWAITED) & log::PACED != 0 {
            self.demand.fetch_add(1, Ordering::Release);
            self.region.ring();
        }
    }

    pub(crate) fn demand(&self) -> u64 {
        self.demand.load(Ordering::Acquire)
    }

    /// W12: the records in the ring buffer of an ended link matter more than the disk's headroom.
    pub(crate) fn stop_throttling(&self) {
        self.inner.lock().applier.stop_throttling();
    }

    /// Stops applying. Returns what is held, the log copy, and the error of a reader's step that the follower has not
    /// seen. What is held is on disk once the copy is dropped, which waits while the disk is full.
    pub fn close(&self) -> (Held, Option<LogCopy>, Option<ApplyError>) {
        let mut inner = self.inner.lock();
        inner.closed = true;
        let (held, copy) = inner.applier.close();
        (held, copy, inner.failed.take())
    }

    /// The last record in the state, and the end of what is on this node's disk. What is applied later ends after it.
    pub fn applied_and_flushed(&self) -> (LastRecord, Lsn) {
        let inner = self.inner.lock();
        (inner.applier.applied(), inner.applier.persisted())
    }

    fn locked_step(
        &self,
        inner: &mut Inner,
        shards: &ShardLog,
        positions: &Positions,
    ) -> Result<Stepped, ApplyError> {
        let (mut moved, mut echo_us) = (false, 0);
        if self.word(log::EPOCH) == self.epoch.get() {
            echo_us = self.word(log::CLOCK_ECHO);
            if inner.freshness.is_none() && echo_us > positions.fresh_as_of_us.load(Ordering::Relaxed) {
                inner.freshness = control::fresh_lsn(|at| self.word(at), echo_us).map(|lsn| (lsn, echo_us));
            }
            let committed = Lsn::new(self.word(log::FLUSHED));
            let tail = Lsn::new(self.word(log::TAIL));
            // This word can arrive after the tail (S1). The doorbell follows both, so the next step then flushes.
            let awaited = self.word(log::AWAITED) & ON_DISK != 0;
            moved = inner.applier.step(tail, committed, awaited, shards)?;
            inner.publish(positions, committed);
        }
        let (received, applied) = (inner.applier.received(), inner.applier.applied().lsn);
        let persisted = inner.applier.persisted();
        let (has_room, awaits_eviction) = (inner.applier.has_room(), inner.applier.awaits_eviction());
        Ok(Stepped { moved, has_room, awaits_eviction, received, applied, persisted, echo_us })
    }

    fn word(&self, word: usize) -> u64 {
        self.region.words()[word].load(Ordering::Acquire)
    }
}

impl Inner {
    /// Publishes the positions to readers.
    fn publish(&mut self, positions: &Positions, committed: Lsn) {
        let applied = self.applier.applied().lsn;
        positions.received.store(self.applier.received().get(), Ordering::Release);
        positions.committed.store(committed.get(), Ordering::Relaxed);
        if applied > positions.applied.get() && positions.is_consistent_at(applied) {
            positions.applied.advance(applied);
        }
        if let Some((lsn, as_of_us)) = self.freshness
            && applied >= lsn
            && positions.is_consistent_at(applied)
        {
            positions.fresh_as_of_us.fetch_max(as_of_us, Ordering::AcqRel);
            self.freshness = None;
        }
    }
}
