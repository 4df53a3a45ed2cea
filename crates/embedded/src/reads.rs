//! Each kind of read: whether the replica has its data, its local result, and the same read on a node.

use headwater_client::{Client, ClientError, Head, Heads, List, Scan, Shards};
use headwater_protocol::embedded::Selection;
use headwater_protocol::limits::{
    HEADS_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, SHARD_NAME_BYTES_MAX, SHARDS_NAMES_MAX,
};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Consistency, Entry, Lsn, Seqno, Served, ShardInfo, ShardName};
use headwater_replica::may_be_trimmed;
use headwater_shard_log::{Bounds, Query, Scope, Shard, ShardLog};

/// A result with the LSN that it reflects. `None` if only a node can give it, or its error.
pub(crate) type Found<T> = Option<(T, Lsn)>;

pub(crate) trait Read: Copy {
    type Output;

    fn scope(&self) -> Scope<'_>;

    /// Whether the arguments are valid, and `selection` has all shards that the read can touch.
    #[inline]
    fn is_within(&self, selection: &Selection) -> bool {
        self.scope().shard().is_some_and(|shard| selection.includes(shard.as_str()))
    }

    /// See [`Query::execute`].
    fn local(self, view: View<'_>) -> (Found<Self::Output>, Option<Bounds>);

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Self::Output, ClientError>;
}

/// A state that is current for the read.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    log: &'a ShardLog,
    selection: &'a Selection,
    position: Lsn,
    served: Served,
}

impl View<'_> {
    #[inline]
    fn reflects(self, bounds: Option<Bounds>) -> Reflects {
        self.log.reflects(bounds, self.position, self.served)
    }

    /// Whether the RW may have entries below the resident ones: they were trimmed, or could not be copied (H7).
    fn may_lack_older(self, shard: &Shard) -> bool {
        let bounds = shard.bounds();
        shard.cold().is_some() || may_be_trimmed(self.selection, bounds.lo, bounds.head)
    }

    /// Whether the shard's lowest seqno and size are the RW's.
    fn is_complete(self, shard: &ShardInfo) -> bool {
        shard.deleted || !may_be_trimmed(self.selection, shard.lo, shard.head)
    }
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
    type Output = Found<R::Output>;

    #[inline]
    fn scope(&self) -> Scope<'_> {
        self.read.scope()
    }

    #[inline]
    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        self.read.local(View {
            log,
            selection: self.selection,
            position: position.max(self.observed),
            served,
        })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct HeadRead<'a>(pub(crate) &'a ShardName);

impl Read for HeadRead<'_> {
    type Output = Head;

    #[inline]
    fn scope(&self) -> Scope<'_> {
        Scope::Head(self.0)
    }

    #[inline]
    fn local(self, view: View<'_>) -> (Found<Head>, Option<Bounds>) {
        let (entry, bounds) = view.log.head(self.0.as_str()).unzip();
        let reflects = view.reflects(bounds);
        (Some((Head { entry, reflects }, reflects.lsn)), bounds)
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Head, ClientError> {
        client.head(self.0, consistency).await
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ScanRead<'a> {
    pub(crate) shard: &'a ShardName,
    pub(crate) from: Seqno,
    pub(crate) limit: u32,
}

impl Read for ScanRead<'_> {
    type Output = Scan;

    fn scope(&self) -> Scope<'_> {
        Scope::Scan(self.shard, self.from, self.limit)
    }

    fn local(self, view: View<'_>) -> (Found<Scan>, Option<Bounds>) {
        let scan = view.log.read(self.shard.as_str(), |shard| {
            let scan = shard.scan(self.from, self.limit.min(SCAN_ENTRIES_MAX), SCAN_BYTES_MAX);
            let has_all = self.from >= shard.first_resident() || !view.may_lack_older(shard);
            (scan.entries, scan.more, Some(scan.bounds), has_all)
        });
        let (entries, more, bounds, has_all) = scan.unwrap_or((Vec::new(), false, None, true));
        let reflects = view.reflects(bounds);
        (has_all.then_some((Scan { entries, more, reflects }, reflects.lsn)), bounds)
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Scan, ClientError> {
        client.scan(self.shard, self.from, self.limit, consistency).await
    }
}

#[derive(Clone, Copy)]
pub(crate) struct TailRead<'a> {
    pub(crate) shard: &'a ShardName,
    pub(crate) limit: u32,
}

