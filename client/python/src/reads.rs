//! Routes reads to the embedded replica or a node, and joins their pages.

use std::iter::repeat;

use headwater_client::{Consistency, EntryMeta, Heads, Scan, Seqno, ShardName, WithMeta};

use crate::backend::Backend;
use crate::errors::Failure;
use crate::results::{Page, TimedEntry, TimedShard};

type Metas = Vec<Option<EntryMeta>>;

/// Calls a method that the client and the replica both have. Only nodes have metadata. Their futures are boxed, so
/// that a local read moves little memory.
macro_rules! read {
    ($backend:ident.$method:ident $arguments:tt) => {
        match $backend.replica().await? {
            Some(replica) => replica.$method $arguments.await?,
            None => Box::pin($backend.client.$method $arguments).await?,
        }
    };
    ($backend:ident.$method:ident $arguments:tt, $with_meta:ident if $meta:ident) => {
        if $meta {
            let WithMeta { result, metas, .. } = Box::pin($backend.client.$with_meta $arguments).await?;
            (result, metas)
        } else {
            (read!($backend.$method $arguments), Metas::new())
        }
    };
}

impl Backend {
    pub(crate) async fn head(
        &self,
        shard: ShardName,
        level: Consistency,
        meta: bool,
    ) -> Result<Option<TimedEntry>, Failure> {
        let (head, mut metas) = read!(self.head(&shard, level), head_with_meta if meta);
        Ok(head.entry.map(|entry| (entry, metas.pop().flatten())))
    }

    pub(crate) async fn heads(
        &self,
        shards: Vec<ShardName>,
        level: Consistency,
        meta: bool,
    ) -> Result<Page<Option<TimedShard>>, Failure> {
        Ok(states(read!(self.heads(&shards, level), heads_with_meta if meta)))
    }

    pub(crate) async fn bounds(
        &self,
        shards: Vec<ShardName>,
        level: Consistency,
    ) -> Result<Page<Option<TimedShard>>, Failure> {
        Ok(states((read!(self.bounds(&shards, level)), Metas::new())))
    }

    pub(crate) async fn tail(
        &self,
        shard: ShardName,
        limit: u64,
        level: Consistency,
        meta: bool,
    ) -> Result<Page<TimedEntry>, Failure> {
        Ok(entries(read!(self.tail(&shard, remaining(Some(limit), 0), level), tail_with_meta if meta)))
    }

    pub(crate) async fn scan(
        &self,
        shard: ShardName,
        mut from: Seqno,
        limit: Option<u64>,
        level: Consistency,
        meta: bool,
    ) -> Result<Page<TimedEntry>, Failure> {
        let mut items = Vec::new();
        loop {
            let count = remaining(limit, items.len());
            let page = entries(read!(self.scan(&shard, from, count, level), scan_with_meta if meta));
            if page.items.first().is_none_or(|(entry, _)| entry.seqno != from) {
                // The earlier pages were removed meanwhile. Keeping them would hide a gap.
                items.clear();
            }
            items.extend(page.items);
            match items.last().and_then(|(entry, _)| entry.seqno.next()) {
                Some(next) if page.more && remaining(limit, items.len()) > 0 => from = next,
                _ => return Ok(Page { items, ..page }),
            }
        }
    }

    pub(crate) async fn names(
        &self,
        prefix: &str,
        after: String,
        limit: Option<u64>,
        level: Consistency,
    ) -> Result<Page<ShardName>, Failure> {
        let page = |after: String, count| async move {
            let page = read!(self.shards(prefix, &after, count, level));
            Ok(Page { items: page.names, lsn: page.reflects.lsn, more: page.more })
        };
        list(after, limit, page, ShardName::as_str).await
    }

    pub(crate) async fn shards(
        &self,
        prefix: &str,
        after: String,
        limit: Option<u64>,
        deleted: bool,
        level: Consistency,
    ) -> Result<Page<TimedShard>, Failure> {
        let page = |after: String, count| async move {
            let page = if deleted {
                read!(self.list_with_deleted(prefix, &after, count, level))
            } else {
                read!(self.list(prefix, &after, count, level))
            };
            Ok(Page {
                items: timed(page.shards, Metas::new()).collect(),
                lsn: page.reflects.lsn,
                more: page.more,
            })
        };
        list(after, limit, page, |(shard, _): &TimedShard| shard.name.as_str()).await
    }
}

/// Joins a listing's pages. It keeps the first one's LSN, so that a condition on the prefix covers all of them.
async fn list<T, F: Future<Output = Result<Page<T>, Failure>>>(
    after: String,
    limit: Option<u64>,
    page: impl Fn(String, u32) -> F,
    name: fn(&T) -> &str,
) -> Result<Page<T>, Failure> {
    let mut all = page(after, remaining(limit, 0)).await?;
    while all.more
        && let count @ 1.. = remaining(limit, all.items.len())
        && let Some(last) = all.items.last()
    {
        let next = page(name(last).into(), count).await?;
        all.items.extend(next.items);
        all.more = next.more;
    }
    Ok(all)
}

fn remaining(limit: Option<u64>, read: usize) -> u32 {
    limit.and_then(|limit| limit.saturating_sub(read as u64).try_into().ok()).unwrap_or(u32::MAX)
}

fn timed<T>(items: Vec<T>, metas: Metas) -> impl Iterator<Item = (T, Option<EntryMeta>)> {
    items.into_iter().zip(metas.into_iter().chain(repeat(None)))
}

fn entries((scan, metas): (Scan, Metas)) -> Page<TimedEntry> {
    Page { items: timed(scan.entries, metas).collect(), lsn: scan.reflects.lsn, more: scan.more }
}

fn states((heads, metas): (Heads, Metas)) -> Page<Option<TimedShard>> {
    let items = timed(heads.shards, metas).map(|(shard, meta)| Some((shard?, meta))).collect();
    Page { items, lsn: heads.reflects.lsn, more: false }
}
