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
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::task::Poll;
use std::time::{Duration, Instant};

use headwater_node::{EXIT_FAULT, Stop};
use headwater_protocol::{CommitMode, Error, LastRecord, Lsn};
use headwater_shard_log::ShardLog;
use headwater_timestamp::{Position, Table};
use headwater_wal::{AppendError, RecentLog, Wal};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{sleep, timeout, timeout_at};
use tracing::{debug_span, error};

use crate::lease::read::{LogPositions, ReadLeases};
use crate::replication::replicas::Replicas;
use crate::write::condition::{Applied, CommitCondition, ReplicaPositions};
use crate::write::stages::Stages;
use crate::write::writer::{InFlight, Writer};

/// How long a graceful shutdown waits for ROs to acknowledge the pending writes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the close record waits if too few ROs count. Those that are attached can still receive it.
const SHORT_CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The longest wait for a commit mode that a client chose, whatever its deadline, because the write blocks later ones.
const FALLBACK_AFTER_MAX: Duration = Duration::from_secs(60);

/// The settings that govern commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitSettings {
    /// The mode of a write that specifies none.
    pub(crate) default: CommitMode,
    /// Whether a write is refused when fewer ROs are attached than its mode waits for.
    pub(crate) refuse_when_short: bool,
    /// The duration of read leases.
    pub(crate) read_lease_us: u64,
}

impl CommitSettings {
    /// The commit condition of the close record, and of the recovered log. A restarted RW keeps its whole log, including records that
    /// were waiting for ROs (W8). A failover could still lose those, so until the default mode is met for
    /// them the RW serves no read and commits no later write, in any mode.
    fn recovered(&self) -> CommitCondition {
        CommitCondition { mode: self.default, fallback: None }
    }
}

/// Runs the steps of W3, and owns the positions that they advance.
///
/// Invariant: visible ≤ commit LSN ≤ stamped ≤ flushed.
///
/// Lock order: the WAL's flush lock, `commit_lock`, the writer lock. Never wait for a commit under the writer lock.
pub(crate) struct Committer {
    pub(super) writer: Arc<Writer>,
    table: Table,
    pub(super) log: Arc<ShardLog>,
    pub(super) replicas: Arc<Replicas>,
    settings: CommitSettings,
    pub(super) applied: Applied,
    /// Set when requests must stop waiting for ROs, because the role is ending.
    waits_aborted: Stop,
    /// Set before the close record is appended. No other record is uncommitted then.
    is_closed: AtomicBool,
    pub(super) wal: Arc<Wal>,
    recent: Arc<RecentLog>,
    visible: Position,
    stages: Stages,
    /// The last applied record, at which a checkpoint can begin.
    last: Mutex<LastRecord>,
    /// The last record of the previous epoch, if it is known to be committed.
    inherited: Option<LastRecord>,
    /// Held while a batch goes through the steps. Read leases are granted and ended only under it (L4).
    commit_lock: Mutex<()>,
    /// Held only briefly, so that a status does not wait for a batch (C2). Never taken before `commit_lock`.
    read_leases: Mutex<ReadLeases>,
}

impl Committer {
    pub(crate) fn new(
        writer: Arc<Writer>,
        table: Table,
        log: Arc<ShardLog>,
        replicas: Arc<Replicas>,
        wal: Arc<Wal>,
        settings: CommitSettings,
    ) -> Committer {
        let visible = Position::new(wal.published());
        let applied = Applied::default();
        let last = Mutex::new(wal.first_record());
        let read_leases = Mutex::new(ReadLeases::new(settings.read_lease_us));
        let (waits_aborted, stages) = (Stop::default(), Stages::default());
        // Noted before any RO attaches, so that each reports at once when it has the recovered log.
        writer.awaited.note(&settings.recovered(), wal.recovered());
        Committer {
            writer,
            table,
            log,
            replicas,
            settings,
            applied,
            waits_aborted,
            is_closed: AtomicBool::new(false),
            recent: RecentLog::of_rw(&wal),
            wal,
            visible,
            stages,
            last,
            inherited: None,
            commit_lock: Mutex::new(()),
            read_leases,
        }
    }

    /// Notes that the previous epoch ends with `end`.
    pub(crate) fn continuing(self, end: LastRecord) -> Committer {
        let is_committed = Lsn::ZERO < end.lsn && end.lsn <= self.published();
        Committer { inherited: is_committed.then_some(end), ..self }
    }

    /// The mode of a write that specifies none.
    pub(crate) fn default_mode(&self) -> CommitMode {
        self.settings.default
    }

    /// The duration of read leases.
    pub(crate) fn read_lease_us(&self) -> u64 {
        self.settings.read_lease_us
    }

    /// The committed records that are still in the WAL.
    pub(crate) fn recent(&self) -> &Arc<RecentLog> {
        &self.recent
    }

    /// The histograms of a write's stages.
    pub(crate) fn stages(&self) -> &Stages {
        &self.stages
    }

