//! Orders writes: checks each against the shard head and appends it to the WAL (W1).
//!
//! A decision may depend on uncommitted records. [`commit`](crate::write::commit) determines when it can be returned.

mod atomic;
mod erasure;
mod format;
mod once;
mod plan;
mod producer;
mod single;
mod prefixes;
mod quota;
mod retention;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use headwater_node::Reply;
use headwater_node::memory::Memory;
use headwater_node::reserved::CATALOG;
use headwater_node::reserved::policies::Policies;
use headwater_protocol::retention::SHARD as POLICIES;
use headwater_protocol::{Error, LastRecord, Lsn, Seqno, ShardName};
use headwater_shard_log::{Change, Receipts, ShardLog, Step, StepKind, Violation};
use headwater_timestamp::Table;
use headwater_wal::{AppendError, Appender, Prepared};
use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) use self::once::{Submission, WriteId};
pub(crate) use self::quota::{Decide, Deferred, EVICTION_BEHIND};
use crate::write::condition::{Awaited, CommitCondition};
pub(crate) use prefixes::PrefixChecks;

/// A shard's bounds, including the effect of uncommitted records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Tentative {
    lo: Seqno,
    head: Seqno,
    /// The shard's last record: when it is visible, so is this interval.
    lsn: Lsn,
    /// The shard is a tombstone, and `head` its last head.
    deleted: bool,
}

/// What a record does.
pub(crate) enum Write {
    /// A single append or truncate, and the shard's lowest seqno before it.
    One(Change, Seqno),
    /// An atomic commit. It is empty if the record has only a receipt.
    Commit(Vec<Step>),
    /// The start of this format: 3 or later.
    Format(u32),
    /// An erasure record (X1).
    Erasure,
}

impl Write {
    /// A single append or truncate has a shorter record than a commit. Without the
    /// shard's lowest seqno `lo`, an append counts as creating its shard until it is visible.
    #[inline]
    fn of(steps: impl AsRef<[Step]> + IntoIterator<Item = Step>, lo: Option<Seqno>) -> Write {
        if steps.as_ref().len() != 1 {
            return Write::Commit(steps.into_iter().collect());
        }
        let step = steps.into_iter().next().expect("there is one step");
        let lo = lo.unwrap_or(step.first);
        step.into_change().map_or_else(|step| Write::Commit(vec![step]), |change| Write::One(change, lo))
    }

    /// Its record without a receipt.
    fn encode(&self) -> Prepared {
        match self {
            Write::One(change, _) => Prepared::new(change),
            Write::Commit(steps) => Prepared::commit(steps),
            Write::Format(format) => Prepared::start_of_format(*format),
            Write::Erasure => unreachable!("its record depends on its LSN"),
        }
    }

    /// Whether it only removes entries, drops SQL tables or changes the retention policies (W12).
    #[cold]
    fn frees_space(&self) -> bool {
        match self {
            Write::One(Change::Truncate { .. }, _) => true,
            Write::One(Change::Append { shard, .. }, _) => shard.as_str() == POLICIES,
            Write::Commit(steps) => {
                let deletes = steps.iter().any(|step| step.kind == StepKind::Delete);
                let is_exempt = |shard: &str| shard == POLICIES || (deletes && shard == CATALOG);
                !steps.is_empty()
                    && steps.iter().all(|step| !step.kind.adds() || is_exempt(step.shard.as_str()))
            }
            Write::Format(_) => false,
            Write::Erasure => true,
        }
    }

    /// Stamps the shards and pages that it changes (W3).
    pub(crate) fn stamp(&self, table: &Table, lsn: Lsn) {
        match self {
            Write::One(Change::Append { shard, seqno, .. }, _) => {
                table.stamp_append(shard.as_str(), *seqno, lsn)
            }
            Write::One(Change::Truncate { shard, cut }, lo) => {
                table.stamp_truncate(shard.as_str(), *lo..*cut, lsn)
            }
            Write::Commit(steps) => {
                steps.iter().for_each(|step| table.stamp_range(step.shard.as_str(), step.touched(), lsn));
            }
            Write::Format(_) | Write::Erasure => {}
        }
    }

