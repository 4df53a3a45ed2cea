//! Reads request bodies, within the size limits and the connection's memory (C4).

use axum::http::StatusCode;
use bytes::Bytes;
use headwater_node::memory::{Account, BufferCharge};
use headwater_node::{pace, unblock};
use headwater_protocol::limits::{COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX, ENTRY_BYTES_MAX};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::error::{ApiError, Result};
use super::output::INLINE_BYTES_MAX;
use super::response::{JSON, RAW};
use super::schemas::{Schemas, raw_media};
use crate::timeouts::STALL_MAX;

/// What a JSON document may have besides escaped data: the names of 10,000 heads, or the syntax of a full commit.
const SYNTAX_BYTES_MAX: usize = 12 << 20;
/// The values in a JSON document, and the memory that parsing takes for each.
const VALUES_MAX: usize = 8 * (COMMIT_CONDITIONS_MAX + COMMIT_OPERATIONS_MAX);
const VALUE_BYTES: usize = 256;
/// The most that is read of a rejected body.
const DISCARDED_BYTES_MAX: usize = 4 * ENTRY_BYTES_MAX;

/// The body of a request, as a handler receives it.
pub(super) trait Input: Sized + Send + 'static {
    /// The charge also covers one copy: in the frame to the RW, or in the log record.
    fn read(
        body: &mut Incoming,
        account: &Account,
        entry_bytes_max: usize,
    ) -> impl Future<Output = Result<(Self, Option<BufferCharge>)>> + Send;

    /// Its OpenAPI media types.
    fn describe(schemas: &mut Schemas) -> Option<Value>;
}

impl Input for () {
    async fn read(body: &mut Incoming, _: &Account, _: usize) -> Result<((), Option<BufferCharge>)> {
        if !body.is_end_stream() && Box::pin(next_part(body)).await?.is_some() {
            return Err(ApiError::invalid("this request takes no body; use query parameters"));
        }
        Ok(((), None))
    }

    fn describe(_: &mut Schemas) -> Option<Value> {
        None
    }
}

/// An entry's data, whatever the content type.
impl Input for Bytes {
    async fn read(
        body: &mut Incoming,
        account: &Account,
        bytes_max: usize,
    ) -> Result<(Bytes, Option<BufferCharge>)> {
        let (data, charge) = collect(body, account, bytes_max).await?;
        Ok((data.into_boxed_slice().into(), Some(charge)))
    }

    fn describe(_: &mut Schemas) -> Option<Value> {
        // Any JSON is accepted, but generated clients need a type to choose the encoding.
        let object = json!({ "type": "object", "additionalProperties": true });
        let content = json!({ RAW: raw_media(), JSON: { "schema": object } });
        Some(
            json!({ "description": "The entry's data. It is stored as it is, whatever the content type.", "content": content }),
        )
    }
}

/// A JSON object, whatever the content type.
pub(super) struct Document<T>(pub(super) T);

impl<T: DeserializeOwned + JsonSchema + Send + 'static> Input for Document<T> {
    async fn read(
        body: &mut Incoming,
        account: &Account,
        entry_bytes_max: usize,
    ) -> Result<(Self, Option<BufferCharge>)> {
        let (text, mut charge) = collect(body, account, 2 * entry_bytes_max + SYNTAX_BYTES_MAX).await?;
        let mut parse = || parse(&text, &mut charge);
        let value = if text.len() > INLINE_BYTES_MAX { unblock(parse).await } else { parse() }?;
        Ok((Document(value), Some(charge)))
    }

    fn describe(schemas: &mut Schemas) -> Option<Value> {
        Some(json!({ "required": true, "content": { JSON: { "schema": schemas.request::<T>() } } }))
    }
}

fn parse<T: DeserializeOwned>(text: &[u8], charge: &mut BufferCharge) -> Result<T> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    // Serde would take an array for the fields in order.
    if text.trim_ascii_start().first() != Some(&b'{') {
        return Err(ApiError::invalid("the body must be a JSON object in UTF-8"));
    }
    let values = count_values(text);
    if values > VALUES_MAX {
        return Err(too_large(format!("the document has more than {VALUES_MAX} values")));
    }
    charge.add((text.len() + values * VALUE_BYTES) as u64)?;
    serde_json::from_slice(text).map_err(|error| ApiError::invalid(format!("invalid body: {error}")))
}

/// An upper bound on the elements and members of a JSON text. A parsed value can take a hundred times its two bytes.
fn count_values(text: &[u8]) -> usize {
    let (mut count, mut in_string, mut bytes) = (0, false, text.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Reads a body, and charges twice its size. The charge grows as the bytes arrive, so an announced size takes no memory.
async fn collect(
    body: &mut Incoming,
    account: &Account,
    bytes_max: usize,
) -> Result<(Vec<u8>, BufferCharge)> {
    let (mut data, mut charge) = (Vec::new(), account.charge());
    loop {
        let total = body.size_hint().lower().saturating_add(data.len() as u64);
        if total > bytes_max as u64 {
            return Err(too_large(format!("the body exceeds {bytes_max} bytes (see entry_bytes_max)")));
        }
        let part = tokio::select! {
            biased;
            part = next_part(body) => part?,
            error = account.until_shed(false) => return Err(error.into()),
        };
        let Some(part) = part else { return Ok((data, charge)) };
        charge.add(2 * part.len() as u64)?;
        data.extend_from_slice(&part);
    }
}

async fn next_part(body: &mut Incoming) -> Result<Option<Bytes>> {
    pace().await;
    let stalled = |_| {
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", format!("the body stalled for {STALL_MAX:?}"))
    };
    let frame = timeout(STALL_MAX, body.frame()).await.map_err(stalled)?.transpose();
    let frame = frame.map_err(|error| ApiError::invalid(format!("the body is incomplete: {error}")))?;
    // Only trailers, which end the body, have no data.
    Ok(frame.and_then(|frame| frame.into_data().ok()))
}

/// Reads the rest of a rejected body. Otherwise a client that is still sending would see a reset instead of the error.
pub(super) async fn discard(body: &mut Incoming) {
    let mut bytes = 0;
    while body.size_hint().lower().saturating_add(bytes) <= DISCARDED_BYTES_MAX as u64
        && let Ok(Some(part)) = next_part(body).await
    {
        bytes += part.len() as u64;
    }
}

fn too_large(why: String) -> ApiError {
    ApiError::invalid_as(StatusCode::PAYLOAD_TOO_LARGE, why)
}

#[cfg(test)]
mod tests {
    #[test]
    fn syntax_within_strings_is_not_counted() {
        assert_eq!(super::count_values(br#"{"a": "[{\",,", "b\\": [1, 2]}"#), 4);
    }
}
