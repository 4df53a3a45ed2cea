//! Reads many entries of one shard, in slices.
//!
//! Entries never change. The slices therefore add up to the shard's state at the first one, unless a truncate or a
//! deletion overtakes them. The read then starts again, in one piece, so that it cannot starve.

use headwater_protocol::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Error, PackedMeta, Seqno, ShardName};
use headwater_shard_log::{Bounds, Shard, ShardLog};

use crate::memory::Account;
use crate::{Reply, pace};

/// The entries that are read under one lock.
const SLICE_ENTRIES: usize = 4096;

/// Whether a scan would fit into one slice now.
#[inline]
pub(super) fn is_short(log: &ShardLog, shard: &ShardName, from: Seqno, limit: u32) -> bool {
    let is_near_head =
        |bounds: Bounds| bounds.head.get().saturating_sub(from.max(bounds.lo).get()) < SLICE_ENTRIES as u64;
    limit as usize <= SLICE_ENTRIES || log.bounds(shard.as_str()).is_none_or(is_near_head)
}

/// Where a read starts. Its first entry is returned whatever its size.
#[derive(Clone, Copy)]
pub(super) enum Start {
    /// Ascending from this seqno.
    From(Seqno),
    /// Descending from the head.
    Head,
}

/// A scan or a tail.
pub(super) struct Range {
    shard: ShardName,
    start: Start,
    limit: usize,
    bytes_max: usize,
    with_meta: bool,
}

/// What a read has collected of the shard at one instant.
struct Progress {
    bounds: Bounds,
    /// The seqnos that are still to be read, if the limits allow.
    left: std::ops::Range<u64>,
    entries: Vec<Entry>,
    metas: Vec<PackedMeta>,
    bytes: usize,
    is_complete: bool,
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
    ) -> Result<Reply, Error> {
        log.ready_for(Some(&self.shard)).await;
        let mut progress = self.begin(log, SLICE_ENTRIES);
        if progress.take_if(|progress| !progress.is_complete).is_some() {
            // Pipelined reads would otherwise all hold their entries at the same time.
            let _exclusive = account.exclusive().await;
            progress = self.in_slices(log, account).await?;
        }
        Ok(self.reply(progress, log, barrier))
    }

    /// Like [`Range::read`], under one lock.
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

    async fn in_slices(&self, log: &ShardLog, account: &Account) -> Result<Option<Progress>, Error> {
        log.ready_for(Some(&self.shard)).await;
        let Some(mut progress) = self.begin(log, 0) else { return Ok(None) };
        let (mut charge, count) = (account.charge(), self.wanted(&progress));
        let metas = if self.with_meta { count } else { 0 };
        let slots = count * size_of::<Entry>() + metas * size_of::<PackedMeta>();
        charge.raise_to(slots as u64)?;
        progress.metas.reserve_exact(metas);
        progress.entries.reserve_exact(count);
        while !progress.is_complete {
            charge.raise_to((slots + progress.bytes) as u64)?;
            pace().await;
            log.ready_for(Some(&self.shard)).await;
            let slice = |shard: &Shard| self.advance(&mut progress, shard, SLICE_ENTRIES);
            if log.read(self.shard.as_str(), slice) != Some(true) {
                drop(progress);
                return Ok(self.begin(log, usize::MAX));
            }
        }
        Ok(Some(progress))
    }

    /// Reads up to `count` entries of the shard as it is now. `None` if it has no entries.
    fn begin(&self, log: &ShardLog, count: usize) -> Option<Progress> {
        log.read(self.shard.as_str(), |shard| {
            let bounds = shard.bounds();
            let first = if let Start::From(from) = self.start { from.max(bounds.lo) } else { bounds.lo };
            let left = first.get()..bounds.head.get() + 1;
            let mut progress = Progress {
                bounds,
                left,
                entries: Vec::new(),
                metas: Vec::new(),
                bytes: 0,
                is_complete: false,
            };
            self.advance(&mut progress, shard, count);
            progress
        })
    }

    fn wanted(&self, progress: &Progress) -> usize {
        progress.left.clone().take(self.limit).size_hint().0
    }

    /// Reads up to `count` further entries. False if the next one is gone.
    fn advance(&self, progress: &mut Progress, shard: &Shard, count: usize) -> bool {
        let (now, mut all) = (shard.bounds(), shard.entries_from(Seqno::ZERO));
        let Progress { left, entries, metas, bytes, is_complete, .. } = progress;
        let (mut lo, mut end) = (now.lo.get(), now.head.get() + 1);
        for _ in 0..count.min(self.limit - entries.len()) {
            let mut rest = left.clone();
            let (seqno, data) = match self.start {
                Start::From(_) => {
                    let Some(seqno) = rest.next() else { break };
                    let skipped = seqno.checked_sub(std::mem::replace(&mut lo, seqno + 1));
                    (seqno, skipped.and_then(|skipped| all.nth(skipped as usize)))
                }
                Start::Head => {
                    let Some(seqno) = rest.next_back() else { break };
                    let skipped = std::mem::replace(&mut end, seqno).checked_sub(seqno + 1);
                    (seqno, skipped.and_then(|skipped| all.nth_back(skipped as usize)))
                }
            };
            let (Ok(seqno), Some(data)) = (Seqno::new(seqno), data) else { return false };
            if *bytes + data.len() > self.bytes_max && !entries.is_empty() {
                *is_complete = true;
                return true;
            }
            (*left, *bytes) = (rest, *bytes + data.len());
            entries.push(Entry { seqno, data: data.clone() });
            if self.with_meta {
                metas.push(shard.meta(seqno));
            }
        }
        *is_complete = left.is_empty() || entries.len() == self.limit;
        true
    }
}

#[cfg(test)]
mod tests;
