//! The header `Idempotency-Key`, which is a write's request id.

use axum::http::{HeaderMap, HeaderName, Request};
use headwater_protocol::request_id::{CHOSEN_BYTES_MAX, RequestId};

use super::error::{ApiError, Result};

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Whether the request may be a write with a key.
pub(crate) fn has_key<B>(request: &Request<B>) -> bool {
    !request.method().is_safe() && request.headers().contains_key(IDEMPOTENCY_KEY)
}

/// The request id in `headers`, if any. Quotes around a key are optional.
pub(super) fn request_id(headers: &HeaderMap) -> Result<Option<RequestId>> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let unquoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    let text = unquoted.unwrap_or(text);
    if values.next().is_some() || !(1..=CHOSEN_BYTES_MAX).contains(&text.len()) {
        return Err(ApiError::invalid(format!(
            "a write takes one Idempotency-Key of 1 to {CHOSEN_BYTES_MAX} ASCII characters"
        )));
    }
    Ok(Some(RequestId::Chosen { text: text.into(), user: None }))
}
