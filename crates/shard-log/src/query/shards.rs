//! The queries of several shards.

use headwater_protocol::limits::{HEADS_BYTES_MAX, SHARDS_NAMES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, Lsn, PackedMeta, Served, ShardInfo, ShardName};

use super::{Query, Scope};
use crate::{Bounds, ShardLog};

/// The states of some shards at one LSN, and their heads' metadata if that is requested or [needed](HeadsQuery::lacks_data).
#[derive(Clone, Copy)]
pub struct HeadsQuery<'a> {
    /// The shards.
    pub shards: &'a [ShardName],
    /// Whether it returns the heads' data.
    pub with_data: bool,
    with_meta: bool,
}

impl HeadsQuery<'_> {
    /// A query with these fields.
    pub fn new(shards: &[ShardName], with_data: bool, with_meta: bool) -> HeadsQuery<'_> {
        HeadsQuery { shards, with_data, with_meta }
    }

    /// Whether its result has idle shards, whose heads have yet to be read.
    pub fn lacks_data(&self, shards: &[Option<ShardInfo>]) -> bool {
        self.with_data && shards.iter().flatten().any(|shard| !shard.deleted && shard.head_data.is_none())
    }
}

/// Fails if heads with this much data exceed the limit of one read.
pub fn check_heads_bytes(bytes: usize) -> Result<(), Error> {
    if bytes <= HEADS_BYTES_MAX {
        return Ok(());
    }
    Err(Error::InvalidArgument(format!(
        "the heads have {bytes} bytes, but the limit is {HEADS_BYTES_MAX}; read fewer shards"
    )))
}

impl Query for HeadsQuery<'_> {
    type Output = Result<(Vec<Option<ShardInfo>>, Vec<PackedMeta>, Reflects), Error>;

    fn scope(&self) -> Scope<'_> {
        Scope::All
    }

    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        log.with_states(self.shards, |states| {
            let metas = self.shards.iter().map(|shard| states.head_meta(shard));
            let shards = states.heads(self.shards, self.with_data);
            let needs_meta = self.with_meta || shards.as_ref().is_ok_and(|shards| self.lacks_data(shards));
            let metas = if needs_meta { metas.collect() } else { Vec::new() };
            (shards.map(|shards| (shards, metas, states.reflects(position, served))), None)
        })
    }
}

/// A page of the names with some prefixes, and whether more follow.
#[derive(Clone, Copy)]
pub struct NamesQuery<'a, P> {
    /// At least one prefix. They are sorted and disjoint.
    pub prefixes: P,
    /// The name after which the page starts.
    pub after: &'a str,
    /// The most names.
    pub limit: u32,
}

impl<P> NamesQuery<'_, P> {
    /// A limit above the protocol's is lowered to that.
    pub fn new(prefixes: P, after: &str, limit: u32) -> NamesQuery<'_, P> {
        NamesQuery { prefixes, after, limit: limit.min(SHARDS_NAMES_MAX) }
    }
}

impl<P: IntoIterator<Item: AsRef<str>> + Copy> Query for NamesQuery<'_, P> {
    type Output = (Vec<ShardName>, bool, Reflects);

    fn scope(&self) -> Scope<'_> {
        Scope::Names
    }

    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        // A snapshot pauses appends, and one prefix does not need it.
        let snapshot = self.prefixes.into_iter().nth(1).map(|_| log.snapshot());
        let (names, more) = page(self.prefixes, self.limit, |prefix, limit| match &snapshot {
            Some(snapshot) => snapshot.names(prefix, Some(self.after), limit, false),
            None => log.shards(prefix, Some(self.after), limit),
        });
        ((names, more, Reflects { lsn: position.max(log.created()), served }), None)
    }
}

/// Like [`NamesQuery`], with the shards' states at one LSN.
#[derive(Clone, Copy)]
pub struct ListQuery<'a, P> {
    /// The page.
    pub names: NamesQuery<'a, P>,
    /// Whether it includes tombstones.
    pub with_deleted: bool,
}

impl<P> ListQuery<'_, P> {
    /// A query with these fields.
    pub fn new(names: NamesQuery<'_, P>, with_deleted: bool) -> ListQuery<'_, P> {
        ListQuery { names, with_deleted }
    }
}

impl<P: IntoIterator<Item: AsRef<str>> + Copy> Query for ListQuery<'_, P> {
    type Output = (Vec<ShardInfo>, bool, Reflects);

    fn scope(&self) -> Scope<'_> {
        Scope::All
    }

    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        let (NamesQuery { prefixes, after, limit }, snapshot) = (self.names, log.snapshot());
        let (shards, more) =
            page(prefixes, limit, |prefix, limit| snapshot.list(prefix, after, limit, self.with_deleted));
        ((shards, more, snapshot.reflects(position, served)), None)
    }
}

/// Lists up to `limit` items across sorted, disjoint prefixes, and returns whether there are more. `list` does that for
/// one prefix.
pub fn page<T>(
    prefixes: impl IntoIterator<Item: AsRef<str>>,
    limit: u32,
    list: impl Fn(&str, u32) -> (Vec<T>, bool),
) -> (Vec<T>, bool) {
    let mut prefixes = prefixes.into_iter();
    let (mut items, mut more) = prefixes.next().map(|first| list(first.as_ref(), limit)).unwrap_or_default();
    while !more && let Some(prefix) = prefixes.next() {
        let next;
        (next, more) = list(prefix.as_ref(), limit - items.len() as u32);
        items.extend(next);
    }
    (items, more)
}