    /// Applies it, and adds its shards to `visible` for [`Writer::made_visible`].
    pub(crate) fn apply(
        self,
        log: &ShardLog,
        LastRecord { lsn, time_ms, .. }: LastRecord,
        visible: &mut Vec<(ShardName, Lsn)>,
    ) -> Result<(), Violation> {
        let applier = log.record(lsn, Some(time_ms));
        match self {
            Write::One(change, _) => {
                let (Change::Append { shard, .. } | Change::Truncate { shard, .. }) = &change;
                visible.push((shard.clone(), lsn));
                applier.change(change).map(drop)
            }
            Write::Commit(steps) => {
                let runs = steps.chunk_by(|a, b| a.shard == b.shard);
                visible.extend(runs.map(|run| (run[0].shard.clone(), lsn)));
                applier.commit(steps)
            }
            Write::Erasure => {
                applier.start_erasure();
                Ok(())
            }
            Write::Format(format) => {
                applier.start_format(format);
                Ok(())
            }
        }
    }
}

/// A record that is appended and not yet visible.
pub(crate) struct InFlight {
    pub(crate) write: Write,
    pub(crate) lsn: Lsn,
    pub(crate) last: LastRecord,
    pub(crate) condition: CommitCondition,
    /// The running total of added memory, including this record.
    added: u64,
}

/// What a reply depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Basis {
    /// The record that the request appended.
    Record,
    /// The shards' states. The reply is true only if no other RW has written since (E3).
    State,
    /// Both: the request changed nothing, but appended its receipt (I2).
    Receipt,
    /// The record of an earlier attempt, which must also meet this attempt's commit mode.
    Repetition,
    /// Nothing in the log.
    Request,
}

/// A reply, and the LSN that must be visible before it may be sent (W4).
pub(crate) struct Decided {
    pub(crate) reply: Reply,
    pub(crate) basis: Basis,
    pub(crate) after: Lsn,
    /// The write itself, if it was refused only until an eviction makes room.
    pub(crate) deferred: Option<Deferred>,
    /// Every later attempt of the request would fail too, so the reply needs no receipt (I5).
    is_final: bool,
}

impl Decided {
    fn written(reply: Reply, after: Lsn) -> Decided {
        Decided { reply, basis: Basis::Record, after, deferred: None, is_final: false }
    }

    fn observed(reply: impl Into<Reply>, after: Lsn) -> Decided {
        Decided { reply: reply.into(), basis: Basis::State, after, deferred: None, is_final: false }
    }

    fn repeated(reply: Reply, after: Lsn) -> Decided {
        Decided {
            reply: reply.recorded(true),
            basis: Basis::Repetition,
            after,
            deferred: None,
            is_final: false,
        }
    }

    pub(crate) fn refused(error: Error) -> Decided {
        Decided {
            reply: error.into(),
            basis: Basis::Request,
            after: Lsn::ZERO,
            deferred: None,
            is_final: false,
        }
    }

    /// Only a recreation may write to a deleted shard, so no stale write succeeds (W10).
    #[cold]
    fn deleted(shard: &ShardName, tombstone: Tentative) -> Decided {
        Decided::observed(Error::shard_deleted(shard, tombstone.head), tombstone.lsn)
    }

    /// Another node accepts writes, or soon will, so even a shard's head is unknown here (E3).
    fn not_writable() -> Decided {
        Decided::refused(Error::NotWritable { rw: String::new() })
    }
}

