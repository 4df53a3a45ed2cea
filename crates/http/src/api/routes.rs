//! The routes of the API.

mod feed;
mod fields;
mod head;
mod reads;
mod retention;
mod watch;
mod writes;

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderName, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::call::Call;
use super::error::Result;
use super::events::LAST_EVENT_ID;
use super::openapi;
use super::output::{INLINE_BYTES_MAX, Json};
use super::query::Kind::{Read, Static, Write};
use super::route::Route;

const IF_HEAD: (HeaderName, &str) = (IF_MATCH, "Only if the head has one of these ETags; `*` for any head.");
const IF_ABSENT: (HeaderName, &str) = (IF_NONE_MATCH, "`*`: only if the shard has no head.");
const IF_CHANGED: (HeaderName, &str) =
    (IF_NONE_MATCH, "Respond with 304 if the head has one of these ETags.");
const RESUME: (HeaderName, &str) = (LAST_EVENT_ID, "Resume after this event, wherever the query starts.");

pub(super) fn all() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/shards/{shard}", Read, head::head).header(IF_HEAD).header(IF_CHANGED),
        Route::new(Method::POST, "/v1/shards/{shard}", Write, writes::append)
            .header(IF_HEAD)
            .header(IF_ABSENT),
        Route::new(Method::PUT, "/v1/shards/{shard}", Write, writes::put).header(IF_HEAD).header(IF_ABSENT),
        Route::new(Method::DELETE, "/v1/shards/{shard}", Write, writes::delete).header(IF_HEAD),
        Route::new(Method::GET, "/v1/shards", Read, reads::list),
        Route::new(Method::GET, "/v1/entries/{shard}", Read, reads::scan),
        Route::new(Method::DELETE, "/v1/entries/{shard}", Write, writes::truncate).header(IF_HEAD),
        Route::new(Method::POST, "/v1/heads", Read, reads::heads),
        Route::new(Method::POST, "/v1/commit", Write, writes::commit),
        Route::new(Method::GET, "/v1/feed", Read, feed::feed).header(RESUME),
        Route::new(Method::GET, "/v1/watch/{shard}", Read, watch::watch).header(RESUME),
        Route::new(Method::GET, "/v1/retention", Read, retention::list),
        Route::new(Method::PUT, "/v1/retention", Write, retention::set),
        Route::new(Method::DELETE, "/v1/retention", Write, retention::remove),
        Route::new(Method::GET, "/v1/openapi.json", Static, describe),
    ]
}

/// Returns this document.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GetOpenApi {}

#[derive(Serialize, JsonSchema)]
struct OpenApi(#[schemars(with = "serde_json::Map<String, Value>")] Value);

async fn describe(Call { api, .. }: Call, _: GetOpenApi, (): ()) -> Result<Json<OpenApi>> {
    // Generating it takes longer than a slice.
    Ok(Json::new(INLINE_BYTES_MAX + 1, move |_| {
        OpenApi(openapi::document(&all(), api.authenticator.is_some()))
    }))
}
