//! Verifies records from the ring buffer and applies them, never past the commit LSN (S3).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_attach::Attached;
use headwater_protocol::embedded::Selection;
use headwater_protocol::regions::log;
use headwater_protocol::replication::ReplicationPosition;
use headwater_protocol::{LastRecord, Lsn};
use headwater_shard_log::{ShardLog, StepKind, Violation};
use headwater_timestamp::Layout;
use headwater_wal::{LogCopy, Received, Receiver, RecentLog, Record, Unverified};
use thiserror::Error;

use crate::lease::table::ReceivedTable;
use crate::partial::apply_selected;
use crate::quota::{Budget, Quota, TooSmall};
use crate::tracking::Tracking;
use crate::unapplied::{INDEXED_CHANGES_MIN, Unapplied, changes};

/// The most records that a step receives. It then applies this many changes at most, give or take a record, so that
/// reception never waits long for large commits (R9).
const BATCH: usize = 1024;
/// The most log bytes per step, give or take a record. Entries then reuse the memory that earlier steps freed.
const BATCH_BYTES: u64 = 4 << 20;
/// While committed records wait to be applied, reception gets at most this far ahead, give or take a step.
const AHEAD_BYTES_MAX: u64 = 16 << 20;
/// How long bytes below the tail may fail to verify before they are fetched again.
const UNVERIFIED_MAX: Duration = Duration::from_secs(1);

/// Why a link cannot be followed any further.
#[derive(Debug, Error)]
pub enum ApplyError {
    /// Bytes below the tail keep failing verification, and must be fetched again (S2).
    #[error("invalid record in the ring buffer: {0}")]
    Unverified(Unverified),
    /// A verified record conflicts with the state, so one of them is corrupt.
    #[error("cannot apply the record that ends at LSN {lsn}: {violation}")]
    #[allow(missing_docs)]
    Violation { lsn: Lsn, violation: Violation },
    /// The state exceeds its budget.
    #[error(transparent)]
    TooSmall(#[from] TooSmall),
}

/// Receives and applies one link's records.
///
/// - `pending` holds what is received and verified in this epoch and not yet applied, in order, without a gap.
/// - A record is applied once the commit LSN received *on this link* has reached its end. Every step compares the
///   two, because either can arrive first (S3).
/// - Pending records outlast the link, until the next RW's handshake shows whether its log has them (E2).
/// - Received records are also queued for the RO's disk. While that queue is full, they stay in the ring buffer.
pub struct Applier {
    receiver: Receiver,
    copy: Option<LogCopy>,
    held: Held,
    /// The consistency point. The checkpoint may already contain changes up to this LSN.
    consistency_point: Lsn,
    unverified_since: Option<Instant>,
    /// The read lease's timestamps. A record is stamped here before it is reported as received (L8).
    table: Option<Arc<ReceivedTable>>,
    /// With a table, no received record after this LSN expires a tombstone.
    last_expiry: Lsn,
    quota: Quota,
    selection: Option<Selection>,
    recent: Option<Arc<RecentLog>>,
    pub(crate) tracking: Tracking,
    /// The number of changes in the pending records.
    pending_changes: usize,
    pub(crate) unapplied: Arc<Unapplied>,
}

/// What an RO holds of the log: the last record in its state, and what it received and did not apply.
#[derive(Default)]
pub struct Held {
    /// The last applied record.
    pub applied: LastRecord,
    /// The records after it.
    pub pending: VecDeque<Received>,
}

impl Held {
    /// Applies what is pending, which an RW may have acknowledged (E4).
    pub fn apply_all(self, log: &ShardLog, consistency_point: Lsn) -> Result<(), ApplyError> {
        self.pending.into_iter().try_for_each(|received| apply(received, log, consistency_point, None))
    }

    /// Whether `last` is a pending record.
    pub fn has_pending(&self, last: &LastRecord) -> bool {
        self.pending.iter().any(|received| (received.end, received.chain) == (last.lsn, last.chain))
    }

    fn has_committed(&self, committed: Lsn) -> bool {
        self.pending.front().is_some_and(|record| record.end <= committed)
    }

    /// Applies the pending records up to `committed`.
    pub fn apply_up_to(
        &mut self,
        committed: Lsn,
        log: &ShardLog,
        consistency_point: Lsn,
    ) -> Result<(), ApplyError> {
        while self.has_committed(committed)
            && let Some(received) = self.pending.pop_front()
        {
            let last = received.last_record();
            apply(received, log, consistency_point, None)?;
            self.applied = last;
        }
        Ok(())
    }

