//! Commits batches of records in the order that keeps reads linearizable (W3).
//!
//! ```text
//! 1 stamp         page, shard, global      later strong reads on an RO require the batch
//! 2 apply         the RW's shard log       clients of the RW can see it
//! 3 publish       commit LSN to the ROs    clients of an RO can see it
//! 4 acknowledge   the writers              the writers know the outcome
//! ```
//!
//! No client sees a write before it is stamped, so any fetch sent afterwards covers it. Other orders allow
//! stale strong reads. Suppose that the write has LSN 60 and an RO has applied 50:
//!
//! | Wrong order | First | Then |
//! | --- | --- | --- |
//! | stamp after apply | a client reads 60 on the RW | the RO fetches 50 and serves stale data |
//! | stamp after publish | a client reads 60 on another RO | the same |
//! | stamp after acknowledge | the writer learns that 60 committed | the same |
//! | apply after publish | a client reads 60 on an RO | the RW serves 50 |
//! | apply after acknowledge | the writer learns that 60 committed | the RW serves 50 |
//!
//! A record commits once it is flushed locally, its commit condition is met, every read lease holder has
//! received it (L1) and all earlier records have committed. Four events advance the commit LSN: a flush, RO
//! progress observed by a shipper, the expiry of a read lease, and the deadline of a request that asked for
//! more than the default commit mode. A detaching RO commits nothing.
//! A new RO is noticed when its shipper first checks its progress.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::task::Poll;
use std::time::{Duration, Instant};

use headwater_node::{EXIT_FAULT, Stop};
use headwater_protocol::{CommitMode, Error, LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use headwater_timestamp::{Position, Table};
use headwater_wal::Wal;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout, timeout_at};
use tracing::{debug_span, error};

use crate::lease::quorum::QuorumLease;
use crate::lease::read::{LogPositions, ReadLeases};
use crate::replication::replicas::Replicas;
use crate::write::condition::{Applied, CommitCondition, ReplicaPositions};
use crate::write::stages::Stages;
use crate::write::writer::{InFlight, Writer};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::commit";

/// How long what waits for ROs may take to become visible when the RW stops in order.
const SETTLE_MAX: Duration = Duration::from_secs(2);

/// How long a write may wait for ROs by a mode that its client chose, however long the client does: it holds up all writes behind it.
const HOLDS_UP_MAX: Duration = Duration::from_secs(60);

/// What the RW is told of commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// The mode of a write that does not say.
    pub(crate) default: CommitMode,
    /// Whether a write is refused when fewer ROs are attached than its mode waits for.
    pub(crate) refuse_when_short: bool,
    /// The duration of read leases.
    pub(crate) read_lease_us: u64,
}

impl Rules {
    /// The commit condition of the recovered log. A restarted RW keeps its whole log, including records that
    /// were waiting for ROs (W8). A failover could still lose those, so until the default mode is met for
    /// them the RW serves no read and commits no later write, in any mode.
    fn recovered(&self) -> CommitCondition {
        CommitCondition { mode: self.default, fallback: None }
    }
}

/// The steps of W3 and the positions that they move.
pub(crate) struct Commit {
    pub(crate) writer: Arc<Writer>,
    pub(crate) table: Table,
    pub(crate) log: Arc<ShardLog>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) rules: Rules,
    pub(crate) applied: Applied,
    pub(crate) quorum_lease: QuorumLease,
    /// Nobody waits any more for ROs: they follow another RW, or are about to.
    given_up: Stop,
    pub(crate) wal: Arc<Wal>,
    visible: Position,
    /// How long its stages take.
    pub(crate) stages: Stages,
    /// The last record that is visible: where a checkpoint begins.
    last: Mutex<LastRecord>,
    /// The commit lock, held while a batch goes through the steps. Read leases are granted and ended only under it (L4).
    steps: Mutex<()>,
    /// Locked briefly, and after `steps`, so that a status does not wait for a batch (C2).
    read_leases: Mutex<ReadLeases>,
}

