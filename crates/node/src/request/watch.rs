//! Streams the entries of one shard.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::{Error, PackedMeta, Seqno, ShardName};
use headwater_shard_log::{AsyncLog, Bounds, ColdRead, Scan, Shard, ShardLog, Watch, Whole};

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
    let watch = ShardWatch { log, shard, account: account.clone(), changes, from, seen: None, with_meta };
    stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        Some(match watch.next_reply().await {
            Ok((reply, last)) => (reply, last.next().map(|from| ShardWatch { from, ..watch })),
            Err(error) => (error.into(), None),
        })
    })
    .boxed()
}

/// The state of a stream between two replies.
struct ShardWatch {
    log: AsyncLog,
    shard: ShardName,
    account: Account,
    changes: Watch,
    /// The next entry to send.
    from: Seqno,
    /// The shard's bounds at the latest read that found it.
    seen: Option<Bounds>,
    with_meta: bool,
}

/// What one read of the shard has found.
struct Batch {
    scan: Scan,
    metas: Vec<PackedMeta>,
    /// The read of the next entries, if they are in history files. `scan` then has none.
    cold: Option<Box<ColdRead>>,
}

impl ShardWatch {
    /// Waits for the next entries. Returns their reply, and the seqno of the last one.
    async fn next_reply(&mut self) -> Result<(Reply, Seqno), Error> {
        let mut charge = self.account.charge();
        loop {
            let room = self.account.room();
            let found = self.log.view(&self.shard).await.read(|now| self.read_batch(now, room));
            if let Some(Batch { mut scan, mut metas, cold }) = found.flatten() {
                self.seen = Some(scan.bounds);
                if scan.bounds.lo > self.from {
                    return Err(Error::TooFarBack { lo: scan.bounds.lo });
                }
                if let Some(read) = cold {
                    // Boxed, so that it does not enlarge the future of every idle watch.
                    let entries = Box::pin(async {
                        let _guard = self.account.cold_read_lock().await;
                        read_cold(&self.log, *read, &self.account, scan.bounds.lsn, true).await
                    });
                    (scan.entries, metas) = match entries.await? {
                        entries if entries.is_empty() => continue,
                        entries => entries.into_iter().unzip(),
                    };
                    metas.retain(|_| self.with_meta);
                } else if let bytes @ 1.. = scan.entries.iter().map(|entry| entry.data.len() as u64).sum()
                    && charge.admit_reply(bytes).is_err()
                {
                    // The log may drop the entries during the wait, and they would then have no charge.
                    drop((scan, metas));
                    Box::pin(charge.wait_for(bytes)).await?;
                    continue;
                }
                if let Some(last) = scan.entries.last().map(|entry| entry.seqno) {
                    let reply = Reply::Watched { entries: scan.entries, lsn: scan.bounds.lsn };
                    return Ok((reply.with_meta(metas), last));
                }
            } else if let Some(tombstone) = self.log.view(Whole).await.tombstone(self.shard.as_str()) {
                return Err(Error::shard_deleted(&self.shard, tombstone.head));
            } else if let Some(seen) = self.seen {
                return Err(Error::shard_deleted(&self.shard, seen.head));
            }
            self.changes.changed().await;
        }
    }

    /// Reads the next entries, given `room` bytes of free memory. Returns `None` if `now` is another shard of the same
    /// name, which does not continue the one that this watch has seen (T6).
    fn read_batch(&self, now: &Shard, room: u64) -> Option<Batch> {
        // When memory is short, the replies get smaller.
        let bytes_max = (room / 8).min(DATA_BYTES_MAX);
        let limit = (bytes_max / 16).clamp(1, ENTRIES_MAX);
        let seqnos = self.from.get()..self.from.get() + limit;
        let cold = now
            .cold_from(self.from)
            .map(|cold| Box::new(ColdRead::new(&self.shard, cold, seqnos, false, bytes_max)));
        let scan = now.scan(self.from, if cold.is_some() { 0 } else { limit as u32 }, bytes_max as u32);
        let metas = if self.with_meta { now.metas(&scan.entries).collect() } else { Vec::new() };
        let is_other =
            self.seen.is_some_and(|seen| now.is_newer_than(seen.lsn) && scan.bounds.lo <= seen.head);
        (!is_other).then_some(Batch { scan, metas, cold })
    }
}
