//! Streams the entries of one shard.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::{Error, Seqno, ShardName};
use headwater_shard_log::{AsyncLog, Bounds, ColdRead, Shard, ShardLog, Whole};

use crate::Reply;
use crate::memory::Account;
use crate::request::read::read_cold;

/// The limits on one reply's entries and data. The first entry is sent whatever its size.
const ENTRIES_MAX: u64 = 1000;
const DATA_BYTES_MAX: u64 = 1 << 20;

/// Streams the entries of `shard` from `from` on, in order and without gaps, as they are applied to `log`.
/// Ends with an error if the next entry was truncated or is unreadable, or the shard is deleted.
pub fn stream_entries(
    log: Arc<ShardLog>,
    shard: ShardName,
    from: Seqno,
    with_meta: bool,
    account: &Account,
) -> BoxStream<'static, Reply> {
    let log = AsyncLog::from(log);
    // Subscribed before the first read, so that no change is missed.
    let changes = log.watch(&shard);
    stream::unfold(
        Some((log, shard, account.clone(), changes, from, None::<Bounds>)),
        move |state| async move {
            let (log, shard, account, mut changes, from, mut seen) = state?;
            let mut charge = account.charge();
            loop {
                let room = account.room();
                let found = log.view(&shard).await.read(|now: &Shard| {
                    // When memory is short, the replies get smaller.
                    let bytes_max = (room / 8).min(DATA_BYTES_MAX);
                    let limit = (bytes_max / 16).clamp(1, ENTRIES_MAX);
                    let seqnos = from.get()..from.get() + limit;
                    let cold = now
                        .cold_from(from)
                        .map(|cold| Box::new(ColdRead::new(&shard, cold, seqnos, false, bytes_max)));
                    let scan =
                        now.scan(from, if cold.is_some() { 0 } else { limit as u32 }, bytes_max as u32);
                    let metas = if with_meta { now.metas(&scan.entries).collect() } else { Vec::new() };
                    // T6: a new shard of the same name does not continue the one that this watch has seen.
                    let is_other =
                        seen.is_some_and(|seen| now.is_newer_than(seen.lsn) && scan.bounds.lo <= seen.head);
                    (!is_other).then_some((scan, metas, cold))
                });
                if let Some((mut scan, mut metas, cold)) = found.flatten() {
                    seen = Some(scan.bounds);
                    if scan.bounds.lo > from {
                        return Some((Error::TooFarBack { lo: scan.bounds.lo }.into(), None));
                    }
                    if let Some(read) = cold {
                        // Boxed, so that it does not enlarge the future of every idle watch.
                        let entries = Box::pin(async {
                            let _guard = account.cold_read_lock().await;
                            read_cold(&log, *read, &account, scan.bounds.lsn, true).await
                        });
                        (scan.entries, metas) = match entries.await {
                            Ok(entries) if entries.is_empty() => continue,
                            Ok(entries) => entries.into_iter().unzip(),
                            Err(error) => return Some((error.into(), None)),
                        };
                        metas.retain(|_| with_meta);
                    } else if let bytes @ 1.. = scan.entries.iter().map(|entry| entry.data.len() as u64).sum()
                        && charge.admit_reply(bytes).is_err()
                    {
                        // The log may drop the entries during the wait, and they would then have no charge.
                        drop((scan, metas));
                        if let Err(error) = Box::pin(charge.wait_for(bytes)).await {
                            return Some((error.into(), None));
                        }
                        continue;
                    }
                    if let Some(last) = scan.entries.last() {
                        let next = last.seqno.next().map(|next| (log, shard, account, changes, next, seen));
                        let reply = Reply::Watched { entries: scan.entries, lsn: scan.bounds.lsn };
                        return Some((reply.with_meta(metas), next));
                    }
                } else if let Some(tombstone) = log.view(Whole).await.tombstone(shard.as_str()) {
                    return Some((Error::shard_deleted(&shard, tombstone.head).into(), None));
                } else if let Some(seen) = seen {
                    return Some((Error::shard_deleted(&shard, seen.head).into(), None));
                }
                changes.changed().await;
            }
        },
    )
    .boxed()
}
