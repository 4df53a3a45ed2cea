//! For each query: whether the replica has all its data, and the same read on a node.

use headwater_client::{Client, ClientError, Head, Heads, List, Scan, Shards};
use headwater_protocol::embedded::Selection;
use headwater_protocol::limits::{HEADS_MAX, SCAN_BYTES_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::{Consistency, Lsn, Seqno, Served, ShardInfo, ShardName};
use headwater_replica::may_be_trimmed;
use headwater_shard_log::query::{
    HeadQuery, HeadsQuery, ListQuery, NamesQuery, Range, RangeQuery, Scanned, Start,
};
use headwater_shard_log::{Bounds, Cold, Query, Scope, ShardLog};

/// A result with the LSN that it reflects. `None` if only a node can give it, or its error.
pub(crate) type Found<T> = Option<(T, Lsn)>;

pub(crate) trait Read: Query + Copy {
    /// The client's type for it.
    type Result;

    /// Whether the arguments are valid, and `selection` has all shards that the read can touch.
    #[inline]
    fn is_within(&self, selection: &Selection) -> bool {
        self.scope().shard().is_some_and(|shard| selection.includes(shard.as_str()))
    }

    /// Converts what [`Query::execute`] has returned, unless the RW may have more.
    fn local(
        self,
        output: Self::Output,
        bounds: Option<Bounds>,
        selection: &Selection,
    ) -> Found<Self::Result>;

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Self::Result, ClientError>;

    /// Takes unknown sizes from a node's result, so that the next such read is local.
    fn learn(_result: &Self::Result, _log: &ShardLog) {}
}

/// Whether the shard's lowest seqno and size are the RW's.
fn is_complete(shard: &ShardInfo) -> bool {
    shard.data_bytes != Cold::UNKNOWN_BYTES
}

/// A read of a state that has only this selection.
pub(crate) struct Selected<'a, R> {
    pub(crate) read: R,
    pub(crate) selection: &'a Selection,
    /// The session's position, loaded before the read's arrival (R1). Every write up to it was stamped by then (W3), so a
    /// strong result holds at this LSN, even if the replica is current only for the shard or page.
    pub(crate) observed: Lsn,
}

impl<R: Read> Query for Selected<'_, R> {
    type Output = Found<R::Result>;

    #[inline]
    fn scope(&self) -> Scope<'_> {
        self.read.scope()
    }

    #[inline]
    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        let (output, bounds) = self.read.execute(log, position.max(self.observed), served);
        (self.read.local(output, bounds, self.selection), bounds)
    }
}

impl Read for HeadQuery<'_> {
    type Result = Head;

    #[inline]
    fn local(self, output: Self::Output, _: Option<Bounds>, _: &Selection) -> Found<Head> {
        // H7: an evicted head could not be copied.
        let (entry, _, reflects) = output.ok()?;
        Some((Head { entry, reflects }, reflects.lsn))
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Head, ClientError> {
        client.head(self.shard, consistency).await
    }
}

/// A scan or a tail.
#[inline]
pub(crate) fn range(shard: &ShardName, start: Start, limit: u32) -> RangeQuery<'_> {
    RangeQuery::new(shard, Range::new(start, limit, SCAN_BYTES_MAX, false))
}

impl Read for RangeQuery<'_> {
    type Result = Scan;

    fn local(self, output: Self::Output, bounds: Option<Bounds>, selection: &Selection) -> Found<Scan> {
        // H7: evicted entries could not be copied.
        let Scanned { entries, more, reflects, .. } = output.ok()?;
        let may_lack_entries = bounds.is_some_and(|Bounds { lo, head, .. }| {
            let oldest = selection.newest.map_or(0, |newest| (head.get() + 1).saturating_sub(newest.get()));
            let oldest = Seqno::new(oldest).map_or(lo, |oldest| oldest.max(lo));
            let wants_older = match self.range.start {
                Start::From(from) => from < oldest,
                _ => entries.first().is_some_and(|first| first.seqno == oldest),
            };
            wants_older && may_be_trimmed(selection, oldest, head)
        });
        (!may_lack_entries).then_some((Scan { entries, more, reflects }, reflects.lsn))
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Scan, ClientError> {
        if let Start::From(from) = self.range.start {
            client.scan(self.shard, from, self.range.limit, consistency).await
        } else {
            client.tail(self.shard, self.range.limit, consistency).await
        }
    }
}

impl Read for HeadsQuery<'_> {
    type Result = Heads;

    fn learn(heads: &Heads, log: &ShardLog) {
        heads.shards.iter().flatten().for_each(|shard| log.learn_size(shard));
    }

    fn is_within(&self, selection: &Selection) -> bool {
        self.shards.len() <= HEADS_MAX && self.shards.iter().all(|shard| selection.includes(shard.as_str()))
    }

    fn local(self, output: Self::Output, _: Option<Bounds>, _: &Selection) -> Found<Heads> {
        let (shards, _, reflects) = output.ok()?;
        let has_all = !self.lacks_data(&shards) && shards.iter().flatten().all(is_complete);
        has_all.then(|| (Heads::new(shards, reflects), reflects.lsn))
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Heads, ClientError> {
        if self.with_data {
            client.heads(self.shards, consistency).await
        } else {
            client.bounds(self.shards, consistency).await
        }
    }
}

impl Read for NamesQuery<'_, [&str; 1]> {
    type Result = Shards;

    fn is_within(&self, selection: &Selection) -> bool {
        let [prefix] = self.prefixes;
        prefix.len().max(self.after.len()) <= SHARD_NAME_BYTES_MAX && selection.includes(prefix)
    }

    fn local(self, (names, more, reflects): Self::Output, _: Option<Bounds>, _: &Selection) -> Found<Shards> {
        Some((Shards { names, more, reflects }, reflects.lsn))
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Shards, ClientError> {
        client.shards(self.prefixes[0], self.after, self.limit, consistency).await
    }
}

impl Read for ListQuery<'_, [&str; 1]> {
    type Result = List;

    fn learn(list: &List, log: &ShardLog) {
        list.shards.iter().for_each(|shard| log.learn_size(shard));
    }

    fn is_within(&self, selection: &Selection) -> bool {
        self.names.is_within(selection)
    }

    fn local(self, output: Self::Output, _: Option<Bounds>, _: &Selection) -> Found<List> {
        let (shards, more, reflects) = output;
        let has_all = shards.iter().all(is_complete);
        has_all.then(|| (List::new(shards, more, reflects), reflects.lsn))
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<List, ClientError> {
        let NamesQuery { prefixes: [prefix], after, limit, .. } = self.names;
        if self.with_deleted {
            client.list_with_deleted(prefix, after, limit, consistency).await
        } else {
            client.list(prefix, after, limit, consistency).await
        }
    }
}
