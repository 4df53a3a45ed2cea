//! Reads many entries of one shard, in slices.
//!
//! Entries never change. The slices therefore add up to the shard's state at the first one, unless a truncate or a
//! deletion overtakes them. The read then starts again, and takes the resident entries in one piece, so that it cannot
//! starve. Evicted entries stay readable after a truncate, until their layer is compacted.

use std::time::Instant;

use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Error, PackedMeta, Seqno, ShardName};
use headwater_shard_log::{Bounds, Cold, ColdRead, Shard, ShardLog, entries_memory};

use super::cold::{TIMED_OUT, read_cold};
use crate::memory::Account;
use crate::{Reply, pace};

/// The entries that are read under one lock.
const SLICE_ENTRIES: usize = 4096;
/// The overhead of an evicted entry's own allocation.
const ALLOCATION_BYTES: usize = 32;

/// Whether a scan would now be one slice of resident entries.
#[inline]
pub(super) fn is_short(log: &ShardLog, shard: &ShardName, from: Seqno, limit: u32) -> bool {
    let is_near_head =
        |bounds: Bounds| bounds.head.get().saturating_sub(from.max(bounds.lo).get()) < SLICE_ENTRIES as u64;
    let is_small = limit as usize <= SLICE_ENTRIES;
    let is_short =
        |shard: &Shard| shard.cold_from(from).is_none() && (is_small || is_near_head(shard.bounds()));
    (is_small && !log.has_evicted()) || log.read(shard.as_str(), is_short).unwrap_or(true)
}

/// Where a read starts. Its first entry is returned whatever its size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Start {
    /// Ascending from this seqno.
    From(Seqno),
    /// Descending from the head.
    Head,
}

/// A scan or a tail.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Range {
    shard: ShardName,
    start: Start,
    limit: usize,
    bytes_max: usize,
    with_meta: bool,
}

/// What a read has collected of the shard at one instant.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Progress {
    bounds: Bounds,
    /// The seqnos that are still to be read, if the limits allow.
    left: std::ops::Range<u64>,
    entries: Vec<Entry>,
    metas: Vec<PackedMeta>,
    bytes: usize,
    is_complete: bool,
    /// The shard's evicted entries, if the next one is among them.
    cold: Option<Cold>,
}

/// A scan that was found current, and whose entries had been evicted by then.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedScan {
    range: Range,
    progress: Progress,
    reflects: Reflects,
}

impl PlannedScan {
    pub(super) fn new(range: Range, shard: &Shard, reflects: Reflects) -> PlannedScan {
        PlannedScan { progress: range.begin_in(shard, 1), range, reflects }
    }

    /// Reads the entries. It cannot start again, because only their pages are known to be current (R3).
    pub(super) async fn read(
        mut self,
        log: &ShardLog,
        account: &Account,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let read = async {
            let _turn = account.cold_turn().await;
            self.range.in_slices(&mut self.progress, log, account, Some(deadline)).await
        };
        if !before(deadline, self.reflects, read).await? {
            return Err(Error::ReplicaBehind {
                applied: self.reflects.lsn,
                why: "the shard was truncated during the scan".into(),
            });
        }
        Ok(self.range.reply(Some(self.progress), log, self.reflects))
    }
}

async fn before<T>(
    deadline: Instant,
    reflects: Reflects,
    read: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let timed_out = |_| Error::ReplicaBehind { applied: reflects.lsn, why: TIMED_OUT.into() };
    tokio::time::timeout_at(deadline.into(), read).await.map_err(timed_out)?
}

impl Range {
    pub(super) fn new(shard: ShardName, start: Start, limit: u32, bytes_max: u32, with_meta: bool) -> Range {
        let (limit, bytes_max) =
            (limit.min(SCAN_ENTRIES_MAX) as usize, bytes_max.min(SCAN_BYTES_MAX) as usize);
        Range { shard, start, limit, bytes_max, with_meta }
    }

