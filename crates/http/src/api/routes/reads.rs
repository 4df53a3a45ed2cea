//! Scans, listings, and the heads of several shards.

use std::num::NonZero;

use headwater_json::{EntryJson, HeadJson, Name, SeqnoJson, ShardJson};
use headwater_node::{Read, Reply};
use headwater_protocol::limits::{HEADS_MAX, SCAN_BYTES_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::{Seqno, ShardInfo, ShardName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::{self, ReadState, yes};
use crate::api::call::Call;
use crate::api::error::{ApiError, Result};
use crate::api::input::Document;
use crate::api::output::{Json, estimate};

const LIMIT: u32 = 1000;

/// Returns a shard's entries in ascending order: up to 100,000 or 8 MiB. A missing shard has none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Scan {
    /// The first seqno. The default is the shard's lowest.
    from: Option<SeqnoJson>,
    /// The largest number of entries. The default is 1,000.
    limit: Option<NonZero<u32>>,
    /// Return this number of entries from the end, instead of using `from` and `limit`.
    last: Option<NonZero<u32>>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Entries {
    entries: Vec<EntryJson>,
    /// Whether later entries exist; with `last`, earlier ones.
    more: bool,
    #[serde(flatten)]
    state: ReadState,
}

pub(super) async fn scan(call: Call, query: Scan, (): ()) -> Result<Json<Entries>> {
    // When memory is short, the pages get smaller.
    let bytes_max = (call.caller.account.room() / 8).clamp(1, SCAN_BYTES_MAX.into()) as u32;
    let shard = call.shard().clone();
    let read = match query {
        Scan { from, limit, last: None } => {
            let (from, limit) = (from.map_or(Seqno::ZERO, Into::into), limit.map_or(LIMIT, NonZero::get));
            Read::Scan { shard, from, limit, bytes_max, with_meta: true }
        }
        Scan { from: None, limit: None, last: Some(last) } => {
            Read::Tail { shard, limit: last.get(), bytes_max, with_meta: true }
        }
        _ => return Err(ApiError::invalid("`last` cannot be combined with `from` or `limit`")),
    };
    let (Reply::Scan { entries, more, reflects }, metas) = call.read(read).await? else {
        return Err(ApiError::unexpected_reply());
    };
    Ok(Json::new(estimate(entries.iter().map(|entry| entry.data.len())), move |deferred| {
        let entries = entries
            .iter()
            .enumerate()
            .map(|(index, entry)| deferred.take(EntryJson::new(entry, metas.get(index))));
        Entries { entries: entries.collect(), more, state: reflects.into() }
    }))
}

/// Lists up to 10,000 of the shards that the user can access, in the order of their names.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListShards {
    /// Only names with this prefix.
    #[serde(default)]
    #[schemars(length(max = SHARD_NAME_BYTES_MAX))]
    prefix: String,
    /// Only names after this one: the last of the previous page.
    #[serde(default)]
    after: String,
    /// The largest number of shards. The default is 1,000.
    limit: Option<NonZero<u32>>,
    /// Include deleted shards.
    #[serde(default)]
    deleted: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Shards {
    shards: Vec<ShardJson>,
    /// Whether another page follows.
    more: bool,
    #[serde(flatten)]
    state: ReadState,
}

pub(super) async fn list(call: Call, query: ListShards, (): ()) -> Result<Json<Shards>> {
    let ListShards { prefix, after, limit, deleted: with_deleted } = query;
    let read = Read::List {
        prefix: fields::prefix(prefix)?.into(),
        after,
        limit: limit.map_or(LIMIT, NonZero::get),
        with_deleted,
    };
    let (Reply::List { shards, more, reflects }, _) = call.read(read).await? else {
        return Err(ApiError::unexpected_reply());
    };
    Ok(Json::new(estimate(shards.iter().map(|shard| shard.name.as_str().len())), move |_| {
        let shards = shards.iter().map(|shard| ShardJson::new(&shard.name, Some(shard)));
        Shards { shards: shards.collect(), more, state: reflects.into() }
    }))
}

/// Returns the bounds and newest entries of several shards, at one LSN. It writes nothing.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GetHeads {}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HeadsRequest {
    #[schemars(length(max = HEADS_MAX), example = ["orders-1", "orders-2"])]
    shards: Vec<Name>,
    /// False returns only the bounds. The default is true.
    #[serde(default = "yes")]
    // Some code generators require a field that has a default.
    #[schemars(transform = |schema: &mut schemars::Schema| drop(schema.remove("default")))]
    data: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Heads {
    /// One item per requested name, in order.
    shards: Vec<HeadJson>,
    #[serde(flatten)]
    state: ReadState,
}

pub(super) async fn heads(
    call: Call,
    _: GetHeads,
    Document(body): Document<HeadsRequest>,
) -> Result<Json<Heads>> {
    let names = Vec::from_iter(body.shards.into_iter().map(ShardName::from));
    let read = Read::HeadsWithMeta { shards: names.clone(), with_data: body.data };
    let (Reply::Heads { shards, reflects }, metas) = call.read(read).await? else {
        return Err(ApiError::unexpected_reply());
    };
    let data = shards.iter().flatten().filter_map(|info: &ShardInfo| Some(info.head_data.as_ref()?.len()));
    Ok(Json::new(estimate(names.iter().map(|name| name.as_str().len()).chain(data)), move |deferred| {
        let heads = names.iter().zip(&shards).enumerate();
        let heads = heads
            .map(|(index, (name, info))| deferred.take(HeadJson::new(name, info.as_ref(), metas.get(index))));
        Heads { shards: heads.collect(), state: reflects.into() }
    }))
}