impl Read for TailRead<'_> {
    type Output = Scan;

    fn scope(&self) -> Scope<'_> {
        Scope::Shard(self.shard)
    }

    fn local(self, view: View<'_>) -> (Found<Scan>, Option<Bounds>) {
        let (mut entries, mut bytes, mut more) = (Vec::new(), 0, false);
        let found = view.log.read(self.shard.as_str(), |shard| {
            let (bounds, all) = (shard.bounds(), shard.entries_from(Seqno::ZERO));
            for (seqno, data) in (0..=bounds.head.get()).rev().flat_map(Seqno::new).zip(all.rev()) {
                bytes += data.len();
                more = entries.len() == self.limit.min(SCAN_ENTRIES_MAX) as usize
                    || (bytes > SCAN_BYTES_MAX as usize && !entries.is_empty());
                if more {
                    break;
                }
                entries.push(Entry { seqno, data: data.clone() });
            }
            (Some(bounds), more || !view.may_lack_older(shard))
        });
        entries.reverse();
        let (bounds, has_all) = found.unwrap_or((None, true));
        let reflects = view.reflects(bounds);
        (has_all.then_some((Scan { entries, more, reflects }, reflects.lsn)), bounds)
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Scan, ClientError> {
        client.tail(self.shard, self.limit, consistency).await
    }
}

#[derive(Clone, Copy)]
pub(crate) struct HeadsRead<'a> {
    pub(crate) shards: &'a [ShardName],
    pub(crate) with_data: bool,
}

impl Read for HeadsRead<'_> {
    type Output = Heads;

    fn scope(&self) -> Scope<'_> {
        Scope::All
    }

    fn is_within(&self, selection: &Selection) -> bool {
        self.shards.len() <= HEADS_MAX && self.shards.iter().all(|shard| selection.includes(shard.as_str()))
    }

    fn local(self, view: View<'_>) -> (Found<Heads>, Option<Bounds>) {
        let snapshot = view.log.snapshot();
        let reflects = snapshot.reflects(view.position, view.served);
        let shards = snapshot.heads(self.shards, self.with_data).ok();
        let shards = shards.filter(|shards| shards.iter().flatten().all(|shard| view.is_complete(shard)));
        (shards.map(|shards| (Heads::new(shards, reflects), reflects.lsn)), None)
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Heads, ClientError> {
        if self.with_data {
            client.heads(self.shards, consistency).await
        } else {
            client.bounds(self.shards, consistency).await
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct NamesRead<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) after: &'a str,
    pub(crate) limit: u32,
}

impl Read for NamesRead<'_> {
    type Output = Shards;

    fn scope(&self) -> Scope<'_> {
        Scope::Names
    }

    fn is_within(&self, selection: &Selection) -> bool {
        self.prefix.len().max(self.after.len()) <= SHARD_NAME_BYTES_MAX && selection.includes(self.prefix)
    }

    fn local(self, view: View<'_>) -> (Found<Shards>, Option<Bounds>) {
        let (names, more) = view.log.shards(self.prefix, Some(self.after), self.limit.min(SHARDS_NAMES_MAX));
        let reflects = Reflects { lsn: view.position.max(view.log.created()), served: view.served };
        (Some((Shards { names, more, reflects }, reflects.lsn)), None)
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<Shards, ClientError> {
        client.shards(self.prefix, self.after, self.limit, consistency).await
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ListRead<'a> {
    pub(crate) names: NamesRead<'a>,
    pub(crate) with_deleted: bool,
}

impl Read for ListRead<'_> {
    type Output = List;

    fn scope(&self) -> Scope<'_> {
        Scope::All
    }

    fn is_within(&self, selection: &Selection) -> bool {
        self.names.is_within(selection)
    }

    fn local(self, view: View<'_>) -> (Found<List>, Option<Bounds>) {
        let (NamesRead { prefix, after, limit }, snapshot) = (self.names, view.log.snapshot());
        let (shards, more) = snapshot.list(prefix, after, limit, self.with_deleted);
        let reflects = snapshot.reflects(view.position, view.served);
        let has_all = shards.iter().all(|shard| view.is_complete(shard));
        (has_all.then(|| (List::new(shards, more, reflects), reflects.lsn)), None)
    }

    async fn remote(self, client: &Client, consistency: Consistency) -> Result<List, ClientError> {
        let NamesRead { prefix, after, limit } = self.names;
        if self.with_deleted {
            client.list_with_deleted(prefix, after, limit, consistency).await
        } else {
            client.list(prefix, after, limit, consistency).await
        }
    }
}