    /// The replication position.
    pub fn position(&self) -> ReplicationPosition {
        let received = self.pending.back().map_or(self.applied, Received::last_record);
        ReplicationPosition { applied: self.applied, received }
    }

    /// The position without the pending records that end after `end`.
    pub fn prefix(&self, end: Lsn) -> ReplicationPosition {
        let last = self.pending.iter().rfind(|received| received.end <= end);
        ReplicationPosition {
            applied: self.applied,
            received: last.map_or(self.applied, Received::last_record),
        }
    }

    /// Drops the pending records that end after `end`, and returns their number.
    pub fn truncate(&mut self, end: Lsn) -> usize {
        let kept = self.pending.partition_point(|received| received.end <= end);
        self.pending.drain(kept..).count()
    }
}

impl Applier {
    /// Continues `held` from a new link's ring buffer.
    pub fn for_link(
        attached: &Attached,
        held: Held,
        consistency_point: Lsn,
        copy: Option<LogCopy>,
    ) -> Applier {
        let Attached { log_region, welcome, .. } = attached;
        let (end, history) = (held.position().received, welcome.history.clone());
        let receiver =
            Receiver::new(log_region.clone(), log::RING, welcome.ring_bytes, history, end.lsn, end.chain);
        let mut applier = Applier::new(receiver, held, consistency_point, copy);
        applier.tracking.epoch_start = welcome.epoch().map_or(Lsn::ZERO, |epoch| epoch.start);
        applier
    }

    /// Continues after `held`. The log in `copy` must end at the same record.
    pub(crate) fn new(
        receiver: Receiver,
        held: Held,
        consistency_point: Lsn,
        copy: Option<LogCopy>,
    ) -> Applier {
        let pending = held.pending.iter().map(|received| received.record.entries_memory()).sum();
        let quota = Quota::new(u64::MAX, pending);
        Applier {
            receiver,
            copy,
            pending_changes: held.pending.iter().map(|received| changes(&received.record)).sum(),
            unapplied: Arc::new(Unapplied::new()),
            held,
            consistency_point,
            unverified_since: None,
            table: None,
            last_expiry: Lsn::ZERO,
            quota,
            selection: None,
            recent: None,
            tracking: Tracking::default(),
        }
    }

    /// Enforces the bounds of `memory`.
    pub fn with_memory(self, memory: impl Budget + 'static) -> Applier {
        Applier { quota: Quota::new(memory, self.quota.pending), ..self }
    }

    /// Reports the applied records to `recent`.
    pub fn with_recent(self, recent: Arc<RecentLog>) -> Applier {
        Applier { recent: Some(recent), ..self }
    }

    /// Keeps only `selection` of the state.
    pub fn with_selection(self, selection: Selection) -> Applier {
        Applier { selection: Some(selection), ..self }
    }

    /// Starts a table for a read lease. Records inherited from an earlier link are not received again, and a
    /// checkpoint is inconsistent before `consistency_point`, so every slot starts after both (L8).
    pub(crate) fn track_received(&mut self, layout: Layout) -> Arc<ReceivedTable> {
        let floor = self.held.position().received.lsn.max(self.consistency_point);
        self.last_expiry = floor;
        self.table.insert(Arc::new(ReceivedTable::new(layout, floor))).clone()
    }

    pub(crate) fn applied(&self) -> LastRecord {
        self.held.applied
    }

    /// The LSN that is flushed on this node; zero without a log copy, or after `close`.
    pub(crate) fn persisted(&self) -> Lsn {
        self.copy.as_ref().map_or(Lsn::ZERO, LogCopy::persisted)
    }

    /// Whether the disk queue accepts another record.
    pub(crate) fn has_room(&self) -> bool {
        self.copy.as_ref().is_none_or(LogCopy::has_room)
    }

    pub(crate) fn stop_throttling(&self) {
        self.copy.iter().for_each(LogCopy::stop_throttling);
    }

    pub(crate) fn awaits_eviction(&self) -> bool {
        self.quota.awaits_eviction()
    }

    /// Returns the pending records and the log copy. The records are durable once the copy is dropped.
    pub(crate) fn close(&mut self) -> (Held, Option<LogCopy>) {
        let held = Held { applied: self.held.applied, pending: std::mem::take(&mut self.held.pending) };
        self.pending_changes = 0;
        (held, self.copy.take())
    }

    /// Where the next record begins: everything before has been copied out of the ring.
    pub(crate) fn received(&self) -> Lsn {
        self.receiver.received()
    }

