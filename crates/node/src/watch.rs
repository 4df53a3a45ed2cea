//! Streams the entries of one shard.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::{Error, Seqno, ShardName};
use headwater_shard_log::{Shard, ShardLog};

use crate::Reply;
use crate::memory::Account;

/// The entries in one reply, and their data. The first entry is sent whatever its size.
const ENTRIES_MAX: u64 = 1000;
const DATA_BYTES_MAX: u64 = 1 << 20;

/// Streams the entries of `shard` from `from` on, in order and without gaps, as they are applied to `log`.
/// Ends with an error if the next entry was truncated, or the shard is deleted.
pub fn stream_entries(
    log: Arc<ShardLog>,
    shard: ShardName,
    from: Seqno,
    with_meta: bool,
    account: &Account,
) -> BoxStream<'static, Reply> {
    // Subscribed before the first read, so that no change is missed.
    let changes = log.watch(&shard);
    stream::unfold(Some((log, shard, account.clone(), changes, from)), move |state| async move {
        let (log, shard, account, mut changes, from) = state?;
        loop {
            log.ready_for(Some(&shard)).await;
            // When memory is short, the replies get smaller.
            let bytes_max = (account.room() / 8).min(DATA_BYTES_MAX);
            let limit = (bytes_max / 16).clamp(1, ENTRIES_MAX);
            let scan = |shard: &Shard| {
                let scan = shard.scan(from, limit as u32, bytes_max as u32);
                let metas = if with_meta { shard.metas(&scan.entries).collect() } else { Vec::new() };
                (scan, metas)
            };
            if let Some((scan, metas)) = log.read(shard.as_str(), scan) {
                if scan.bounds.lo > from {
                    return Some((Error::TooFarBack { lo: scan.bounds.lo }.into(), None));
                }
                if let Some(last) = scan.entries.last() {
                    let next = last.seqno.next().map(|next| (log, shard, account, changes, next));
                    let reply = Reply::Watched { entries: scan.entries, lsn: scan.bounds.lsn };
                    return Some((reply.with_meta(metas), next));
                }
            } else {
                log.ready().await;
                if let Some(tombstone) = log.tombstone(shard.as_str()) {
                    return Some((Error::shard_deleted(&shard, tombstone.head).into(), None));
                }
            }
            changes.changed().await;
        }
    })
    .boxed()
}
