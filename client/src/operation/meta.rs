//! The reads that return entry metadata.

use bytes::BytesMut;
use headwater_protocol::request::Request;
use headwater_protocol::v2;

use super::message::Message;
use super::shard_info::heads_of;
use super::{head_of, scanned};
use crate::{
    ClientError, Consistency, Entry, EntryMeta, Head, Heads, Lsn, Scan, Seqno, ShardInfo, ShardName,
};

type Operation<T, R = Request> = super::Operation<WithMeta<T>, MetaRequest<R>>;

/// The result of a read, with the LSN and commit time of each entry.
///
/// The `_with_meta` methods of [`Client`](crate::Client) and [`Connection`](crate::Connection) return it. Entries
/// from before log format 3 have no metadata, so a node of an older release reports none.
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
        request: MetaRequest(super::head(shard, consistency).request),
        parse: |(response, metas)| Some(WithMeta { result: head_of(response)?, metas }),
    }
}

pub(crate) fn scan(shard: &ShardName, from: Seqno, limit: u32, consistency: Consistency) -> Operation<Scan> {
    scan_of(super::scan(shard, from, limit, consistency).request)
}

pub(crate) fn scan_of(request: Request) -> Operation<Scan> {
    Operation {
        request: MetaRequest(request),
        parse: |(response, metas)| Some(WithMeta { result: scanned(response)?, metas }),
    }
}

pub(crate) fn tail(shard: &ShardName, limit: u32, consistency: Consistency) -> Operation<Scan, v2::Request> {
    Operation {
        request: MetaRequest(super::tail(shard, limit, consistency).request),
        parse: |(response, metas)| Some(WithMeta { result: scanned(Request::response(response)?)?, metas }),
    }
}

pub(crate) fn heads(shards: &[ShardName], consistency: Consistency) -> Operation<Heads, v2::Request> {
    Operation {
        request: MetaRequest(super::shard_info::heads(shards, true, consistency).request),
        parse: |(response, metas)| Some(WithMeta { result: heads_of(response)?, metas }),
    }
}

/// A request that also asks for metadata. An older node has none, and receives the plain request.
pub(crate) struct MetaRequest<R>(pub(crate) R);

impl<R: Message + Into<v2::Request>> Message for MetaRequest<R> {
    type Response = (R::Response, Vec<Option<EntryMeta>>);

    const VERSION: u16 = R::VERSION;

    fn is_write(&self) -> bool {
        self.0.is_write()
    }

    fn bytes(&self) -> usize {
        self.0.bytes()
    }

    fn check(&self) -> Result<(), ClientError> {
        self.0.check()
    }

    fn encode(self, version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        let plain = self.0.into();
        let request = if version < v2::META_VERSION { plain } else { v2::Request::WithMeta(Box::new(plain)) };
        request.encode(version, id, deadline_ms, out);
    }

    fn response(response: v2::Response) -> Option<Self::Response> {
        let (response, metas) = response.split_meta();
        Some((R::response(response)?, metas))
    }

    fn reflected((response, _): &Self::Response) -> Option<Lsn> {
        R::reflected(response)
    }
}