    /// Receives records up to `tail`, and applies those up to `committed`, a batch of each. Returns whether it made
    /// progress. If `awaited`, a commit waits for this node, so the records are flushed at once.
    pub(crate) fn step(
        &mut self,
        tail: Lsn,
        committed: Lsn,
        awaited: bool,
        log: &ShardLog,
    ) -> Result<bool, ApplyError> {
        let mut moved = false;
        self.quota.begin(log, self.held.applied.lsn >= self.consistency_point)?;
        let is_far_ahead = self.held.has_committed(committed)
            && self.received() >= self.held.applied.lsn.advance(AHEAD_BYTES_MAX);
        let batch_end = self.received().advance(if is_far_ahead { 0 } else { BATCH_BYTES });
        for _ in 0..BATCH {
            if self.received() >= batch_end || !self.has_room() || !self.quota.has_room() {
                break;
            }
            match self.receiver.receive(tail) {
                Ok(Some(record)) => {
                    self.unverified_since = None;
                    if let Some(copy) = &self.copy {
                        let (header, body) = self.receiver.words();
                        copy.enqueue(&record, header, body);
                    }
                    if let Some(table) = &self.table {
                        match record.record.plain() {
                            Record::Change(change) => table.stamp(
                                change,
                                record.end,
                                (self.last_expiry <= self.held.applied.lsn).then_some(log),
                            ),
                            Record::EpochStart(..)
                            | Record::Close
                            | Record::Format
                            | Record::Format4
                            | Record::Erasure => {}
                            Record::Commit(steps) => {
                                if steps.first().is_some_and(|step| step.kind == StepKind::Expire) {
                                    self.last_expiry = record.end;
                                }
                                table.stamp_commit(steps, record.end);
                            }
                            other => unreachable!("a record of format {} needs its stamps", other.format()),
                        }
                    }
                    self.tracking.stamp(&record.record, record.end);
                    self.quota.received(record.record.entries_memory());
                    self.pending_changes += changes(&record.record);
                    self.held.pending.push_back(record);
                    moved = true;
                }
                Ok(None) => break,
                Err(unverified) => {
                    let since = *self.unverified_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > UNVERIFIED_MAX {
                        return Err(ApplyError::Unverified(unverified));
                    }
                    break;
                }
            }
        }
        if let Some(copy) = self.copy.as_ref().filter(|_| awaited) {
            copy.request_flush();
        }
        if self.pending_changes >= INDEXED_CHANGES_MIN {
            self.unapplied.cover(self.held.applied.lsn, &self.held.pending);
        } else {
            self.unapplied.clear();
        }
        let changes_before = self.pending_changes;
        while changes_before - self.pending_changes < BATCH
            && self.held.has_committed(committed)
            && let Some(received) = self.held.pending.pop_front()
        {
            self.pending_changes -= changes(&received.record);
            let last = received.last_record();
            assert_may_apply(&received, self.held.applied.lsn, self.receiver.received(), committed);
            self.quota.pending -= received.record.entries_memory();
            apply(received, log, self.consistency_point, self.selection.as_ref())?;
            self.held.applied = last;
            moved = true;
        }
        if let Some(recent) = self.recent.as_ref().filter(|_| moved) {
            recent.applied(self.held.applied);
        }
        self.quota.end(log, moved);
        Ok(moved)
    }
}

/// S3, checked in release builds too: a replica has no undo, so it must stop rather than apply a wrong record.
#[inline]
fn assert_may_apply(record: &Received, applied: Lsn, verified: Lsn, committed: Lsn) {
    #[cold]
    #[inline(never)]
    fn fail(record: &Received, applied: Lsn, verified: Lsn, committed: Lsn) -> ! {
        panic!(
            "the apply gate (S3) rejects the record from LSN {} to {}: the log is applied up to {applied}, \
             verified up to {verified} and committed up to {committed}. This is a bug; please report it",
            record.start, record.end
        );
    }

    if record.start < applied || record.end > verified || record.end > committed {
        fail(record, applied, verified, committed);
    }
}

fn apply(
    received: Received,
    log: &ShardLog,
    consistency_point: Lsn,
    selection: Option<&Selection>,
) -> Result<(), ApplyError> {
    let Received { record, end: lsn, time_ms, .. } = received;
    // Only an embedded replica has a selection. It serves no entry metadata, and never becomes the RW, so it
    // stores neither times nor receipts.
    let applier = log.record(lsn, selection.is_none().then_some(time_ms));
    let apply = |record: Record| {
        record.apply_with(if lsn <= consistency_point { applier.replaying() } else { applier })
    };
    let applied = match selection {
        Some(selection) => apply_selected(selection, record.into_plain(), log, apply),
        None => apply(record),
    };
    applied.map_err(|violation| ApplyError::Violation { lsn, violation })
}

#[cfg(test)]
mod tests;
