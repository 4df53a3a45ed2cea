//! The head of one shard, as JSON or as raw bytes.

use axum::http::header::{ACCEPT, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use headwater_json::EntryJson;
use headwater_node::{Read, Reply};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, EntryMeta, Error};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fields::ReadState;
use crate::api::call::Call;
use crate::api::chunks::Deferred;
use crate::api::error::{ApiError, Result};
use crate::api::output::{Encoder, Json, Output, Tagged, estimate, tagged};
use crate::api::precondition::Tags;
use crate::api::response::{JSON, RAW, response};
use crate::api::schemas::{Schemas, raw_media};

/// Returns a shard's newest entry, or only its data with `Accept: application/octet-stream`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct GetHead {}

#[derive(Serialize, JsonSchema)]
struct Head {
    entry: EntryJson,
    #[serde(flatten)]
    state: ReadState,
}

pub(super) struct Found {
    entry: Entry,
    meta: Option<EntryMeta>,
    reflects: Reflects,
    form: Form,
}

enum Form {
    Json,
    Raw,
    NotModified,
}

pub(super) async fn head(call: Call, _: GetHead, (): ()) -> Result<Found> {
    let (required, known) = (Tags::of(&call.headers, &IF_MATCH)?, Tags::of(&call.headers, &IF_NONE_MATCH)?);
    let is_raw = prefers_raw(&call.headers);
    let read = Read::Head { shard: call.shard().clone(), with_meta: !is_raw };
    let (Reply::Head { entry, reflects }, metas) = call.read(read).await? else {
        return Err(ApiError::unexpected_reply());
    };
    let entry = entry.ok_or_else(|| ApiError::from(Error::UnknownShard).at(reflects.lsn))?;
    if required.is_some_and(|tags| !tags.contains(entry.seqno)) {
        return Err(ApiError::mismatch(None, Some(entry.seqno), false, reflects.lsn));
    }
    let form = match known {
        Some(tags) if tags.contains(entry.seqno) => Form::NotModified,
        _ if is_raw => Form::Raw,
        _ => Form::Json,
    };
    Ok(Found { entry, meta: metas.get(0), reflects, form })
}

/// Whether `Accept` names raw bytes with a higher quality than JSON.
fn prefers_raw(headers: &HeaderMap) -> bool {
    let Some(accept) = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()) else { return false };
    let quality = |wanted: &str| {
        let quality = accept.split(',').find_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|media| media.eq_ignore_ascii_case(wanted))?;
            parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).or(Some(1.0))
        });
        quality.unwrap_or(0.0)
    };
    quality(RAW) > quality(JSON)
}

impl Output for Found {
    async fn respond(self, encoder: &Encoder) -> Result<Response> {
        let Found { entry, meta, reflects, form } = self;
        let lsn = [("headwater-lsn", reflects.lsn.get())];
        let response = match form {
            Form::Json => {
                let head = |deferred: &mut Deferred| Head {
                    entry: deferred.take(EntryJson::new(&entry, meta)),
                    state: reflects.into(),
                };
                encoder.json(estimate([entry.data.len()]), head).await?
            }
            Form::Raw => (lsn, response(RAW, encoder.hold(entry.data)?)).into_response(),
            Form::NotModified => (StatusCode::NOT_MODIFIED, lsn, response(RAW, ())).into_response(),
        };
        Ok(tagged(response, entry.seqno))
    }

    fn describe(schemas: &mut Schemas) -> Value {
        let mut responses = Tagged::<Json<Head>>::describe(schemas);
        responses["200"]["content"][RAW] = raw_media();
        responses["200"]["headers"]["Headwater-Lsn"] = json!({ "description": "With raw data, the LSN that the read reflects.", "schema": { "type": "integer" } });
        responses["304"] = json!({ "description": "The head has one of the ETags in If-None-Match." });
        responses
    }
}
