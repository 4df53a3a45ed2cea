//! Completes a read of several heads with those of the idle shards (H4, H11).

use std::time::Instant;

use bytes::Bytes;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, PackedMeta, ShardInfo};
use headwater_shard_log::query::check_heads_bytes;
use headwater_shard_log::{AsyncLog, ColdRead, entries_memory};

use super::entries::{before, overtaken};
use super::read_cold;
use crate::Reply;
use crate::memory::Account;

/// The states of shards at one LSN, of which some lack their data.
pub(crate) struct PlannedHeads {
    pub(super) shards: Vec<Option<ShardInfo>>,
    pub(super) metas: Vec<PackedMeta>,
    pub(super) with_meta: bool,
    pub(super) reflects: Reflects,
}

impl PlannedHeads {
    /// If there is room, each head returns to memory as it is read, so a retry after a timeout gets further.
    pub(super) async fn read(
        self,
        log: &AsyncLog,
        account: &Account,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let PlannedHeads { mut shards, metas, with_meta, reflects } = self;
        let mut bytes: usize =
            shards.iter().flatten().flat_map(|shard| &shard.head_data).map(Bytes::len).sum();
        let (mut charge, slots) =
            (account.charge(), entries_memory(shards.len() as u64, size_of_val(&metas[..]) as u64));
        let read = async {
            charge.raise_to(slots + bytes as u64)?;
            let _guard = account.cold_read_lock().await;
            // In the order of the files, so that neighbours share their pages.
            let mut sorted = Vec::from_iter(
                shards.iter_mut().zip(&metas).filter_map(|(shard, meta)| Some((shard.as_mut()?, meta))),
            );
            sorted.sort_unstable_by(|a, b| a.0.name.cmp(&b.0.name));
            for (shard, meta) in sorted {
                let ShardInfo { name, head, deleted: false, head_data: data @ None, .. } = shard else {
                    continue;
                };
                let read =
                    read_cold(log, ColdRead::of_entry(name, *head, meta.lsn()), account, reflects.lsn, false);
                let (head, meta) = read.await?.pop().ok_or_else(|| overtaken(reflects))?;
                log.restore_head(name, &head, meta);
                bytes += data.insert(head.data).len();
                check_heads_bytes(bytes)?;
                charge.raise_to(slots + bytes as u64)?;
            }
            Ok(())
        };
        before(deadline, reflects, read).await?;
        Ok(Reply::Heads { shards, reflects }.with_meta(if with_meta { metas } else { Vec::new() }))
    }
}
