//! Encodes responses. Their memory is charged until the socket has taken them (C4).

use std::io::{self, Write};

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use headwater_node::memory::{Account, BufferCharge};
use headwater_node::offload;
use headwater_protocol::{Error, Seqno};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use super::openapi::Schemas;
use super::route::Kind;
use super::{ApiError, Result};

pub(super) const JSON: &str = "application/json";
pub(super) const RAW: &str = "application/octet-stream";

/// Encoding or parsing more JSON takes longer than a slice (C3).
pub(super) const INLINE_BYTES_MAX: usize = 64 << 10;
/// The JSON of an entry or a shard, without its data and name.
pub(super) const ITEM_BYTES: usize = 128;
/// A connection's basic charge covers a response of this size.
const UNCHARGED_BYTES: usize = 4 << 10;

/// The result of a handler.
pub(super) trait Output: Send + 'static {
    fn respond(self, encoder: &Encoder) -> impl Future<Output = Result<Response>> + Send;

    /// Its OpenAPI responses, by status.
    fn describe(schemas: &mut Schemas) -> Value;
}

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

/// Adds the `ETag` of a shard with this head.
pub(super) fn tagged(mut response: Response, head: Seqno) -> Response {
    response.headers_mut().insert(ETAG, format!("\"{head}\"").try_into().expect("it is ASCII"));
    response
}

/// A JSON result. It is built when it is encoded, which a large one is on another thread.
pub(super) struct Json<T> {
    build: Box<dyn FnOnce() -> T + Send>,
    bytes: usize,
}

impl<T: Send + 'static> Json<T> {
    pub(super) fn small(value: T) -> Json<T> {
        Json::new(ITEM_BYTES, || value)
    }

    /// `bytes` is its likely size.
    pub(super) fn new(bytes: usize, build: impl FnOnce() -> T + Send + 'static) -> Json<T> {
        Json { build: Box::new(build), bytes }
    }
}

/// The likely size of JSON with items whose names and data have these sizes.
pub(super) fn estimate(items: impl IntoIterator<Item = usize>) -> usize {
    items.into_iter().fold(ITEM_BYTES, |sum, bytes| sum + ITEM_BYTES + bytes)
}

impl<T: Serialize + JsonSchema + 'static> Output for Json<T> {
    async fn respond(self, encoder: &Encoder) -> Result<Response> {
        encoder.json(self.bytes, self.build).await
    }

    fn describe(schemas: &mut Schemas) -> Value {
        json!({ "200": { "description": "The result.", "content": { JSON: { "schema": schemas.response::<T>() } } } })
    }
}

/// A result with the `ETag` of a new head.
pub(super) struct Tagged<O>(pub(super) O, pub(super) Seqno);

impl<O: Output> Output for Tagged<O> {
    async fn respond(self, encoder: &Encoder) -> Result<Response> {
        Ok(tagged(self.0.respond(encoder).await?, self.1))
    }

    fn describe(schemas: &mut Schemas) -> Value {
        let mut responses = O::describe(schemas);
        responses["200"]["headers"]["ETag"] = json!({ "description": "The entry's seqno, in quotes.", "required": true, "schema": { "type": "string" } });
        responses
    }
}

/// Builds the response bodies of one request.
pub(super) struct Encoder {
    account: Account,
    /// P3: the result of a write is sent even if memory is short, because an error would deny that it happened.
    is_forced: bool,
}

impl Encoder {
    pub(super) fn new(account: Account, kind: Kind) -> Encoder {
        Encoder { account, is_forced: kind == Kind::Write }
    }

    pub(super) async fn json<T: Serialize>(
        &self,
        bytes: usize,
        build: impl FnOnce() -> T,
    ) -> Result<Response> {
        Ok(response(JSON, self.encode(bytes, |out| out.json_line(&build())).await?))
    }

    /// Returns what `write` writes. `bytes` is its likely size.
    pub(super) async fn encode(
        &self,
        bytes: usize,
        write: impl FnOnce(&mut Buffer) -> io::Result<()>,
    ) -> Result<Bytes> {
        let mut out = Buffer {
            data: Vec::new(),
            charge: self.account.charge(),
            source_bytes: bytes,
            is_forced: self.is_forced,
        };
        out.grow(bytes)?;
        let written = if bytes > INLINE_BYTES_MAX {
            Box::pin(offload(|| write(&mut out))).await
        } else {
            write(&mut out)
        };
        written.map_err(|error| {
            error.downcast::<Error>().map_or_else(|_| ApiError::unexpected_reply(), Into::into)
        })?;
        let Buffer { data, mut charge, .. } = out;
        if charge.bytes() == 0 {
            return Ok(data.into());
        }
        charge.set(data.capacity() as u64);
        Ok(Bytes::from_owner(Charged { data: data.into(), _charge: charge }))
    }

    /// Charges an entry's data, which a response can keep after the log has dropped it.
    pub(super) fn hold(&self, data: Bytes) -> Result<Bytes> {
        if data.len() <= UNCHARGED_BYTES {
            return Ok(data);
        }
        let mut charge = self.account.charge();
        charge.raise_to(data.len() as u64)?;
        Ok(Bytes::from_owner(Charged { data, _charge: charge }))
    }
}

struct Charged {
    data: Bytes,
    _charge: BufferCharge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A body that is charged before it grows. Escapes can make JSON six times as large as its data.
pub(super) struct Buffer {
    data: Vec<u8>,
    charge: BufferCharge,
    /// The memory of what is being encoded.
    source_bytes: usize,
    is_forced: bool,
}

impl Buffer {
    pub(super) fn json_line(&mut self, value: &impl Serialize) -> io::Result<()> {
        serde_json::to_writer(&mut *self, value)?;
        self.write_all(b"\n")
    }

    #[inline(never)]
    fn grow(&mut self, more: usize) -> std::result::Result<(), Error> {
        let more = more.max(self.data.len() / 2);
        let capacity = self.data.len() + more;
        match (self.source_bytes + capacity) as u64 {
            _ if capacity <= UNCHARGED_BYTES => {}
            bytes if self.is_forced => self.charge.set(bytes),
            bytes => self.charge.raise_to(bytes)?,
        }
        self.data.reserve_exact(more);
        Ok(())
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() > self.data.capacity() - self.data.len() {
            self.grow(bytes.len()).map_err(io::Error::other)?;
        }
        self.data.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
