//! Appends, removals and atomic commits.

use bytes::Bytes;
use headwater_client::{Client, ClientError, Commit, Effect, Outcome};
use headwater_json::{CommitJson, EffectJson, Name, SeqnoJson};
use headwater_node::Write;
use headwater_protocol::{Error, Lsn, Seqno, ShardName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::call::Call;
use crate::api::input::Document;
use crate::api::output::{Json, Tagged, estimate};
use crate::api::precondition::Precondition;
use crate::api::{ApiError, Result};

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
    /// Whether an earlier request of the producer wrote the entry.
    repeated: bool,
}

pub(super) async fn append(call: Call, query: Append, data: Bytes) -> Result<Tagged<Json<Appended>>> {
    let append = Commit::new().append(call.shard(), data.clone());
    let (producer, sequence) = match (query.producer, query.sequence) {
        (None, None) => return added(conditionally(&call, append, None).await?),
        (Some(producer), Some(sequence)) => (ShardName::from(producer), Seqno::from(sequence).get()),
        _ => return Err(ApiError::invalid("`producer` and `sequence` must be given together")),
    };
    if Precondition::of(&call.headers)?.is_some() {
        return Err(ApiError::invalid("an append with a producer cannot have If-Match or If-None-Match"));
    }
    // The client implements the receipts, so even the RW uses it.
    let (producer, shard) = (&producer, call.shard());
    let forward = |client: Client| async move { client.append_once(producer, sequence, shard, data).await };
    let done = call.write(|| Write::Commit(append.clone().append(producer, "")), None, forward).await?;
    Ok(appended(done.seqno, done.lsn, done.repeated))
}

pub(super) async fn put(call: Call, _: Put, data: Bytes) -> Result<Tagged<Json<Appended>>> {
    added(conditionally(&call, Commit::new().append(call.shard(), data.clone()), Some(data)).await?)
}

fn added((effect, lsn): (Effect, Lsn)) -> Result<Tagged<Json<Appended>>> {
    let Effect::Appended(seqno) = effect else { return Err(ApiError::unexpected_outcome()) };
    Ok(appended(seqno, lsn, false))
}

fn appended(seqno: Seqno, lsn: Lsn, repeated: bool) -> Tagged<Json<Appended>> {
    Tagged(Json::small(Appended { seqno: seqno.get(), lsn: lsn.get(), repeated }), seqno)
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
    remove(&call, Commit::new().delete(call.shard())).await
}

pub(super) async fn truncate(call: Call, query: Truncate, (): ()) -> Result<Json<Removed>> {
    remove(&call, Commit::new().truncate(call.shard(), query.cut.into())).await
}

async fn remove(call: &Call, removal: Commit) -> Result<Json<Removed>> {
    let (Effect::Removed(removed), lsn) = conditionally(call, removal, None).await? else {
        return Err(ApiError::unexpected_outcome());
    };
    Ok(Json::small(Removed { removed, lsn: lsn.get() }))
}

/// Commits one operation on the call's shard if the request's precondition holds. A deleted shard is instead recreated
/// with `recreation`, if that is given.
///
/// Each attempt commits only in a state for which the precondition holds, and follows one that certainly wrote nothing.
async fn conditionally(call: &Call, operation: Commit, recreation: Option<Bytes>) -> Result<(Effect, Lsn)> {
    let (shard, precondition) = (call.shard(), Precondition::of(&call.headers)?);
    let (mut expected, mut rejected) = (precondition.as_ref().map(Precondition::example), None);
    loop {
        if call.time_left().is_zero() {
            return Err(
                Error::Overloaded("other writers kept changing the shard until the deadline".into()).into()
            );
        }
        let attempt =
            expected.into_iter().fold(operation.clone(), |commit, head| commit.if_head(shard, head));
        let deleted_head = match call.commit(&attempt).await {
            Ok(Outcome::Conflict { head, deleted, lsn, .. }) => match head.filter(|_| !deleted) {
                live if precondition.as_ref().is_some_and(|precondition| !precondition.holds(live)) => {
                    return Err(ApiError::mismatch(None, head, deleted, lsn));
                }
                _ if deleted => head.unwrap_or_default(),
                live => {
                    expected = Some(live);
                    continue;
                }
            },
            Ok(outcome) => return only_effect(outcome),
            Err(error) => error.deleted_head().ok_or(error)?,
        };
        let (data, seqno) = recreation
            .clone()
            .zip(deleted_head.next())
            .ok_or_else(|| Error::shard_deleted(shard, deleted_head))?;
        match call.commit(&Commit::new().recreate(shard, seqno, data)).await {
            // Another writer may have been first. If so, the next tombstone has another head.
            Err(ClientError::Refused(Error::NotEmpty { .. } | Error::InvalidArgument(_)))
                if rejected != Some(seqno) =>
            {
                rejected = Some(seqno)
            }
            outcome => return only_effect(outcome?),
        }
    }
}

fn only_effect(outcome: Outcome) -> Result<(Effect, Lsn)> {
    match outcome {
        Outcome::Committed { lsn, effects } if effects.len() == 1 => Ok((effects[0], lsn)),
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
    match call.commit(&commit).await? {
        Outcome::Committed { lsn, effects } => {
            let bytes = estimate(commit.operations.iter().map(|operation| operation.shard().as_str().len()));
            Ok(Json::new(bytes, move || Committed {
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