    /// The LSN up to which all steps are complete. Responses wait for it.
    pub(crate) fn visible(&self) -> &Position {
        &self.visible
    }

    /// The commit LSN, up to which ROs may apply.
    pub(crate) fn published(&self) -> Lsn {
        self.wal.published()
    }

    /// A commit LSN that covers everything that any client has read so far. A batch is readable on the RW (step 2)
    /// before it is published (step 3), so this takes the commit lock to wait for a batch in progress.
    pub(crate) fn published_after_batch(&self) -> Lsn {
        let _steps = self.commit_lock.lock();
        self.published()
    }

    pub(crate) fn last(&self) -> LastRecord {
        *self.last.lock()
    }

    /// Where a checkpoint can begin. `None` while the state has records that a failover could still lose.
    pub(crate) fn checkpoint_start(&self) -> Option<LastRecord> {
        if self.is_confirmed() { Some(self.last()) } else { self.inherited }
    }

    /// Whether the recovered log is committed. No later record commits before it.
    #[inline]
    pub(crate) fn is_confirmed(&self) -> bool {
        self.covers_recovered_log(self.visible.get())
    }

    /// Whether the log up to `lsn` includes all that this epoch has started with.
    #[inline]
    pub(crate) fn covers_recovered_log(&self, lsn: Lsn) -> bool {
        lsn >= self.wal.recovered()
    }

    /// The control word `AWAITED`: the RO positions that commits or responses wait for.
    pub(crate) fn awaited(&self) -> u64 {
        self.writer.awaited.bits(self.published())
    }

    /// The commit condition of a new write. Fails if too few ROs are attached and `commit_when_short` is `refuse`.
    pub(super) fn condition(&self, mode: CommitMode, deadline: Instant) -> Result<CommitCondition, Error> {
        let CommitSettings { default, refuse_when_short, .. } = self.settings;
        let needed = u32::from(mode.replicas());
        if refuse_when_short && needed > 0 {
            let attached = self.replicas.attached();
            if attached < needed {
                return Err(Error::TooFewReplicas { attached, needed });
            }
        }
        let can_fall_back = mode != default && mode != CommitMode::Local;
        let from = || deadline.min(Instant::now() + FALLBACK_AFTER_MAX);
        Ok(CommitCondition { mode, fallback: can_fall_back.then(|| (from(), default)) })
    }

    /// Called when RO positions or the commit quorum change, or a deadline passes. That matters only if ROs are
    /// awaited.
    pub(crate) fn advance_if_awaited(&self) {
        if self.awaited() != 0 {
            self.advance();
        }
    }

    /// Commits the longest prefix of the log whose conditions are met (W3). Exits the process if the shard log rejects
    /// a record, because the log and the state then disagree.
    pub(crate) fn advance(&self) {
        let _steps = self.commit_lock.lock();
        // Read before `awaited`. A record's condition is noted before its append, so `awaited` covers all up to here.
        let flushed = self.wal.flushed();
        let positions =
            if self.awaited() == 0 { ReplicaPositions::default() } else { self.replicas.positions() };
        if !self.is_confirmed() && self.settings.recovered().is_met(self.wal.recovered(), &positions) {
            self.commit_batch(Vec::new(), self.wal.recovered());
        }
        let committed = self.is_confirmed().then(|| self.published());
        let gate = self.read_leases().update(LogPositions { flushed, committed });
        // L10: a lease holder's reads wait for the records that it has received.
        self.wal.set_urgent(gate.is_some());
        if self.is_confirmed() {
            let (batch, to) = self.writer.take(flushed, |record| {
                gate.is_none_or(|gate| record.lsn <= gate) && record.condition.is_met(record.lsn, &positions)
            });
            // A replica that had applied a close record without a quorum could not follow the next RW with its log.
            let is_met = |to: &Lsn| {
                !self.is_closed.load(Ordering::SeqCst) || self.settings.recovered().is_met(*to, &positions)
            };
            if let Some(to) = to.filter(|to| *to > self.published()).filter(is_met) {
                debug_span!("stamp", records = batch.len(), %to).in_scope(|| self.commit_batch(batch, to));
            }
        }
        self.applied.advance(&positions);
    }