    /// `log` must contain every record of the shard up to `barrier`.
    pub(super) async fn read(
        &self,
        log: &ShardLog,
        barrier: Reflects,
        account: &Account,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        log.ready_for(Some(&self.shard)).await;
        let mut progress = self.begin(log, SLICE_ENTRIES);
        if progress.take_if(|progress| !progress.is_complete && progress.cold.is_none()).is_some() {
            // Pipelined reads would otherwise all hold their entries at the same time.
            let _exclusive = account.exclusive().await;
            progress = self.restart(log, account, None).await?;
        }
        if progress.take_if(|progress| !progress.is_complete).is_some() {
            let read = async {
                let _turn = account.cold_turn().await;
                self.restart(log, account, Some(deadline)).await
            };
            // Boxed, because every read from memory would carry the space.
            progress = Box::pin(before(deadline, barrier, read)).await?;
        }
        Ok(self.reply(progress, log, barrier))
    }

    /// Like [`Range::read`], under one lock, for a log without a store.
    pub(super) fn read_at_once(&self, log: &ShardLog, barrier: Reflects) -> Reply {
        self.reply(self.begin(log, usize::MAX), log, barrier)
    }

    fn reply(&self, progress: Option<Progress>, log: &ShardLog, barrier: Reflects) -> Reply {
        let (mut entries, mut metas, more, lsn) = match progress {
            Some(Progress { entries, metas, left, bounds, .. }) => {
                (entries, metas, !left.is_empty(), bounds.lsn)
            }
            None => (Vec::new(), Vec::new(), false, log.deleted()),
        };
        if matches!(self.start, Start::Head) {
            entries.reverse();
            metas.reverse();
        }
        Reply::Scan { entries, more, reflects: Reflects { lsn: barrier.lsn.max(lsn), ..barrier } }
            .with_meta(metas)
    }

    /// Reads from the start. Without a `cold_deadline`, it stops at an evicted entry.
    async fn restart(
        &self,
        log: &ShardLog,
        account: &Account,
        cold_deadline: Option<Instant>,
    ) -> Result<Option<Progress>, Error> {
        let mut count = 1;
        loop {
            log.ready_for(Some(&self.shard)).await;
            let Some(mut progress) = self.begin(log, count) else { return Ok(None) };
            if progress.is_complete || self.in_slices(&mut progress, log, account, cold_deadline).await? {
                return Ok(Some(progress));
            }
            count = usize::MAX;
        }
    }

    /// Continues a read. False if an entry is gone.
    async fn in_slices(
        &self,
        progress: &mut Progress,
        log: &ShardLog,
        account: &Account,
        cold_deadline: Option<Instant>,
    ) -> Result<bool, Error> {
        let may_read_cold = cold_deadline.is_some();
        // A slow scan returns what it has after half of its time, or else each retry would time out too.
        let halfway = |deadline: Instant| deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let return_at = cold_deadline.filter(|_| self.start != Start::Head).map(halfway);
        // From a long history, the limit on bytes usually ends the read long before that on entries.
        let (mut charge, count) = (account.charge(), if may_read_cold { 0 } else { self.wanted(progress) });
        let slot_bytes = size_of::<Entry>() + if self.with_meta { size_of::<PackedMeta>() } else { 0 };
        charge.raise_to((count * slot_bytes) as u64)?;
        progress.metas.reserve_exact(if self.with_meta { count } else { 0 });
        progress.entries.reserve_exact(count);
        while !progress.is_complete && (may_read_cold || progress.cold.is_none()) {
            let allocations = if may_read_cold { progress.entries.len() * ALLOCATION_BYTES } else { 0 };
            charge
                .raise_to((progress.entries.capacity() * slot_bytes + allocations + progress.bytes) as u64)?;
            pace().await;
            let is_intact = if let Some(cold) = &progress.cold {
                let read = self.plan(progress, cold);
                self.add_cold(progress, Box::pin(read_cold(log, read, account, progress.bounds.lsn)).await?)
            } else {
                log.ready_for(Some(&self.shard)).await;
                log.read(self.shard.as_str(), |shard| self.advance(progress, shard, SLICE_ENTRIES))
                    == Some(true)
            };
            if !is_intact {
                return Ok(false);
            }
            progress.is_complete |=
                !progress.entries.is_empty() && return_at.is_some_and(|at| Instant::now() > at);
        }
        Ok(true)
    }

