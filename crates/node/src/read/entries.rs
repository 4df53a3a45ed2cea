//! Reads many entries of one shard, in slices.
//!
//! Entries never change. The slices therefore add up to the shard's state at the first one, unless a truncate or a
//! deletion overtakes them. The read then starts again, and takes the resident entries in one piece, so that it cannot
//! starve. Evicted entries stay readable after a truncate, until their layer is compacted.

use std::time::Instant;

use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Error, PackedMeta, Seqno, ShardName};
use headwater_shard_log::{Bounds, Shard, ShardLog};

use super::cold::{TIMED_OUT, read_cold};
use super::range::{Progress, Range, Start};
use crate::memory::Account;
use crate::{Reply, pace};

/// The most entries in one slice, which is read under one acquisition of the shard's lock.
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

/// A scan that has passed its freshness check, and must still read evicted entries.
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

    /// Reads the entries. After a truncate it fails instead of restarting, because the freshness check covered only the
    /// pages of the original range (R3).
    pub(super) async fn read(
        mut self,
        log: &ShardLog,
        account: &Account,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let read = async {
            let _guard = account.cold_read_lock().await;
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
                let _guard = account.cold_read_lock().await;
                self.restart(log, account, Some(deadline)).await
            };
            // Boxed, so that it does not enlarge the future of every read from memory.
            progress = Box::pin(before(deadline, barrier, read)).await?;
        }
        Ok(self.reply(progress, log, barrier))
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

    /// Continues a read. Returns false if a truncate or deletion has removed an entry that it needs.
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
        // A cold read does not preallocate: it usually reaches its byte limit long before its entry limit.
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
                self.add_cold(
                    progress,
                    Box::pin(read_cold(log, read, account, progress.bounds.lsn, false)).await?,
                )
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
}

#[cfg(test)]
mod tests;