    /// Locks the read leases. Only [`Committer::advance`] may [update](ReadLeases::update) them.
    pub(crate) fn read_leases(&self) -> MutexGuard<'_, ReadLeases> {
        self.read_leases.lock()
    }

    /// Whether flushed records are uncommitted while a read lease gates commits.
    pub(crate) fn waits_for_holders(&self) -> bool {
        self.read_leases().next_expiry().is_some() && self.published() < self.wal.flushed()
    }

    /// Resumes commits whenever a read lease expires (L6). A shipper cannot: it may have ended, or be blocked in
    /// a post. Runs until it is aborted.
    pub(crate) async fn expire_read_leases(self: Arc<Self>) {
        let mut has_expired = false;
        loop {
            // Use a blocking thread: taking the commit lock and applying writes must not stall the control thread (C2).
            let committer = self.clone();
            let check = move || {
                if has_expired {
                    committer.advance();
                }
                let read_leases = committer.read_leases();
                (read_leases.joined.clone(), read_leases.next_expiry())
            };
            let Ok((joined, next)) = tokio::task::spawn_blocking(check).await else { return };
            has_expired = tokio::select! {
                () = joined.notified() => false,
                () = sleep(next.unwrap_or_default()), if next.is_some() => true,
            };
        }
    }

    /// Runs the four steps for `batch`, and moves the commit LSN to `to`. The caller holds the commit lock.
    fn commit_batch(&self, batch: Vec<InFlight>, to: Lsn) {
        let began = Instant::now();
        batch.iter().for_each(|record| record.write.stamp(&self.table, record.lsn));
        self.table.stamp_global(to);

        // Nothing is readable yet, so a violation ends the process before any client can depend on it.
        let positions = [self.visible.get(), self.published(), to, self.table.global(), self.wal.flushed()];
        assert!(
            positions.is_sorted(),
            "visible ≤ commit LSN ≤ batch ≤ stamped ≤ flushed does not hold: {positions:?}"
        );

        let last = batch.last().map(|record| record.last);
        let mut visible = Vec::with_capacity(batch.len());
        for record in batch {
            if let Err(violation) = record.write.apply(&self.log, record.last, &mut visible) {
                error!(
                    %violation, lsn = %record.lsn,
                    "cannot apply a committed record; exiting. This is a bug in Headwater"
                );
                std::process::exit(EXIT_FAULT);
            }
        }
        self.writer.made_visible(&visible);
        if let Some(last) = last {
            *self.last.lock() = last;
            self.recent.applied(last);
        }

        self.wal.set_published(to);
        // Pairs with the fence in `ShipState::send`. A shipper that overwrites the word below with an older commit LSN
        // then sees this one, and sends it.
        fence(Ordering::SeqCst);
        self.replicas.schedule.committed(to);
        let published = Instant::now();
        self.stages.stamp.record(published - began);

        self.visible.advance(to);
        self.stages.answer.record_since(published);
    }

    /// Waits until `lsn` is visible. Returns false at `deadline`, or after [`Committer::abort_waits`].
    pub(crate) async fn wait_visible(&self, lsn: Lsn, deadline: Instant) -> bool {
        let mut reached = pin!(timeout_at(deadline.into(), self.visible.reached(lsn)));
        poll_fn(|context| match reached.as_mut().poll(context) {
            Poll::Ready(reached) => Poll::Ready(reached.is_ok()),
            // Checked after the poll has registered the waker. `abort_waits` sets the flag before it wakes, so this
            // task either sees the flag or is woken.
            Poll::Pending if self.waits_aborted.is_stopped() => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Fails every current and future wait for a commit. The records stay in the log, and may still commit.
    pub(crate) fn abort_waits(&self) {
        self.waits_aborted.stop();
        self.visible.wake_all();
    }

    pub(crate) async fn until_waits_aborted(&self) {
        self.waits_aborted.stopped().await;
    }

    /// Aborts the waits [`DRAIN_TIMEOUT`] after `stop`, whatever the clients' deadlines.
    pub(crate) async fn abort_waits_after(&self, stop: &Stop) {
        stop.stopped().await;
        sleep(DRAIN_TIMEOUT).await;
        self.abort_waits();
    }

    /// Waits until the whole log is visible. Returns false if records still wait for ROs after [`DRAIN_TIMEOUT`], or at
    /// once if they do and the waits were aborted.
    pub(crate) async fn drain(&self) -> bool {
        let waits_for_ros = || self.awaited() != 0 || self.waits_for_holders();
        loop {
            let all_visible = self.visible.reached(self.wal.appended());
            let is_futile = self.waits_aborted.is_stopped() && waits_for_ros();
            let limit = if is_futile { Duration::ZERO } else { DRAIN_TIMEOUT };
            match timeout(limit, all_visible).await {
                Ok(()) => return true,
                Err(_) if waits_for_ros() => return false,
                // Only the local flush is outstanding, and it has no timeout.
                Err(_) => {}
            }
        }
    }

    /// Appends the close record after a complete [drain](Committer::drain), and returns the log's end.
    pub(crate) fn close(&self) -> Result<Lsn, AppendError> {
        self.is_closed.store(true, Ordering::SeqCst);
        // Any LSN within the record makes the ROs report their positions until it has committed.
        self.writer.awaited.note(&self.settings.recovered(), self.wal.appended().advance(8));
        self.writer.close()
    }

    /// Waits until the flushed close record meets the default commit mode. Returns false if it does not in time.
    pub(crate) async fn commit_close_record(&self) -> bool {
        let has_quorum = self.replicas.attached() >= self.settings.default.replicas().into();
        let limit = if has_quorum { DRAIN_TIMEOUT } else { SHORT_CLOSE_TIMEOUT };
        timeout(limit, self.visible.reached(self.wal.appended())).await.is_ok()
    }
}

#[cfg(test)]
pub(crate) mod tests;
