//! The inverse of the codec's conversions, for services that take the protocol's messages.

use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Error, v2};

use crate::native::codec;
use crate::{Operation, Prefix, Read, Reply, Write};

pub(super) fn request(operation: Operation) -> Result<v2::Request, Error> {
    let one = |prefix: Prefix| match prefix.parts() {
        [one] => Ok(one.clone()),
        _ => Err(Error::Denied("this node serves only one of the user's prefixes per request".into())),
    };
    Ok(v2::Request::V1(match operation {
        Operation::Read(read, consistency) => match read {
            Read::Head { shard, .. } => Request::Head { shard, consistency },
            Read::Scan { shard, from, limit, bytes_max, .. } => {
                Request::Scan { shard, from, limit, bytes_max, consistency }
            }
            Read::Names { prefix, after, limit } => {
                Request::Shards { prefix: one(prefix)?, after, limit, consistency }
            }
            Read::Retention { .. } | Read::Policies { .. } => {
                return Err(crate::request::handled::unsupported());
            }
            Read::Tail { shard, limit, bytes_max, .. } => {
                return Ok(v2::Request::Tail { shard, limit, bytes_max, consistency });
            }
            Read::Heads { shards, with_data } | Read::HeadsWithMeta { shards, with_data } => {
                return Ok(v2::Request::Heads { shards, with_data, consistency });
            }
            Read::List { prefix, after, limit, with_deleted } => {
                return Ok(v2::Request::List {
                    prefix: one(prefix)?,
                    after,
                    limit,
                    with_deleted,
                    consistency,
                });
            }
        },
        Operation::Write(write, mode) => match write {
            Write::CompareAndSet { shard, expected, data } => {
                Request::CompareAndSet { shard, expected, data, commit: mode }
            }
            Write::Begin { shard, seqno, data } => Request::Begin { shard, seqno, data, commit: mode },
            Write::Truncate { shard, cut } => Request::Truncate { shard, cut, commit: mode },
            Write::Retention(_) | Write::Shard(_) | Write::Identified(_) => {
                return Err(crate::request::handled::unsupported());
            }
            Write::Commit(commit) => return Ok(v2::Request::Commit { commit, mode }),
        },
        Operation::Watch { shard, from, .. } => Request::Watch { shard, from },
        Operation::WatchPrefix { prefix, .. } => {
            return Ok(v2::Request::WatchPrefix { prefix: one(prefix)? });
        }
        Operation::Feed { .. } | Operation::View(_) | Operation::LogEnd => {
            return Err(crate::request::handled::unsupported());
        }
        Operation::Status => Request::Status,
        Operation::Command(json) => Request::Order(json),
    }))
}

pub(super) fn reply(response: impl Into<v2::Response>) -> Reply {
    match response.into() {
        v2::Response::V1(response) => match response {
            Response::Head { entry, reflects } => Reply::Head { entry, reflects },
            Response::Scan { entries, more, reflects } => Reply::Scan { entries, more, reflects },
            Response::Shards { names, more, reflects } => Reply::Names { names, more, reflects },
            Response::Committed { seqno, lsn } => Reply::Committed { seqno, lsn },
            Response::Mismatch { head, lsn } => Reply::Mismatch { head, lsn },
            Response::Truncated { removed, lsn } => Reply::Truncated { removed, lsn },
            Response::Watched { entries, lsn } => Reply::Watched { entries, lsn },
            Response::WatchEnded => Reply::WatchEnded,
            Response::Status(json) => Reply::Status(json),
            Response::Obeyed(json) => Reply::Acknowledged(json),
            Response::Error(error) => Reply::Error(error),
        },
        v2::Response::Commit(outcome) => Reply::Commit(outcome),
        v2::Response::Heads { shards, reflects } => Reply::Heads { shards, reflects },
        v2::Response::List { shards, more, reflects } => Reply::List { shards, more, reflects },
        v2::Response::Changed { shards, more, lsn } => Reply::Changed { shards, more, lsn },
        other => unexpected(&other).into(),
    }
}

/// The reply to a request of protocol version 1, as its response.
pub(super) fn first_version(reply: Reply) -> Response {
    match codec::response(reply) {
        v2::Response::V1(response) => response,
        other => Response::Error(unexpected(&other)),
    }
}

fn unexpected(response: &v2::Response) -> Error {
    Error::Unknown(format!("the response does not fit the request: {response:?}"))
}