/// Orders every write (W1).
///
/// - A decision and its append happen under one lock, so that a shard's order is the log's. One lock serves
///   all shards: chained checksums serialize appends anyway, and the lock covers only lookups and the
///   record's encoding.
/// - Writes are decided against the appended state, while readers see the committed state in `log`.
///   `tentative` is the overlay: it holds exactly the shards that have a record in `in_flight`, or one that
///   is being made visible. A second full state would double the memory, and deciding against the committed
///   state would make each write wait for its shard's previous flush.
/// - `in_flight` is in LSN order. It never exceeds `in_flight_max` records or the ring buffer's size (W6).
///
/// The caller starts the flush after the decision, outside the lock.
pub(crate) struct Writer {
    /// The node is stepping down or stopping, and rejects all writes. It is set under the lock of `state`.
    refuses: AtomicBool,
    /// What the records in flight wait for from ROs.
    pub(crate) awaited: Arc<Awaited>,
    /// The LSN of this epoch's last change to the retention policies, committed or not.
    pub(crate) policies_changed: watch::Sender<Lsn>,
    log: Arc<ShardLog>,
    in_flight_max: usize,
    entry_bytes_max: usize,
    memory: Memory,
    /// A copy of what `state` counts as uncommitted, so that a status needs no writer lock (C2).
    uncommitted: AtomicU64,
    /// The last result of [`Writer::is_busy`], so that only the first of many waiting writes blocks to find out.
    was_busy: AtomicBool,
    state: Mutex<State>,
}

struct State {
    appender: Appender,
    tentative: HashMap<ShardName, Tentative, foldhash::fast::RandomState>,
    /// The names and LSNs of tombstones whose expiry is appended. It may outlast them.
    expiring: HashMap<ShardName, Lsn>,
    /// The LSN of this epoch's last expiry.
    last_expiry: Lsn,
    in_flight: VecDeque<InFlight>,
    /// The receipts of the records that are not visible yet. They move to the shard log under the writer lock.
    receipts: Receipts,
    /// The LSN of the last record that was taken for commit.
    taken: Lsn,
    /// The LSN of this epoch's last receipt for a retry.
    last_retry: Lsn,
    added: quota::Added,
    /// The newest retention policies and their LSN, committed or not.
    policies: Option<(Bytes, Lsn)>,
}

impl Writer {
    pub(crate) fn new(
        log: Arc<ShardLog>,
        appender: Appender,
        in_flight_max: usize,
        entry_bytes_max: usize,
    ) -> Writer {
        let state = State {
            appender,
            tentative: HashMap::default(),
            expiring: HashMap::new(),
            last_expiry: Lsn::ZERO,
            in_flight: VecDeque::new(),
            receipts: Receipts::unbounded(),
            taken: Lsn::ZERO,
            last_retry: Lsn::ZERO,
            added: Default::default(),
            policies: Policies::stored(&log),
        };
        Writer {
            awaited: Arc::default(),
            refuses: AtomicBool::new(false),
            policies_changed: watch::Sender::default(),
            log,
            in_flight_max,
            entry_bytes_max,
            memory: Memory::default(),
            uncommitted: AtomicU64::new(0),
            was_busy: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }

    /// Whether the writer lock is held for long, as it is for a large write.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        let is_busy = self.state.is_locked()
            && (self.was_busy.load(Relaxed) || self.state.try_lock_for(Duration::from_micros(200)).is_none());
        self.was_busy.store(is_busy, Relaxed);
        is_busy
    }

    /// Dequeues the longest prefix of records that are flushed and satisfy `may_commit`. Also returns the new commit
    /// LSN: `flushed` if no flushed record remains, or else the end of the last dequeued record, if any.
    pub(crate) fn take(
        &self,
        flushed: Lsn,
        may_commit: impl Fn(&InFlight) -> bool,
    ) -> (Vec<InFlight>, Option<Lsn>) {
        let mut state = self.state.lock();
        let stays = state.in_flight.iter().position(|record| record.lsn > flushed || !may_commit(record));
        let count = stays.unwrap_or(state.in_flight.len());
        let is_held_up = state.in_flight.get(count).is_some_and(|record| record.lsn <= flushed);
        let taken: Vec<InFlight> = state.in_flight.drain(..count).collect();
        if let Some(last) = taken.last() {
            (state.taken, state.added.taken) = (last.lsn, last.added);
        }
        let to = if is_held_up { taken.last().map(|record| record.lsn) } else { Some(flushed) };
        (taken, to)
    }

