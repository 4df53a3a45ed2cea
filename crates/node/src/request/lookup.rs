//! The short reads that a role serves at a consistency level. Every other read builds on them.

use headwater_protocol::response::Reflects;
use headwater_protocol::{Error, Lsn, Seqno, Served, ShardName};
use headwater_shard_log::query::{HeadQuery, NamesQuery, PlannedScan, Range, RangeQuery, Start};
use headwater_shard_log::{Bounds, Query, Scope, ShardLog};

use crate::Reply;

/// A read of one instant, with its limits clamped to the protocol's.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum Lookup {
    Head(ShardName),
    HeadWithMeta(ShardName),
    Scan {
        shard: ShardName,
        from: Seqno,
        limit: u32,
        bytes_max: u32,
        with_meta: bool,
    },
    Names {
        prefix: String,
        after: String,
        limit: u32,
    },
    /// Reads nothing, and is served only from a state that is current for this shard, or else for all.
    Barrier(Option<ShardName>),
    /// Like a barrier, for the set of names.
    NamesBarrier,
}

/// The result of a [`Lookup`].
#[derive(Debug)]
pub enum Found {
    /// The read is complete, or has failed.
    Reply(Reply),
    /// The state has passed a barrier.
    Passed(Reflects),
    /// A scan or a head has yet to read evicted entries.
    Planned(Box<PlannedScan>),
}

impl From<Error> for Found {
    fn from(error: Error) -> Found {
        Found::Reply(Reply::Error(error))
    }
}

impl Lookup {
    /// The only shard on which the result depends, if there is one.
    pub fn shard(&self) -> Option<&ShardName> {
        self.scope().shard()
    }
}

impl Query for Lookup {
    type Output = Found;

    #[inline]
    fn scope(&self) -> Scope<'_> {
        match self {
            Lookup::Head(shard) | Lookup::HeadWithMeta(shard) => Scope::Head(shard),
            Lookup::Scan { shard, from, limit, .. } => Scope::Scan(shard, *from, *limit),
            Lookup::Barrier(shard) => shard.as_ref().map_or(Scope::All, Scope::Shard),
            Lookup::Names { .. } | Lookup::NamesBarrier => Scope::Names,
        }
    }

    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Found, Option<Bounds>) {
        match self {
            Lookup::Head(shard) | Lookup::HeadWithMeta(shard) => {
                let query = HeadQuery::new(shard, matches!(self, Lookup::HeadWithMeta(_)));
                let ((entry, meta, reflects), bounds) = match query.execute(log, position, served) {
                    (Ok(head), bounds) => (head, bounds),
                    (Err(plan), bounds) => return (Found::Planned(plan), bounds),
                };
                let reply = Reply::Head { entry, reflects };
                (Found::Reply(if meta.is_none() { reply } else { reply.with_meta(vec![meta]) }), bounds)
            }
            Lookup::Scan { shard, from, limit, bytes_max, with_meta } => {
                let range = Range::new(Start::From(*from), *limit, *bytes_max, *with_meta);
                let (scan, bounds) = RangeQuery::new(shard, range).execute(log, position, served);
                (scan.map(Reply::scanned).map_or_else(Found::Planned, Found::Reply), bounds)
            }
            Lookup::Names { prefix, after, limit } => {
                let query = NamesQuery::new(std::slice::from_ref(prefix), after, *limit);
                let (names, more, reflects) = query.execute(log, position, served).0;
                (Found::Reply(Reply::Names { names, more, reflects }), None)
            }
            Lookup::Barrier(_) | Lookup::NamesBarrier => {
                (Found::Passed(Reflects { lsn: position, served }), None)
            }
        }
    }
}
