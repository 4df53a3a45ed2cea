//! The reads that return entry metadata.

use headwater_protocol::request::Request;
use headwater_protocol::response::Response;

use super::shard_info::heads_of;
use super::{head_of, scanned};
use crate::{Consistency, Entry, EntryMeta, Head, Heads, Scan, Seqno, ShardInfo, ShardName};

type Operation<T> = super::Operation<WithMeta<T>>;

/// The result of a read, with the LSN and commit time of each entry.
///
/// The `_with_meta` methods of [`Client`](crate::Client) and [`Connection`](crate::Connection) return it. Entries
/// from before log format 3 have no metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct WithMeta<T> {
    /// What the plain read returns.
    pub result: T,
    /// One per entry of the result, in order; for [`Heads`], one per requested shard.
    pub metas: Vec<Option<EntryMeta>>,
}

impl WithMeta<Head> {
    /// The head's metadata.
    pub fn meta(&self) -> Option<EntryMeta> {
        *self.metas.first()?
    }
}

impl WithMeta<Scan> {
    /// Each entry, with its metadata.
    pub fn entries(&self) -> impl Iterator<Item = (&Entry, Option<EntryMeta>)> {
        self.result.entries.iter().zip(self.metas.iter().copied())
    }
}

impl WithMeta<Heads> {
    /// Each requested shard, with its head's metadata. A tombstone has none.
    pub fn shards(&self) -> impl Iterator<Item = (Option<&ShardInfo>, Option<EntryMeta>)> {
        self.result.shards.iter().map(Option::as_ref).zip(self.metas.iter().copied())
    }
}

pub(crate) fn head(shard: &ShardName, consistency: Consistency) -> Operation<Head> {
    Operation {
        request: with_meta(super::head(shard, consistency).request),
        parse: |response| split(response, head_of),
    }
}

pub(crate) fn scan(shard: &ShardName, from: Seqno, limit: u32, consistency: Consistency) -> Operation<Scan> {
    scan_of(super::scan(shard, from, limit, consistency).request)
}

pub(crate) fn scan_of(request: Request) -> Operation<Scan> {
    Operation { request: with_meta(request), parse: |response| split(response, scanned) }
}

pub(crate) fn tail(shard: &ShardName, limit: u32, consistency: Consistency) -> Operation<Scan> {
    Operation {
        request: with_meta(super::tail(shard, limit, consistency).request),
        parse: |response| split(response, scanned),
    }
}

pub(crate) fn heads(shards: &[ShardName], consistency: Consistency) -> Operation<Heads> {
    Operation {
        request: with_meta(super::shard_info::heads(shards, true, consistency).request),
        parse: |response| split(response, heads_of),
    }
}

fn with_meta(request: Request) -> Request {
    Request::WithMeta(Box::new(request))
}

fn split<T>(response: Response, parse: fn(Response) -> Option<T>) -> Option<WithMeta<T>> {
    let (response, metas) = response.split_meta();
    Some(WithMeta { result: parse(response)?, metas })
}
