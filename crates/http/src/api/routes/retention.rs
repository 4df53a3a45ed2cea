//! Retention policies.

use headwater_client::{Outcome, RetentionPolicy};
use headwater_node::reserved::policies::PolicyChange;
use headwater_node::{Read, Reply, Write};
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::{self, ReadState};
use crate::api::call::Call;
use crate::api::error::{ApiError, Result};
use crate::api::input::Document;
use crate::api::output::{Json, estimate};

/// Limits for each shard with a prefix. Only the policy with the longest matching prefix applies.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct Policy {
    /// The prefix of the names; empty for all.
    #[schemars(length(max = SHARD_NAME_BYTES_MAX))]
    prefix: String,
    /// The number of entries to keep.
    #[schemars(range(min = 1))]
    max_entries: Option<u64>,
    /// The size of the data to keep.
    #[schemars(range(min = 1))]
    max_bytes: Option<u64>,
    /// How long to keep an entry.
    #[schemars(range(min = 1))]
    max_age_ms: Option<u64>,
    /// How long to keep a deleted shard's tombstone. Its name then counts as never written.
    #[schemars(range(min = 1))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tombstone_age_ms: Option<u64>,
}

/// Lists the retention policies that overlap the user's prefixes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListRetention {}

#[derive(Serialize, JsonSchema)]
pub(super) struct Policies {
    policies: Vec<Policy>,
    #[serde(flatten)]
    state: ReadState,
}

pub(super) async fn list(call: Call, _: ListRetention, (): ()) -> Result<Json<Policies>> {
    let (Reply::Retention { policies, reflects }, _) =
        call.read(Read::Policies { prefix: "".into() }).await?
    else {
        return Err(ApiError::unexpected_reply());
    };
    Ok(Json::new(estimate(policies.iter().map(|policy| policy.prefix.len())), move |_| {
        let json =
            |RetentionPolicy { prefix, max_entries, max_bytes, max_age_ms, tombstone_age_ms, .. }| Policy {
                prefix,
                max_entries,
                max_bytes,
                max_age_ms,
                tombstone_age_ms,
            };
        Policies { policies: policies.into_iter().map(json).collect(), state: reflects.into() }
    }))
}

/// Replaces the policy for one prefix. The RW then removes the entries beyond its limits. It needs the role `admin`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetRetention {}

/// Removes the policy for one prefix. It needs the role `admin`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveRetention {
    /// The policy's exact prefix.
    #[schemars(length(max = SHARD_NAME_BYTES_MAX))]
    prefix: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Changed {
    /// False if the policies were already as requested.
    changed: bool,
}

pub(super) async fn set(
    call: Call,
    _: SetRetention,
    Document(body): Document<Policy>,
) -> Result<Json<Changed>> {
    let mut policy = RetentionPolicy::new(body.prefix);
    (policy.max_entries, policy.max_bytes, policy.max_age_ms) =
        (body.max_entries, body.max_bytes, body.max_age_ms);
    policy.tombstone_age_ms = body.tombstone_age_ms;
    policy.check().map_err(ApiError::invalid)?;
    change(&call, PolicyChange::set(policy)).await
}

pub(super) async fn remove(call: Call, query: RemoveRetention, (): ()) -> Result<Json<Changed>> {
    change(&call, PolicyChange::remove(fields::prefix(query.prefix)?)).await
}

async fn change(call: &Call, change: PolicyChange) -> Result<Json<Changed>> {
    let (outcome, _) = call.write(&Write::Retention(change.into())).await?;
    let changed = matches!(outcome, Outcome::Committed { effects, .. } if !effects.is_empty());
    Ok(Json::small(Changed { changed }))
}
