//! The operations whose result is that of an atomic commit.

use bytes::Bytes;
use headwater_protocol::commit::{Commit, Effect, Outcome};
use headwater_protocol::response::Response as V1;
use headwater_protocol::shard_write::ShardWrite;
use headwater_protocol::v2::{Request, Response};
use headwater_protocol::{CommitMode, Error, Lsn, Seqno, ShardName};

use super::Truncated;
use super::message::Message;
use super::shard_info::Heads;
use crate::ClientError;

type Operation<T> = super::Operation<T, Request>;

pub(crate) fn commit(commit: &Commit, mode: Option<CommitMode>) -> Operation<Outcome> {
    Operation {
        request: Request::Commit { commit: commit.clone(), mode },
        parse: |response| match response {
            Response::Commit(outcome) => Some(outcome),
            _ => None,
        },
    }
}

pub(crate) fn write_shard(write: &ShardWrite, mode: Option<CommitMode>) -> Operation<Outcome> {
    Operation {
        request: Request::WriteShard { write: write.clone(), mode },
        parse: |response| {
            let (effect, lsn) = match response {
                Response::V1(V1::Committed { seqno, lsn }) => (Effect::Appended(seqno), lsn),
                Response::V1(V1::Truncated { removed, lsn }) => (Effect::Removed(removed), lsn),
                Response::Commit(conflict @ Outcome::Conflict { .. }) => return Some(conflict),
                _ => return None,
            };
            Some(Outcome::Committed { lsn, effects: vec![effect] })
        },
    }
}

pub(crate) fn log_end() -> Operation<Lsn> {
    Operation { request: Request::LogEnd, parse: |response| Request::reflected(&response) }
}

pub(crate) fn delete(shard: &ShardName, mode: Option<CommitMode>) -> Operation<Truncated> {
    Operation {
        request: Request::Commit { commit: Commit::new().delete(shard), mode },
        parse: |response| match only_effect(response)? {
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
    Operation {
        request: Request::Commit { commit: Commit::new().recreate(shard, seqno, data), mode },
        parse: |response| match only_effect(response)? {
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
