//! Fills a window from the WAL's records, which have every change in order (O5).

use std::io;

use bytes::Bytes;
use headwater_protocol::feed::{ChangeKind, FeedChange};
use headwater_protocol::{EntryMeta, Lsn, Seqno, ShardName};
use tokio::sync::watch;

use super::{Window, change_memory};
use crate::{Change, ShardLog, Step, StepKind};

/// The recent part of a node's WAL. Only [`WalSource::read`] does I/O.
pub trait WalSource: Send + Sync {
    /// The bytes of log between two LSNs. `None` unless it has every record that ends after `from`.
    fn bytes_between(&self, from: Lsn, to: Lsn) -> Option<u64>;

    /// The end of a record shortly before the commit times reach `time_ms`, if it has one.
    fn before_time(&self, time_ms: u64) -> Option<Lsn>;

    /// Passes on the records after [`Records::passed`], which must be applied. It may stop early, and reads only memory
    /// unless `may_block`. If it may block and passes nothing, it no longer has the next record.
    fn read(&self, records: &mut Records<'_, '_>, may_block: bool) -> io::Result<()>;

    /// Where the position of a feed moves, if that had no change from `position` to `passed` (O6).
    fn renewed_position(&self, position: Lsn, passed: Lsn) -> Option<Lsn>;

    /// Changes whenever positions may need renewal.
    fn growth(&self) -> watch::Receiver<()>;
}

/// Takes the records for one window.
pub struct Records<'a, 'm> {
    log: &'a ShardLog,
    prefixes: &'a [String],
    pub(super) window: Window<'m>,
    passed: Lsn,
    commit: Vec<FeedChange>,
}

impl<'a, 'm> Records<'a, 'm> {
    pub(super) fn new(log: &'a ShardLog, prefixes: &'a [String], window: Window<'m>, passed: Lsn) -> Self {
        Records { log, prefixes, window, passed, commit: Vec::new() }
    }

    /// It has had every record that ends by this LSN.
    pub fn passed(&self) -> Lsn {
        self.passed
    }

    /// It takes no record that ends later.
    pub fn end(&self) -> Lsn {
        self.window.end()
    }

    /// Whether a record of this size may fit. The first with a change always does.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.window.is_empty() || bytes <= self.window.room()
    }

    /// See [`Window::reserve`].
    pub fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        self.window.reserve(bytes)
    }

    /// Takes the next record, which has one change.
    pub fn change(&mut self, lsn: Lsn, time_ms: u64, change: Change) {
        let meta = EntryMeta::new(lsn, 0, time_ms);
        match change {
            Change::Append { shard, seqno, data } => self.stage(ChangeKind::Append, shard, seqno, data, meta),
            Change::Truncate { shard, cut } => {
                if let Ok(last) = Seqno::new(cut.get().wrapping_sub(1)) {
                    self.stage(ChangeKind::Truncate, shard, last, Bytes::new(), meta);
                }
            }
        }
        self.pass(lsn);
    }

    /// Takes the next record, which has any number of steps.
    pub fn commit(&mut self, lsn: Lsn, time_ms: u64, steps: Vec<Step>) {
        for (number, Step { kind, shard, last, data, .. }) in (0..=u16::MAX).zip(steps) {
            let kind = match kind {
                StepKind::Append | StepKind::Recreate => ChangeKind::Append,
                StepKind::Truncate => ChangeKind::Truncate,
                StepKind::Delete => ChangeKind::Delete,
                StepKind::Expire => continue,
            };
            self.stage(kind, shard, last, data, EntryMeta::new(lsn, number, time_ms));
        }
        self.pass(lsn);
    }

    fn stage(&mut self, kind: ChangeKind, shard: ShardName, seqno: Seqno, data: Bytes, meta: EntryMeta) {
        let before = &self.prefixes[..self.prefixes.partition_point(|prefix| **prefix <= *shard.as_str())];
        if before.last().is_some_and(|prefix| shard.as_str().starts_with(prefix)) && self.window.wants(meta) {
            let change = FeedChange::new(kind, shard, seqno, data, Some(meta));
            if !self.is_omitted(&change) {
                self.commit.push(change);
            }
        }
    }

    /// Whether a removal that preceded the feed, or that it has accepted as a gap, has taken or superseded a change.
    fn is_omitted(&self, change: &FeedChange) -> bool {
        let (accepted, name) = (self.window.after().accepted, change.shard.as_str());
        if change.lsn() > accepted {
            return false;
        }
        let (is_gone, removal) = self.log.read_with_removal(name, |shard, removal| {
            let is_gone = shard.is_none_or(|shard| shard.is_newer_than(change.lsn()));
            (is_gone, removal.filter(|removal| change.meta <= removal.meta.get()))
        });
        match removal {
            Some(removal) => {
                let is_taken = change.meta < removal.meta.get() && (is_gone || change.seqno <= removal.last);
                is_taken && removal.meta.lsn() <= accepted
            }
            // T7. A deletion is still due if its tombstone was there when the feed accepted it.
            None if is_gone && change.kind == ChangeKind::Delete => self.log.expired(name).lsn <= accepted,
            None => is_gone && self.log.expired(name).deletion.lsn() <= accepted,
        }
    }

    /// O1: the window takes all of a record's changes, or ends before it.
    fn pass(&mut self, lsn: Lsn) {
        if self.has_room(self.commit.iter().map(change_memory).sum()) {
            self.commit.drain(..).for_each(|change| self.window.push(change));
            self.passed = lsn;
        } else {
            self.window.end_at(self.passed);
        }
    }
}
