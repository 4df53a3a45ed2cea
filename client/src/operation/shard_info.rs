//! The reads of several shards' bounds and heads.

use headwater_protocol::request::Request;
use headwater_protocol::response::{Reflects, Response};
use headwater_protocol::{Consistency, ShardInfo, ShardName};

use super::Operation;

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

pub(crate) fn heads(shards: &[ShardName], with_data: bool, consistency: Consistency) -> Operation<Heads> {
    Operation { request: Request::Heads { shards: shards.to_vec(), with_data, consistency }, parse: heads_of }
}

pub(super) fn heads_of(response: Response) -> Option<Heads> {
    match response {
        Response::Heads { shards, reflects } => Some(Heads { shards, reflects }),
        _ => None,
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
        parse: |response| match response {
            Response::List { shards, more, reflects } => Some(List { shards, more, reflects }),
            _ => None,
        },
    }
}
