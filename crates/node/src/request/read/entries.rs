//! Reads many entries of one shard, in slices.
//!
//! Entries never change. The slices therefore add up to the shard's state at the first one, unless a truncate or a
//! deletion overtakes them. The read then starts again, and takes the resident entries in one piece, so that it cannot
//! starve. Evicted entries stay readable after a truncate, until their layer is compacted.

use std::time::Instant;

use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Error, PackedMeta, Seqno, ShardName};
use headwater_shard_log::query::{PlannedScan, Progress, Range, Scanned, Start};
use headwater_shard_log::{AsyncLog, Bounds, Shard};

use super::cold::{TIMED_OUT, read_cold};
use crate::memory::Account;
use crate::{Reply, pace};

/// The most entries in one slice, which is read under one acquisition of the shard's lock.
const SLICE_ENTRIES: usize = 4096;
/// The overhead of an evicted entry's own allocation.
const ALLOCATION_BYTES: usize = 32;

/// Whether a scan would now be one slice of resident entries.
#[inline]
pub(super) fn is_short(log: &AsyncLog, shard: &ShardName, from: Seqno, limit: u32) -> bool {
    let is_near_head =
        |bounds: Bounds| bounds.head.get().saturating_sub(from.max(bounds.lo).get()) < SLICE_ENTRIES as u64;
    let is_small = limit as usize <= SLICE_ENTRIES;
    let is_short =
        |shard: &Shard| shard.cold_from(from).is_none() && (is_small || is_near_head(shard.bounds()));
    (is_small && !log.has_evicted())
        || log.try_view(shard).is_some_and(|view| view.read(is_short).unwrap_or(true))
}

/// Reads the evicted entries of a scan that has passed its freshness check. After a truncate it fails instead of
/// restarting, because that check covered only the pages of the original range (R3).
pub(super) async fn read_planned(
    mut scan: PlannedScan,
    log: &AsyncLog,
    account: &Account,
    deadline: Instant,
) -> Result<Reply, Error> {
    let read = async {
        let _guard = account.cold_read_lock().await;
        let read = SlicedRead { log, account, shard: &scan.shard, range: scan.range };
        read.in_slices(&mut scan.progress, Some(deadline)).await
    };
    if !before(deadline, scan.reflects, read).await? {
        return Err(overtaken(scan.reflects));
    }
    if !scan.is_head {
        return Ok(Reply::scanned(scan.finish()));
    }
    let Scanned { mut entries, metas, reflects, .. } = scan.finish();
    Ok(Reply::Head { entry: entries.pop(), reflects }.with_meta(metas))
}

/// The error of a planned read whose entries have since been removed, and compacted away.
pub(super) fn overtaken(reflects: Reflects) -> Error {
    Error::ReplicaBehind { applied: reflects.lsn, why: "the shard was truncated during the scan".into() }
}

pub(super) async fn before<T>(
    deadline: Instant,
    reflects: Reflects,
    read: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let timed_out = |_| Error::ReplicaBehind { applied: reflects.lsn, why: TIMED_OUT.into() };
    tokio::time::timeout_at(deadline.into(), read).await.map_err(timed_out)?
}

/// A scan or a tail of any length.
pub(super) struct SlicedRead<'a> {
    pub(super) log: &'a AsyncLog,
    pub(super) account: &'a Account,
    pub(super) shard: &'a ShardName,
    pub(super) range: Range,
}

impl SlicedRead<'_> {
    /// The log must contain every record of the shard up to `barrier`.
    pub(super) async fn read(&self, barrier: Reflects, deadline: Instant) -> Result<Reply, Error> {
        let SlicedRead { log, account, shard, range } = self;
        let mut progress = log.view(*shard).await.read(|shard| {
            log.note_read(shard, barrier.lsn);
            range.begin(shard, SLICE_ENTRIES)
        });
        if progress.take_if(|progress| !progress.is_complete && progress.cold.is_none()).is_some() {
            // Pipelined reads would otherwise all hold their entries at the same time.
            let _exclusive = account.exclusive().await;
            progress = self.restart(None).await?;
        }
        if progress.take_if(|progress| !progress.is_complete).is_some() {
            let read = async {
                let _guard = account.cold_read_lock().await;
                self.restart(Some(deadline)).await
            };
            // Boxed, so that it does not enlarge the future of every read from memory.
            progress = Box::pin(before(deadline, barrier, read)).await?;
        }
        let bounds = progress.as_ref().map(|progress| progress.bounds);
        Ok(Reply::scanned(range.finish(progress, log.reflects(bounds, barrier.lsn, barrier.served))))
    }

    /// Reads from the start. Without a `cold_deadline`, it stops at an evicted entry.
    async fn restart(&self, cold_deadline: Option<Instant>) -> Result<Option<Progress>, Error> {
        let mut count = 1;
        loop {
            let begun = self.log.view(self.shard).await.read(|shard| self.range.begin(shard, count));
            let Some(mut progress) = begun else { return Ok(None) };
            if progress.is_complete || self.in_slices(&mut progress, cold_deadline).await? {
                return Ok(Some(progress));
            }
            count = usize::MAX;
        }
    }

    /// Continues a read. Returns false if a truncate or deletion has removed an entry that it needs.
    async fn in_slices(
        &self,
        progress: &mut Progress,
        cold_deadline: Option<Instant>,
    ) -> Result<bool, Error> {
        let SlicedRead { log, account, shard, range } = self;
        let may_read_cold = cold_deadline.is_some();
        // A slow scan returns what it has after half of its time, or else each retry would time out too.
        let halfway = |deadline: Instant| deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let return_at = cold_deadline.filter(|_| range.start != Start::Head).map(halfway);
        // A cold read does not preallocate: it usually reaches its byte limit long before its entry limit.
        let (mut charge, count) = (account.charge(), if may_read_cold { 0 } else { range.wanted(progress) });
        let slot_bytes = size_of::<Entry>() + if range.with_meta { size_of::<PackedMeta>() } else { 0 };
        charge.raise_to((count * slot_bytes) as u64)?;
        progress.metas.reserve_exact(if range.with_meta { count } else { 0 });
        progress.entries.reserve_exact(count);
        while !progress.is_complete && (may_read_cold || progress.cold.is_none()) {
            let allocations = if may_read_cold { progress.entries.len() * ALLOCATION_BYTES } else { 0 };
            charge
                .raise_to((progress.entries.capacity() * slot_bytes + allocations + progress.bytes) as u64)?;
            pace().await;
            let is_intact = if let Some(cold) = &progress.cold {
                let read = range.plan(shard, progress, cold);
                let entries = Box::pin(read_cold(log, read, account, progress.bounds.lsn, false)).await?;
                // H11: a scan restores no head, or an export would displace all that are in use.
                if let (Start::Head, [], [(head, meta), ..]) =
                    (range.start, &progress.entries[..], &entries[..])
                {
                    log.restore_head(shard, head, *meta);
                }
                range.add_cold(progress, entries)
            } else {
                log.view(*shard).await.read(|shard| range.advance(progress, shard, SLICE_ENTRIES))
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
