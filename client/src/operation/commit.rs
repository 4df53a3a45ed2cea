//! The operations whose result is that of an atomic commit.

use headwater_protocol::commit::{Commit, Effect, Outcome};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::shard_write::ShardWrite;
use headwater_protocol::{CommitMode, Lsn, ShardName};

use super::message::reflected;
use super::{Operation, Truncated};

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
                Response::Committed { seqno, lsn } => (Effect::Appended(seqno), lsn),
                Response::Truncated { removed, lsn } => (Effect::Removed(removed), lsn),
                Response::Commit(conflict @ Outcome::Conflict { .. }) => return Some(conflict),
                _ => return None,
            };
            Some(Outcome::Committed { lsn, effects: vec![effect] })
        },
    }
}

pub(crate) fn log_end() -> Operation<Lsn> {
    Operation { request: Request::LogEnd, parse: |response| reflected(&response) }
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

fn only_effect(response: Response) -> Option<(Effect, Lsn)> {
    match response {
        Response::Commit(Outcome::Committed { lsn, effects }) if effects.len() == 1 => {
            Some((effects[0], lsn))
        }
        _ => None,
    }
}
