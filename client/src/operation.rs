//! The request and the result type of each operation.

pub(crate) mod commit;
pub(crate) mod identified;
pub(crate) mod message;
pub(crate) mod meta;
pub(crate) mod shard_info;

use bytes::Bytes;
use headwater_protocol::limits::SCAN_BYTES_MAX;
use headwater_protocol::order::Obeyed;
use headwater_protocol::request::Request;
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{CommitMode, Consistency, Entry, Lsn, Seqno, ShardName};

use self::message::Message;

/// The result of a head read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Head {
    /// The entry with the largest seqno; none if the shard was never written, or is deleted.
    pub entry: Option<Entry>,
    /// The log position that the result reflects.
    pub reflects: Reflects,
}

/// One page of a scan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// The entries, ascending, without gaps.
    pub entries: Vec<Entry>,
    /// Whether more entries follow, beyond the count or size limit. In a tail, whether more precede.
    pub more: bool,
    /// The log position that the result reflects.
    pub reflects: Reflects,
}

/// One page of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shards {
    /// The names, in order.
    pub names: Vec<ShardName>,
    /// Whether more names follow, beyond the limit.
    pub more: bool,
    /// The log position that the result reflects.
    pub reflects: Reflects,
}

/// The result of a compare-and-set. A mismatch is not an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cas {
    /// The entry is durable and visible at that seqno; the LSN is the end of its record.
    Committed(Seqno, Lsn),
    /// The expected seqno was not the head; nothing was written.
    Mismatch {
        /// The head; none if the shard was never written.
        head: Option<Seqno>,
        /// A read at this LSN or later sees that head.
        lsn: Lsn,
    },
}

/// The result of a truncation or deletion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Truncated {
    /// The number of entries removed.
    pub removed: u64,
    /// A read at this LSN or later sees the change.
    pub lsn: Lsn,
}

/// A request and the parser of its response, which returns `None` for a response that does not fit the request.
pub(crate) struct Operation<T, R: Message = Request> {
    pub(crate) request: R,
    pub(crate) parse: fn(Response) -> Option<T>,
}

pub(crate) fn head(shard: &ShardName, consistency: Consistency) -> Operation<Head> {
    Operation { request: Request::Head { shard: shard.clone(), consistency }, parse: head_of }
}

fn head_of(response: Response) -> Option<Head> {
    match response {
        Response::Head { entry, reflects } => Some(Head { entry, reflects }),
        _ => None,
    }
}

pub(crate) fn scan(shard: &ShardName, from: Seqno, limit: u32, consistency: Consistency) -> Operation<Scan> {
    scan_up_to(shard, from, limit, SCAN_BYTES_MAX, consistency)
}

pub(crate) fn scan_up_to(
    shard: &ShardName,
    from: Seqno,
    limit: u32,
    bytes_max: u32,
    consistency: Consistency,
) -> Operation<Scan> {
    Operation {
        request: Request::Scan { shard: shard.clone(), from, limit, bytes_max, consistency },
        parse: scanned,
    }
}

pub(crate) fn tail(shard: &ShardName, limit: u32, consistency: Consistency) -> Operation<Scan> {
    Operation {
        request: Request::Tail { shard: shard.clone(), limit, bytes_max: SCAN_BYTES_MAX, consistency },
        parse: scanned,
    }
}

fn scanned(response: Response) -> Option<Scan> {
    match response {
        Response::Scan { entries, more, reflects } => Some(Scan { entries, more, reflects }),
        _ => None,
    }
}

pub(crate) fn shards(prefix: &str, after: &str, limit: u32, consistency: Consistency) -> Operation<Shards> {
    Operation {
        request: Request::Shards { prefix: prefix.into(), after: after.into(), limit, consistency },
        parse: |response| match response {
            Response::Shards { names, more, reflects } => Some(Shards { names, more, reflects }),
            _ => None,
        },
    }
}

pub(crate) fn compare_and_set(
    shard: &ShardName,
    expected: Option<Seqno>,
    data: Bytes,
    commit: Option<CommitMode>,
) -> Operation<Cas> {
    Operation {
        request: Request::CompareAndSet { shard: shard.clone(), expected, data, commit },
        parse: |response| match response {
            Response::Committed { seqno, lsn } => Some(Cas::Committed(seqno, lsn)),
            Response::Mismatch { head, lsn } => Some(Cas::Mismatch { head, lsn }),
            _ => None,
        },
    }
}

pub(crate) fn begin(
    shard: &ShardName,
    seqno: Seqno,
    data: Bytes,
    commit: Option<CommitMode>,
) -> Operation<Lsn> {
    Operation {
        request: Request::Begin { shard: shard.clone(), seqno, data, commit },
        parse: |response| match response {
            Response::Committed { lsn, .. } => Some(lsn),
            _ => None,
        },
    }
}

pub(crate) fn truncate(shard: &ShardName, cut: Seqno, commit: Option<CommitMode>) -> Operation<Truncated> {
    Operation {
        request: Request::Truncate { shard: shard.clone(), cut, commit },
        parse: |response| match response {
            Response::Truncated { removed, lsn } => Some(Truncated { removed, lsn }),
            _ => None,
        },
    }
}

pub(crate) fn status() -> Operation<NodeStatus> {
    Operation {
        request: Request::Status,
        parse: |response| match response {
            Response::Status(json) => NodeStatus::from_json(&json).ok(),
            _ => None,
        },
    }
}

pub(crate) fn order(order: &impl serde::Serialize) -> Operation<Obeyed> {
    let json = serde_json::to_vec(order).unwrap_or_default();
    Operation {
        request: Request::Order(json.into()),
        parse: |response| match response {
            Response::Obeyed(json) => serde_json::from_slice(&json).ok(),
            _ => None,
        },
    }
}
