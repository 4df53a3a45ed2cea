//! The operations of protocol version 2.

use bytes::{Bytes, BytesMut};
use headwater_protocol::commit::{Commit, Effect, Outcome};
use headwater_protocol::limits::{ENTRY_BYTES_MAX, HEADS_MAX, SCAN_BYTES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::v2::{self, Request, RequestFrame, Response};
use headwater_protocol::{CommitMode, Consistency, Error, Lsn, Seqno, ShardInfo, ShardName, request as v1};

use super::{Message, Scan, Truncated, check_mode, check_range, scanned};
use crate::ClientError;

type Operation<T> = super::Operation<T, Request>;

/// The state of several shards at one LSN.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Heads {
    /// One per requested shard, in order: none if it was never written, and a tombstone if it is deleted.
    pub shards: Vec<Option<ShardInfo>>,
    /// The shards have exactly these states at this log position.
    pub reflects: Reflects,
}

/// One page of a listing with bounds and sizes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct List {
    /// The shards in name order, without data.
    pub shards: Vec<ShardInfo>,
    /// Whether more shards follow, beyond the limit.
    pub more: bool,
    /// The shards of this page have exactly these states at this log position.
    pub reflects: Reflects,
}

impl Heads {
    /// A result with these fields.
    pub fn new(shards: Vec<Option<ShardInfo>>, reflects: Reflects) -> Heads {
        Heads { shards, reflects }
    }
}

impl List {
    /// A result with these fields.
    pub fn new(shards: Vec<ShardInfo>, more: bool, reflects: Reflects) -> List {
        List { shards, more, reflects }
    }
}

pub(crate) fn commit(commit: &Commit, mode: Option<CommitMode>) -> Operation<Outcome> {
    Operation {
        request: Request::Commit { commit: commit.clone(), mode },
        answer: |response| match response {
            Response::Commit(outcome) => Some(outcome),
            _ => None,
        },
    }
}

pub(crate) fn delete(shard: &ShardName, mode: Option<CommitMode>) -> Operation<Truncated> {
    Operation {
        request: Request::Commit { commit: Commit::new().delete(shard), mode },
        answer: |response| match only_effect(response)? {
            (Effect::Removed(removed), lsn) => Some(Truncated { removed, lsn }),
            _ => None,
        },
    }
}

pub(crate) fn recreate(
    shard: &ShardName,
    seqno: Seqno,
    data: Bytes,
    mode: Option<CommitMode>,
) -> Operation<(Seqno, Lsn)> {
    add_entry(Commit::new().recreate(shard, seqno, data), mode)
}

/// A commit without conditions that adds one entry.
pub(crate) fn add_entry(commit: Commit, mode: Option<CommitMode>) -> Operation<(Seqno, Lsn)> {
    Operation {
        request: Request::Commit { commit, mode },
        answer: |response| match only_effect(response)? {
            (Effect::Appended(seqno), lsn) => Some((seqno, lsn)),
            _ => None,
        },
    }
}

fn only_effect(response: Response) -> Option<(Effect, Lsn)> {
    match response {
        Response::Commit(Outcome::Committed { lsn, effects }) if effects.len() == 1 => {
            Some((effects[0], lsn))
        }
        _ => None,
    }
}

/// The first seqno after the tombstone, given the bounds of that one shard.
pub(crate) fn after_tombstone(bounds: &Heads) -> Result<Seqno, ClientError> {
    match bounds.shards.first().and_then(Option::as_ref) {
        None => Err(Error::UnknownShard.into()),
        Some(shard) if !shard.deleted => Err(Error::NotEmpty { head: shard.head }.into()),
        Some(shard) => shard.head.next().ok_or_else(|| {
            ClientError::InvalidArgument(
                "the shard was deleted at the largest seqno; use another name".into(),
            )
        }),
    }
}

pub(crate) fn heads(shards: &[ShardName], with_data: bool, consistency: Consistency) -> Operation<Heads> {
    Operation {
        request: Request::Heads { shards: shards.to_vec(), with_data, consistency },
        answer: heads_of,
    }
}

pub(super) fn heads_of(response: Response) -> Option<Heads> {
    match response {
        Response::Heads { shards, reflects } => Some(Heads { shards, reflects }),
        _ => None,
    }
}

pub(crate) fn tail(shard: &ShardName, limit: u32, consistency: Consistency) -> Operation<Scan> {
    Operation {
        request: Request::Tail { shard: shard.clone(), limit, bytes_max: SCAN_BYTES_MAX, consistency },
        answer: |response| v1::Request::response(response).and_then(scanned),
    }
}

pub(crate) fn list(
    prefix: &str,
    after: &str,
    limit: u32,
    with_deleted: bool,
    consistency: Consistency,
) -> Operation<List> {
    Operation {
        request: Request::List {
            prefix: prefix.into(),
            after: after.into(),
            limit,
            with_deleted,
            consistency,
        },
        answer: |response| match response {
            Response::List { shards, more, reflects } => Some(List { shards, more, reflects }),
            _ => None,
        },
    }
}

impl Message for Request {
    type Response = Response;

    const VERSION: u16 = v2::VERSION;

    fn is_write(&self) -> bool {
        match self {
            Request::V1(request) => request.is_write(),
            Request::Commit { commit, .. } => !commit.operations.is_empty(),
            Request::SetRetention { .. } | Request::RemoveRetention { .. } => true,
            _ => false,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Request::V1(request) => request.bytes(),
            Request::Commit { commit, .. } => commit.bytes(),
            Request::Heads { shards, .. } => shards.iter().map(|shard| 2 + shard.as_str().len()).sum(),
            _ => 0,
        }
    }

    fn check(&self) -> Result<(), ClientError> {
        match self {
            Request::V1(request) => request.check(),
            Request::Commit { commit, mode } => {
                // The RW applies its own `entry_bytes_max`, which clients do not know.
                commit.check(ENTRY_BYTES_MAX).map_err(|error| match error {
                    Error::InvalidArgument(why) => ClientError::InvalidArgument(why),
                    error => error.into(),
                })?;
                mode.map_or(Ok(()), check_mode)
            }
            Request::Heads { shards, .. } if shards.len() > HEADS_MAX => Err(ClientError::InvalidArgument(
                format!("the read names {} shards, but the limit is {HEADS_MAX}", shards.len()),
            )),
            Request::List { prefix, after, .. } => check_range(prefix, after),
            Request::WatchPrefix { prefix } | Request::Feed { prefix, .. } => check_range(prefix, ""),
            Request::SetRetention { policy, mode } => {
                policy.check().map_err(ClientError::InvalidArgument).and(mode.map_or(Ok(()), check_mode))
            }
            Request::RemoveRetention { prefix, mode } => {
                check_range(prefix, "").and(mode.map_or(Ok(()), check_mode))
            }
            _ => Ok(()),
        }
    }

    fn encode(self, _version: u16, id: u64, deadline_ms: u32, out: &mut BytesMut) {
        RequestFrame::new(id, deadline_ms, self).encode(out);
    }

    fn response(response: Response) -> Option<Response> {
        Some(response)
    }

    fn reflected(response: &Response) -> Option<Lsn> {
        match response {
            Response::V1(response) => v1::Request::reflected(response),
            Response::Commit(outcome) => Some(outcome.lsn()),
            Response::Heads { reflects, .. }
            | Response::List { reflects, .. }
            | Response::Retention { reflects, .. } => Some(reflects.lsn),
            _ => None,
        }
    }
}
