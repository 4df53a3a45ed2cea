//! The media types and headers that results and errors have in common.

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;

pub(super) const JSON: &str = "application/json";
pub(super) const RAW: &str = "application/octet-stream";

/// A response with the headers that all have. P2: a browser neither runs it nor passes it to another origin.
pub(super) fn response(content_type: &'static str, body: impl Into<Body>) -> Response {
    const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");
    let mut response = Response::new(body.into());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
    headers.insert(RESOURCE_POLICY, const { HeaderValue::from_static("same-origin") });
    response
}