    /// Drops the overlay of each shard that has no later record. The records must already be applied, so that a
    /// decision always finds them in `tentative` or in the shard log.
    pub(crate) fn made_visible(&self, records: &[(ShardName, Lsn)]) {
        self.memory.observe(self.log.observe_memory());
        let mut state = self.state.lock();
        let taken = state.taken;
        state.receipts.move_into(&mut self.log.receipts(), taken);
        state.added.visible = state.added.taken;
        self.uncommitted.store(state.added.uncommitted(), Relaxed);
        for (shard, lsn) in records {
            if state.tentative.get(shard).is_some_and(|tentative| tentative.lsn == *lsn) {
                state.tentative.remove(shard);
            }
        }
    }

    /// Rejects every later write with `NotWritable`.
    pub(crate) fn refuse(&self) {
        let _state = self.state.lock();
        self.refuses.store(true, Relaxed);
    }

    /// False after [`Writer::refuse`]. Only under the writer lock does true hold until an append.
    #[inline]
    pub(crate) fn accepts_writes(&self) -> bool {
        !self.refuses.load(Relaxed)
    }

    /// Appends the close record, after which appends fail, and returns the log's end.
    ///
    /// Every record must be committed first. Otherwise this could deadlock: it waits for the flush under the writer
    /// lock, which the flusher needs to commit the previous batch.
    pub(crate) fn close(&self) -> Result<Lsn, AppendError> {
        self.state.lock().appender.close()
    }
}

impl State {
    /// The shard's interval as decided so far. Its LSN is that of its last record, visible or not.
    fn interval(&self, log: &ShardLog, shard: &ShardName) -> Option<Tentative> {
        if let Some(tentative) = self.tentative.get(shard) {
            return Some(*tentative);
        }
        // A shard that is not tentative has at most an expiry left to apply, so these two lookups see the same state.
        if let Some(b) = log.bounds(shard.as_str()) {
            return Some(Tentative { lo: b.lo, head: b.head, lsn: b.lsn, deleted: false });
        }
        log.tombstone(shard.as_str())
            .filter(|t| self.expiring.get(shard) != Some(&t.lsn))
            .map(|t| Tentative { lo: t.head, head: t.head, lsn: t.lsn, deleted: true })
    }

    /// Appends the record of `write`. Every write goes through here.
    ///
    /// `stored` is the shard log's memory, read under this lock.
    fn append(
        &mut self,
        write: Write,
        record: &mut Prepared,
        condition: CommitCondition,
        stored: u64,
        writer: &Writer,
    ) -> Result<Lsn, Error> {
        if self.in_flight.len() >= writer.in_flight_max {
            return Err(Error::Overloaded(format!("{} writes are in flight", writer.in_flight_max)));
        }
        let added = self.added.appended + self.admit(&write, stored, writer)?;
        let wal = self.appender.wal();
        if wal.disk_full() && write.frees_space() {
            record.mark_as_removal();
        }
        let end = wal.appended().advance(record.log_bytes());
        if self.in_flight.front().is_some_and(|first| end.since(first.lsn) > wal.ring().bytes()) {
            return Err(Error::Overloaded(
                "the ring buffer has no room for this write until earlier ones commit".into(),
            ));
        }
        writer.awaited.note(&condition, end);
        let start = wal.appended();
        let lsn = self.appender.append_without_wake(record).map_err(not_appended)?;
        debug_assert!(self.in_flight.back().is_none_or(|last| last.lsn < lsn));
        let (wal, chain) = (self.appender.wal(), self.appender.chain());
        let last = LastRecord { lsn, start, chain, epoch: wal.epoch(), time_ms: wal.time_ms() };
        self.added.appended = added;
        writer.uncommitted.store(self.added.uncommitted(), Relaxed);
        self.in_flight.push_back(InFlight { write, lsn, last, condition, added });
        Ok(lsn)
    }
}

fn not_appended(error: AppendError) -> Error {
    match error {
        AppendError::Overloaded => Error::Overloaded(
            "the ring buffer has no room for this write until earlier ones are flushed".into(),
        ),
        AppendError::DiskFull => Error::DiskFull,
        AppendError::Closed => Error::Stopping,
    }
}

#[cfg(test)]
mod tests;