impl Commit {
    pub(crate) fn new(
        writer: Arc<Writer>,
        table: Table,
        log: Arc<ShardLog>,
        replicas: Arc<Replicas>,
        wal: Arc<Wal>,
        rules: Rules,
    ) -> Commit {
        let visible = Position::new(wal.published());
        let applied = Applied::default();
        let last = Mutex::new(wal.first_record());
        let lease = Duration::from_millis(wal.history().current().map_or(0, |epoch| epoch.lease_ms));
        let quorum_lease = QuorumLease::new(rules.default, replicas.clone(), lease, wal.recovered());
        let read_leases = Mutex::new(ReadLeases::new(rules.read_lease_us));
        let (given_up, stages) = (Stop::default(), Stages::default());
        // Before an RO can attach.
        writer.awaited.note(&rules.recovered(), wal.recovered());
        Commit {
            writer,
            table,
            log,
            replicas,
            rules,
            applied,
            quorum_lease,
            given_up,
            wal,
            visible,
            stages,
            last,
            steps: Mutex::new(()),
            read_leases,
        }
    }

    /// Stamped and visible up to here; what writers wait for.
    pub(crate) fn visible(&self) -> &Position {
        &self.visible
    }

    /// What ROs may apply and show.
    pub(crate) fn published(&self) -> Lsn {
        self.wal.published()
    }

    /// The same, and nothing that comes later has been shown to anybody yet: of what is being carried, some is seen before all is published.
    pub(crate) fn published_as_shown(&self) -> Lsn {
        let _steps = self.steps.lock();
        self.published()
    }

    /// The last record that is visible.
    pub(crate) fn last(&self) -> LastRecord {
        *self.last.lock()
    }

