//! Applies the changes of one record, and decides whether its entries keep their LSN and time.

use std::sync::atomic::Ordering::SeqCst;

use headwater_protocol::receipt::Receipt;
use headwater_protocol::{EntryMeta, Lsn, PackedMeta, formats};
use parking_lot::MutexGuard;

use super::{Applied, ShardLog};
use crate::{Change, LogFormat, Receipts, Violation};

/// The LSN of a format record that the log does not have.
pub(super) const NEVER: u64 = u64::MAX;

/// Applies one record. Use it from one thread, in log order.
#[derive(Clone, Copy)]
#[must_use]
pub struct RecordApplier<'a> {
    pub(super) log: &'a ShardLog,
    pub(super) lsn: Lsn,
    /// `None` if its entries keep no metadata.
    time_ms: Option<u64>,
    is_replay: bool,
}

impl ShardLog {
    /// Prepares to apply the record that ends at `lsn`. Without its time, its entries keep no metadata.
    #[inline]
    pub fn record(&self, lsn: Lsn, time_ms: Option<u64>) -> RecordApplier<'_> {
        // W11: the LSN decides. After a checkpoint in format 3, replay can still meet earlier records.
        let time_ms = time_ms.filter(|_| lsn.get() > self.meta_since.load(SeqCst));
        RecordApplier { log: self, lsn, time_ms, is_replay: false }
    }

    /// Locks the receipts of the applied records. Take no other lock meanwhile.
    pub fn receipts(&self) -> MutexGuard<'_, Receipts> {
        self.receipts.lock()
    }

    /// The features that the log has used. Each is set before its first effect becomes visible.
    pub fn features(&self) -> LogFormat {
        let since = |lsn: u64| (lsn != NEVER).then(|| Lsn::new(lsn));
        // Loaded first and stored last, so that format 4 is never seen without format 3.
        let format_4_since = since(self.format_4_since.load(SeqCst));
        let meta_since = since(self.meta_since.load(SeqCst));
        LogFormat { has_commits: self.has_commits.load(SeqCst), meta_since, format_4_since }
    }

    /// The LSN of the last erasure record, or 0. No file may keep the entries that were removed before it (X1).
    pub fn erasure(&self) -> Lsn {
        Lsn::new(self.erasure.load(SeqCst))
    }

    /// The oldest log format that can describe this state's history.
    pub fn format(&self) -> u32 {
        self.features().number()
    }
}

impl RecordApplier<'_> {
    /// Skips the changes that a shard already has, as a state from a checkpoint requires.
    #[inline]
    pub fn replaying(self) -> Self {
        RecordApplier { is_replay: true, ..self }
    }

    /// Applies a change as [`ShardLog::apply`] describes. Returns `None` if replay skips it.
    #[inline]
    pub fn change(self, change: Change) -> Result<Option<Applied>, Violation> {
        let (Change::Append { shard, .. } | Change::Truncate { shard, .. }) = &change;
        if self.skips(shard.as_str()) {
            return Ok(None);
        }
        match self.log.apply_change(change, self.lsn, self.meta(0)) {
            Err(Violation::NeverWritten { .. }) if self.may_lack_shards() => Ok(None),
            applied => applied.map(Some),
        }
    }

    /// Keeps the record's receipt.
    pub fn receipt(self, receipt: Receipt) {
        self.log.receipts().insert(receipt, self.lsn);
    }

    /// Applies an [erasure record](ShardLog::erasure).
    pub fn start_erasure(self) {
        self.log.receipts().erase_names(self.lsn);
        self.log.erasure.fetch_max(self.lsn.get(), SeqCst);
        // A feed that starts now is after it.
        self.log.begin_change().applied(self.lsn);
    }

    /// Starts log format 3: the entries of all later records keep their metadata.
    pub fn start_meta(self) {
        self.log.meta_since.fetch_min(self.lsn.get(), SeqCst);
    }

    /// Starts a log format from 3 on, and any earlier one that the log lacks.
    pub fn start_format(self, format: u32) {
        self.start_meta();
        if format >= formats::EPOCH_IDS {
            self.log.format_4_since.fetch_min(self.lsn.get(), SeqCst);
        }
    }

    #[inline]
    pub(super) fn skips(self, shard: &str) -> bool {
        self.is_replay && self.log.has_reached(shard, self.lsn)
    }

    /// T6: a checkpoint lacks a name that expired while it was written. Replay skips its removals, unless an append has
    /// created a part of the shard. Either way, nothing of it remains by the consistency point.
    #[inline]
    pub(super) fn may_lack_shards(self) -> bool {
        self.is_replay && self.lsn <= self.log.last_expiry()
    }

    #[inline]
    pub(super) fn meta(self, step: u16) -> PackedMeta {
        self.time_ms.map_or(PackedMeta::NONE, |time_ms| EntryMeta::new(self.lsn, step, time_ms).into())
    }
}
