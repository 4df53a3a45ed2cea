//! Appends, removals and atomic commits.

use bytes::Bytes;
use headwater_client::{Commit, Effect, Outcome};
use headwater_json::{CommitJson, EffectJson, Name, SeqnoJson};
use headwater_node::Write;
use headwater_protocol::Lsn;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::shard_write::{Action, ShardWrite};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::call::Call;
use crate::api::error::{ApiError, Result};
use crate::api::input::Document;
use crate::api::output::{Json, Tagged, estimate};
use crate::api::precondition;

/// Appends the body to a shard, which is created if it was never written. With `If-Match`, this is a compare-and-set.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Append {
    /// A shard for one writer's receipts. With it, a repeated request returns the first result and writes nothing.
    producer: Option<Name>,
    /// The producer's number for this append: the previous one plus 1.
    sequence: Option<SeqnoJson>,
}

/// Makes the body a shard's head. It is an append that also recreates a deleted shard.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Put {}

#[derive(Serialize, JsonSchema)]
pub(super) struct Appended {
    seqno: u64,
    /// A read at this LSN or later sees the entry.
    lsn: u64,
    /// Whether an earlier request with this producer and sequence, or this Idempotency-Key, wrote the entry.
    repeated: bool,
}

pub(super) async fn append(call: Call, query: Append, data: Bytes) -> Result<Tagged<Json<Appended>>> {
    let producer = match (query.producer, query.sequence) {
        (None, None) => None,
        (Some(shard), Some(sequence)) => {
            Some(RequestId::Producer { shard: shard.into(), sequence: sequence.into() })
        }
        _ => return Err(ApiError::invalid("`producer` and `sequence` must be given together")),
    };
    add(&call, Action::Append(data), producer).await
}

pub(super) async fn put(call: Call, _: Put, data: Bytes) -> Result<Tagged<Json<Appended>>> {
    add(&call, Action::Put(data), None).await
}

async fn add(call: &Call, action: Action, producer: Option<RequestId>) -> Result<Tagged<Json<Appended>>> {
    let (Effect::Appended(seqno), lsn, repeated) = write_shard(call, action, producer).await? else {
        return Err(ApiError::unexpected_outcome());
    };
    Ok(Tagged(Json::small(Appended { seqno: seqno.get(), lsn: lsn.get(), repeated }), seqno))
}

/// Removes all of a shard's entries. Only PUT or a commit's `recreate` writes to the name again.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Delete {}

/// Removes a shard's oldest entries, never the head.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Truncate {
    /// The lowest seqno to keep.
    #[schemars(example = 0)]
    cut: SeqnoJson,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Removed {
    /// The number of removed entries.
    removed: u64,
    lsn: u64,
}

pub(super) async fn delete(call: Call, _: Delete, (): ()) -> Result<Json<Removed>> {
    remove(&call, Action::Delete).await
}

pub(super) async fn truncate(call: Call, query: Truncate, (): ()) -> Result<Json<Removed>> {
    remove(&call, Action::Truncate(query.cut.into())).await
}

async fn remove(call: &Call, removal: Action) -> Result<Json<Removed>> {
    let (Effect::Removed(removed), lsn, _) = write_shard(call, removal, None).await? else {
        return Err(ApiError::unexpected_outcome());
    };
    Ok(Json::small(Removed { removed, lsn: lsn.get() }))
}

/// Changes the call's shard if the request's precondition holds. Also returns whether an earlier request did so.
async fn write_shard(
    call: &Call,
    action: Action,
    producer: Option<RequestId>,
) -> Result<(Effect, Lsn, bool)> {
    let mut write = ShardWrite::new(call.shard(), action);
    write.precondition = precondition::of_write(&call.headers)?.map(Box::new);
    let (outcome, repeated) = match producer {
        None => call.write(&Write::Shard(write)).await?,
        Some(_) if write.precondition.is_none() => call.write_with_id(&Write::Shard(write), producer).await?,
        Some(_) => {
            return Err(ApiError::invalid("an append with a producer cannot have If-Match or If-None-Match"));
        }
    };
    match outcome {
        Outcome::Committed { lsn, effects } if effects.len() == 1 => Ok((effects[0], lsn, repeated)),
        Outcome::Conflict { head, deleted, lsn, .. } => Err(ApiError::mismatch(None, head, deleted, lsn)),
        _ => Err(ApiError::unexpected_outcome()),
    }
}

/// Changes several shards atomically. If a condition does not hold, it writes nothing and responds with 412.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AtomicCommit {}

#[derive(Serialize, JsonSchema)]
pub(super) struct Committed {
    /// One per operation, in order.
    effects: Vec<EffectJson>,
    /// A read at this LSN or later sees all operations.
    lsn: u64,
}

pub(super) async fn commit(
    call: Call,
    _: AtomicCommit,
    Document(body): Document<CommitJson>,
) -> Result<Json<Committed>> {
    let commit = Commit::try_from(body).map_err(ApiError::invalid)?;
    commit.check(call.api.options.entry_bytes_max)?;
    match call.write(&Write::Commit(commit.clone())).await?.0 {
        Outcome::Committed { lsn, effects } => {
            let bytes = estimate(commit.operations.iter().map(|operation| operation.shard().as_str().len()));
            Ok(Json::new(bytes, move |_| Committed {
                effects: EffectJson::all(&commit, &effects),
                lsn: lsn.get(),
            }))
        }
        Outcome::Conflict { condition, head, deleted, lsn } => {
            Err(ApiError::mismatch(Some(condition), head, deleted, lsn))
        }
        _ => Err(ApiError::unexpected_outcome()),
    }
}