    /// Whether what was recovered may be seen: until then nothing else becomes visible either.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.visible.get() >= self.wal.recovered()
    }

    /// The positions of ROs that somebody waits for, as the control word `AWAITED` says them.
    pub(crate) fn awaited(&self) -> u64 {
        self.writer.awaited.bits(self.published())
    }

    /// What a write waits for whose client asked for this mode, or for none, until this deadline. An error if it is to be refused for
    /// want of ROs.
    pub(crate) fn condition(
        &self,
        asked: Option<CommitMode>,
        deadline: Instant,
    ) -> Result<CommitCondition, Error> {
        let Rules { default, refuse_when_short, .. } = self.rules;
        let mode = asked.unwrap_or(default);
        let needed = u32::from(mode.replicas());
        if refuse_when_short && needed > 0 {
            let attached = self.replicas.attached();
            if attached < needed {
                return Err(Error::TooFewReplicas { attached, needed });
            }
        }
        let can_fall_back = mode != default && mode != CommitMode::Local;
        let from = deadline.min(Instant::now() + HOLDS_UP_MAX);
        Ok(CommitCondition { mode, fallback: can_fall_back.then_some((from, default)) })
    }

    /// An RO's positions moved, or a deadline passed.
    pub(crate) fn moved(&self) {
        if self.awaited() != 0 {
            self.advance();
        }
    }

    /// Carries every record whose condition holds through W3, up to the first whose does not. Ends the process where the state machine
    /// refuses what was decided: then the log and the state disagree, and nothing more may be answered.
    pub(crate) fn advance(&self) {
        let _steps = self.steps.lock();
        // Before the notes: of what is flushed they are all there.
        let flushed = self.wal.flushed();
        let positions =
            if self.awaited() == 0 { ReplicaPositions::default() } else { self.replicas.positions() };
        if !self.is_confirmed() && self.rules.recovered().hold(self.wal.recovered(), &positions) {
            self.carry(Vec::new(), self.wal.recovered());
        }
        let committed = self.is_confirmed().then(|| self.published());
        let gate = self.read_leases().update(LogPositions { flushed, committed });
        if self.is_confirmed() {
            let (batch, to) = self.writer.take(flushed, |record| {
                gate.is_none_or(|gate| record.lsn <= gate) && record.condition.hold(record.lsn, &positions)
            });
            if let Some(to) = to.filter(|to| *to > self.published()) {
                debug_span!(target: LOG_TARGET, "stamp", records = batch.len(), %to)
                    .in_scope(|| self.carry(batch, to));
            }
        }
        self.applied.advance(&positions);
    }

    /// Only [`Commit::advance`] may [update](ReadLeases::update) them.
    pub(crate) fn read_leases(&self) -> MutexGuard<'_, ReadLeases> {
        self.read_leases.lock()
    }

    /// Whether flushed records are uncommitted while a read lease gates commits.
    pub(crate) fn waits_for_holders(&self) -> bool {
        self.read_leases().next_expiry().is_some() && self.published() < self.wal.flushed()
    }

    /// Resumes commits whenever a read lease expires (L6). A shipper cannot: it may have ended, or be blocked in
    /// a send. Runs until it is aborted.
    pub(crate) async fn expire_read_leases(self: Arc<Self>) {
        let mut has_expired = false;
        loop {
            // The commit lock, and the writes that waited, must not delay this thread's other tasks (C2).
            let commit = self.clone();
            let check = move || {
                if has_expired {
                    commit.advance();
                }
                let read_leases = commit.read_leases();
                (read_leases.joined.clone(), read_leases.next_expiry())
            };
            let Ok((joined, next)) = tokio::task::spawn_blocking(check).await else { return };
            has_expired = tokio::select! {
                () = joined.notified() => false,
                () = sleep(next.unwrap_or_default()), if next.is_some() => true,
            };
        }
    }

    /// The steps, for records that end at or before `to`.
    fn carry(&self, batch: Vec<InFlight>, to: Lsn) {
        let began = Instant::now();
        batch.iter().for_each(|record| record.write.stamp(&self.table, record.lsn));
        self.table.stamp_global(to);

        let last = batch.last().map(|record| record.last);
        let mut visible = Vec::with_capacity(batch.len());
        for record in batch {
            if let Err(violation) = record.write.apply(&self.log, record.last, &mut visible) {
                error!(
                    target: LOG_TARGET, %violation, lsn = %record.lsn,
                    "cannot apply a committed record; exiting. This is a bug in Headwater"
                );
                std::process::exit(EXIT_FAULT);
            }
        }
        self.writer.made_visible(&visible);
        if let Some(last) = last {
            *self.last.lock() = last;
        }

        self.wal.set_published(to);
        // Meets the fence in `Shipper::ship`.
        fence(Ordering::SeqCst);
        self.replicas.publish(to);
        let published = Instant::now();
        self.stages.stamp.record(published - began);

        self.visible.advance(to);
        self.stages.answer.record_since(published);
    }

    /// Waits until everything up to `lsn` is visible. False if it is not by the deadline, or if it is given up.
    pub(crate) async fn shows(&self, lsn: Lsn, deadline: Instant) -> bool {
        let mut reached = pin!(timeout_at(deadline.into(), self.visible.reached(lsn)));
        poll_fn(|context| match reached.as_mut().poll(context) {
            Poll::Ready(reached) => Poll::Ready(reached.is_ok()),
            // After it waits: who gives up wakes it, or has said so before.
            Poll::Pending if self.given_up.is_stopped() => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// From now on nobody waits for ROs.
    pub(crate) fn give_up(&self) {
        self.given_up.stop();
        self.visible.wake_all();
    }

    /// Returns when nobody waits for ROs any more.
    pub(crate) async fn is_given_up(&self) {
        self.given_up.stopped().await;
    }

    /// Once the reign ends, ROs get [`SETTLE_MAX`] for what waits for them, however long its clients would wait.
    pub(crate) async fn give_up_after(&self, stop: &Stop) {
        stop.stopped().await;
        sleep(SETTLE_MAX).await;
        self.give_up();
    }

    /// Waits until everything that was appended is visible. False if some of it still waits for ROs after [`SETTLE_MAX`]: nobody knows
    /// whether they will come; or at once if they will not.
    pub(crate) async fn settled(&self) -> bool {
        let waits_for_ros = || self.awaited() != 0 || self.waits_for_holders();
        loop {
            let all_visible = self.visible.reached(self.wal.appended());
            let in_vain = self.given_up.is_stopped() && waits_for_ros();
            let patience = if in_vain { Duration::ZERO } else { SETTLE_MAX };
            match timeout(patience, all_visible).await {
                Ok(()) => return true,
                Err(_) if waits_for_ros() => return false,
                // It is the disk that takes long.
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
