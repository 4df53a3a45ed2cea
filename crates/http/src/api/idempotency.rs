//! The header `Idempotency-Key`, which is a write's request id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request};
use axum::response::{IntoResponse, Response};
use headwater_protocol::request_id::{CHOSEN_BYTES_MAX, RequestId};

use super::error::{ApiError, Result};

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const UNSUPPORTED: HeaderName = HeaderName::from_static("idempotency-key-unsupported");

/// Whether the request may be a write with a key.
pub(crate) fn has_key<B>(request: &Request<B>) -> bool {
    !request.method().is_safe() && request.headers().contains_key(IDEMPOTENCY_KEY)
}

pub(super) struct IdempotencyKey {
    text: String,
    /// The cluster cannot store it, so the write was executed without it.
    is_unsupported: AtomicBool,
}

impl IdempotencyKey {
    /// Quotes around a key are optional.
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Arc<IdempotencyKey>>> {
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
        Ok(Some(Arc::new(IdempotencyKey { text: text.into(), is_unsupported: AtomicBool::new(false) })))
    }

    pub(super) fn id(&self) -> RequestId {
        RequestId::Chosen { text: self.text.clone(), user: None }
    }

    pub(super) fn set_unsupported(&self) {
        self.is_unsupported.store(true, Relaxed);
    }

    /// Adds a response header if the key had no effect.
    pub(super) fn annotate(&self, result: Result<Response>) -> Result<Response> {
        if !self.is_unsupported.load(Relaxed) {
            return result;
        }
        Ok(([(UNSUPPORTED, HeaderValue::from_static("upgrade-needed"))], result).into_response())
    }
}