    fn plan(&self, progress: &Progress, cold: &Cold) -> ColdRead {
        let (left, count, is_descending) =
            (&progress.left, self.wanted(progress) as u64, self.start == Start::Head);
        let seqnos = if is_descending { left.end - count..left.end } else { left.start..left.start + count };
        let memory_max = entries_memory(count, self.bytes_max.saturating_sub(progress.bytes) as u64);
        ColdRead::new(&self.shard, cold, seqnos, is_descending, memory_max)
    }

    /// False if there are no entries.
    fn add_cold(&self, progress: &mut Progress, entries: Vec<(Entry, PackedMeta)>) -> bool {
        let is_intact = !entries.is_empty();
        for (entry, meta) in entries {
            if self.fits(progress, entry.data.len()) {
                self.add(progress, entry, || meta);
            }
        }
        progress.cold.take_if(|cold| progress.left.start >= cold.seqnos().end);
        is_intact
    }

    /// Reads up to `count` resident entries of the shard as it is now. `None` if it has no entries.
    fn begin(&self, log: &ShardLog, count: usize) -> Option<Progress> {
        log.read(self.shard.as_str(), |shard| self.begin_in(shard, count))
    }

    fn begin_in(&self, shard: &Shard, count: usize) -> Progress {
        let bounds = shard.bounds();
        let first = if let Start::From(from) = self.start { from.max(bounds.lo) } else { bounds.lo };
        let left = first.get()..bounds.head.get() + 1;
        let is_complete = left.is_empty() || self.limit == 0;
        let mut progress = Progress {
            bounds,
            left,
            entries: Vec::new(),
            metas: Vec::new(),
            bytes: 0,
            is_complete,
            cold: None,
        };
        self.advance(&mut progress, shard, count);
        progress
    }

    /// The most entries that may still be added.
    fn wanted(&self, progress: &Progress) -> usize {
        progress.left.clone().take(self.limit - progress.entries.len()).size_hint().0
    }

    /// Reads up to `count` further entries, and stops at an evicted one. False if the next one is gone.
    fn advance(&self, progress: &mut Progress, shard: &Shard, count: usize) -> bool {
        let mut all = shard.entries_from(Seqno::ZERO);
        let (mut lo, mut end) = (shard.first_resident().get(), shard.bounds().head.get() + 1);
        for _ in 0..count.min(self.wanted(progress)) {
            let (seqno, data) = match self.start {
                Start::From(_) => {
                    let seqno = progress.left.start;
                    let skipped = seqno.checked_sub(std::mem::replace(&mut lo, seqno + 1));
                    (seqno, skipped.and_then(|skipped| all.nth(skipped as usize)))
                }
                Start::Head => {
                    let seqno = progress.left.end - 1;
                    let skipped = std::mem::replace(&mut end, seqno).checked_sub(seqno + 1);
                    (seqno, skipped.and_then(|skipped| all.nth_back(skipped as usize)))
                }
            };
            let (Ok(seqno), Some(data)) = (Seqno::new(seqno), data) else {
                // A tail also needs the entries below this one.
                let lowest =
                    if self.start == Start::Head { seqno + 1 - self.wanted(progress) as u64 } else { seqno };
                progress.cold = shard.cold().filter(|cold| cold.seqnos().start <= lowest).cloned();
                return progress.cold.is_some();
            };
            if !self.fits(progress, data.len()) {
                break;
            }
            self.add(progress, Entry { seqno, data: data.clone() }, || shard.meta(seqno));
        }
        true
    }

    /// Whether the next entry is within the limits. Otherwise the read is complete.
    fn fits(&self, progress: &mut Progress, bytes: usize) -> bool {
        progress.is_complete |= progress.bytes + bytes > self.bytes_max && !progress.entries.is_empty();
        !progress.is_complete
    }

    fn add(&self, progress: &mut Progress, entry: Entry, meta: impl FnOnce() -> PackedMeta) {
        let Progress { left, entries, metas, bytes, is_complete, .. } = progress;
        let next = if self.start == Start::Head { left.next_back() } else { left.next() };
        assert_eq!(next, Some(entry.seqno.get()), "a scan has no gaps");
        *bytes += entry.data.len();
        entries.push(entry);
        metas.extend(self.with_meta.then(meta));
        *is_complete = left.is_empty() || entries.len() == self.limit || *bytes > self.bytes_max;
    }
}

#[cfg(test)]
mod tests;
