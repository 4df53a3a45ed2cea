//! Encodes responses. Their memory is charged until the socket has taken them (C4).

use std::io::{self, Write};
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{CONTENT_LENGTH, ETAG};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use headwater_node::memory::{Account, BufferCharge};
use headwater_node::{pace, unblock};
use headwater_protocol::{Error, Seqno};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use super::chunks::{CHUNK_BYTES, Chunks, Deferred, write_json};
use super::error::{ApiError, Result};
use super::response::{JSON, response};
use super::schemas::Schemas;

/// Encoding or parsing more JSON takes longer than a slice (C3).
pub(super) const INLINE_BYTES_MAX: usize = 64 << 10;
/// The JSON of an entry or a shard, without its data and name.
pub(super) const ITEM_BYTES: usize = 128;
/// Hyper takes the next chunk before it has sent all of the previous one.
const CHUNKS_BYTES: usize = 2 * CHUNK_BYTES;
/// A connection's basic charge covers a response of this size.
const UNCHARGED_BYTES: usize = 4 << 10;

/// The result of a handler.
pub(super) trait Output: Send + 'static {
    fn respond(self, encoder: &Encoder) -> impl Future<Output = Result<Response>> + Send;

    /// Its OpenAPI responses, by status.
    fn describe(schemas: &mut Schemas) -> Value;
}

/// Adds the `ETag` of a shard with this head.
pub(super) fn tagged(mut response: Response, head: Seqno) -> Response {
    response.headers_mut().insert(ETAG, format!("\"{head}\"").try_into().expect("it is ASCII"));
    response
}

/// A JSON result. It is built when it is encoded, which a large one is on another thread.
pub(super) struct Json<T> {
    build: Box<dyn FnOnce(&mut Deferred) -> T + Send>,
    bytes: usize,
}

impl<T: Send + 'static> Json<T> {
    pub(super) fn small(value: T) -> Json<T> {
        Json::new(ITEM_BYTES, |_| value)
    }

    /// `bytes` is its likely size.
    pub(super) fn new(bytes: usize, build: impl FnOnce(&mut Deferred) -> T + Send + 'static) -> Json<T> {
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
    /// Whether it encodes even if memory is short. An error would deny that a write happened (P3), and a stream has
    /// waited for its memory.
    is_forced: bool,
}

impl Encoder {
    pub(super) fn new(account: Account, is_forced: bool) -> Encoder {
        Encoder { account, is_forced }
    }

    pub(super) async fn json<T: Serialize>(
        &self,
        bytes: usize,
        build: impl FnOnce(&mut Deferred) -> T,
    ) -> Result<Response> {
        let mut length = 0;
        let write = |out: &mut Buffer| {
            let value = build(&mut out.deferred);
            out.json_line(&value)?;
            length = out.data.len() + out.deferred.added_bytes();
            Ok(())
        };
        Ok(match self.encode(bytes, write).await? {
            Encoded::Buffered(text) => response(JSON, text),
            chunked => {
                let mut response = response(JSON, Body::from_stream(chunked.parts().map(Ok::<_, !>)));
                response.headers_mut().insert(CONTENT_LENGTH, length.into());
                response
            }
        })
    }

    /// Returns what `write` writes. `bytes` is its likely size.
    pub(super) async fn encode(
        &self,
        bytes: usize,
        write: impl FnOnce(&mut Buffer) -> io::Result<()>,
    ) -> Result<Encoded> {
        let is_large = bytes > INLINE_BYTES_MAX;
        let mut out = Buffer {
            deferred: Deferred::new(is_large),
            data: Vec::new(),
            charge: self.account.charge(),
            source_bytes: if is_large { bytes + CHUNKS_BYTES } else { bytes },
            is_forced: self.is_forced,
        };
        out.grow(if is_large { 2 * UNCHARGED_BYTES } else { bytes })?;
        let written = if is_large { Box::pin(unblock(|| write(&mut out))).await } else { write(&mut out) };
        written.map_err(|error| {
            error.downcast::<Error>().map_or_else(|_| ApiError::unexpected_reply(), Into::into)
        })?;
        let Buffer { data, mut charge, deferred, .. } = out;
        if !deferred.is_empty() {
            charge.set((data.capacity() + deferred.memory() + CHUNKS_BYTES) as u64);
            return Ok(Encoded::Chunked(Box::new(Chunks { text: data.into(), deferred }), charge.into()));
        }
        if charge.bytes() == 0 {
            return Ok(Encoded::Buffered(data.into()));
        }
        charge.set(data.capacity() as u64);
        Ok(Encoded::Buffered(Bytes::from_owner(Charged { data: data.into(), _charge: charge })))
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

/// A body, or some events of a stream.
pub(super) enum Encoded {
    Buffered(Bytes),
    Chunked(Box<Chunks>, Arc<BufferCharge>),
}

impl Encoded {
    pub(super) fn parts(self) -> impl Stream<Item = Bytes> {
        stream::unfold(Some(self), |rest| async {
            match rest? {
                Encoded::Buffered(text) => Some((text, None)),
                Encoded::Chunked(mut chunks, charge) => {
                    pace().await;
                    let part = Charged { data: chunks.next()?.into(), _charge: charge.clone() };
                    Some((Bytes::from_owner(part), Some(Encoded::Chunked(chunks, charge))))
                }
            }
        })
    }
}

struct Charged<C> {
    data: Bytes,
    _charge: C,
}

impl<C> AsRef<[u8]> for Charged<C> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A body that is charged before it grows.
pub(super) struct Buffer {
    data: Vec<u8>,
    pub(super) deferred: Deferred,
    charge: BufferCharge,
    /// The memory of what is being encoded.
    source_bytes: usize,
    is_forced: bool,
}

impl Buffer {
    pub(super) fn json_line(&mut self, value: &impl Serialize) -> io::Result<()> {
        write_json(&mut *self, value)?;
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
