//! Server-Sent Events: the task that produces a stream, and the response that carries it.

use std::fmt::Display;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use headwater_node::{Operation, Read, Reply, Sliced, pace};
use headwater_protocol::Error;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout_at;

use super::call::{Call, Metas};
use super::error::{ApiError, Result};
use super::output::{Buffer, Encoded, Encoder, Output};
use super::response::response;
use super::schemas::Schemas;

pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const EVENT_STREAM: &str = "text/event-stream";

/// How often an idle stream checks its node and its user, and sends a comment that keeps proxies from closing it.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// What a connection with a stream takes beyond a plain one: a second task and its channel.
const STREAM_BYTES: u64 = 12 << 10;

/// Whether a request for a stream may come from an `EventSource`.
pub(super) fn is_event_source(headers: &HeaderMap) -> bool {
    headers.contains_key(LAST_EVENT_ID) || headers.get(ACCEPT).is_some_and(|accept| accept == EVENT_STREAM)
}

/// A stream whose only event is a `failure`.
pub(super) fn failed(error: ApiError) -> Response {
    stream_response(stream::iter([Err(error)]))
}

fn stream_response(events: impl Stream<Item = Result<Encoded>> + Send + 'static) -> Response {
    let failure = |error: ApiError| {
        Encoded::Buffered(format!("event: failure\nretry: 500\ndata: {}\n\n", error.json()).into())
    };
    let parts = events.flat_map(move |events| events.unwrap_or_else(failure).parts());
    let mut response = response(EVENT_STREAM, Body::from_stream(parts.map(Ok::<_, !>)));
    // Otherwise nginx holds events back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// The id after which a request resumes.
pub(super) fn last_event_id<T: FromStr>(call: &Call) -> Result<Option<T>> {
    let invalid = || ApiError::invalid("Last-Event-ID must be the id of an event from the same route");
    let id = call.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty());
    id.map(|id| id.to_str().ok().and_then(|id| id.parse().ok()).ok_or_else(invalid)).transpose()
}

/// Writes one event. JSON has no line breaks, so users' data cannot forge another.
pub(super) fn write_event(
    out: &mut Buffer,
    name: &str,
    id: Option<&dyn Display>,
    data: &impl Serialize,
) -> io::Result<()> {
    writeln!(out, "event: {name}")?;
    id.map_or(Ok(()), |id| writeln!(out, "id: {id}"))?;
    out.write_all(b"data: ")?;
    out.json_line(data)?;
    writeln!(out)
}

/// A stream whose `message` events have a `T`.
pub(super) struct Events<T> {
    /// An error is the last item.
    parts: mpsc::Receiver<Result<Encoded>>,
    message: PhantomData<fn() -> T>,
}

impl<T> Events<T> {
    /// Runs `produce` until the client leaves or the role ends. P5: it has its own task, so that a client that does not
    /// read cannot delay a role change.
    pub(super) fn start<F>(
        call: Call,
        sends_heartbeat_events: bool,
        produce: impl FnOnce(Producer) -> F,
    ) -> Events<T>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let ((out, parts), current) = (mpsc::channel(1), call.api.current.clone());
        let account = call.caller.account.clone();
        let producer =
            Box::pin(produce(Producer { call, out: out.clone(), sends_heartbeat_events, idle_since: None }));
        tokio::spawn(Sliced::new(async move {
            let producer = async {
                account.enlarge(STREAM_BYTES).map_err(|error| current.count(error))?;
                producer.await
            };
            let ended = tokio::select! {
                why = account.closed() => Err(Error::Overloaded(why.into()).into()),
                ended = current.during_role(producer) => ended.unwrap_or_else(|_| Err(role_ended())),
                () = out.closed() => Ok(()),
            };
            if let Err(error) = ended {
                // The client may be gone.
                let _ = out.send(Err(error)).await;
            }
        }));
        Events { parts, message: PhantomData }
    }
}

fn role_ended() -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", "the node is changing its role or stopping")
}

impl<T: JsonSchema + 'static> Output for Events<T> {
    async fn respond(mut self, _: &Encoder) -> Result<Response> {
        let first = self.parts.recv().await.transpose()?.map(Ok);
        Ok(stream_response(stream::iter(first).chain(stream::poll_fn(move |cx| self.parts.poll_recv(cx)))))
    }

    fn describe(schemas: &mut Schemas) -> Value {
        json!({ "200": {
            "description": "Server-Sent Events with JSON data. A `message` has the schema in `x-message`. `caught-up` follows \
                            all that preceded the request. `failure` has an `Error`, and ends the stream.",
            "content": { EVENT_STREAM: { "x-message": schemas.response::<T>() } },
        } })
    }
}

/// The sending side of [`Events`].
pub(super) struct Producer {
    pub(super) call: Call,
    out: mpsc::Sender<Result<Encoded>>,
    sends_heartbeat_events: bool,
    /// Since when the client has had all events. A reply need not result in an event.
    idle_since: Option<Instant>,
}

impl Producer {
    pub(super) async fn open(&self, operation: Operation) -> Result<BoxStream<'static, Reply>> {
        Ok(self.call.api.current.open(self.call.admit(operation).await?, self.call.origin()))
    }

    /// The next reply, once the client has taken the earlier ones.
    pub(super) async fn next(&mut self, replies: &mut BoxStream<'static, Reply>) -> Result<(Reply, Metas)> {
        loop {
            pace().await;
            drop(self.out.reserve().await);
            let due = *self.idle_since.get_or_insert_with(Instant::now) + HEARTBEAT;
            let reply =
                if Instant::now() < due { timeout_at(due.into(), replies.next()).await.ok() } else { None };
            self.check_user().await?;
            match reply {
                Some(Some(reply)) => {
                    return Ok(Metas::split(reply).map_err(|error| self.call.api.current.count(error))?);
                }
                Some(None) => {
                    let why = "this node no longer follows the log; resume on another";
                    return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "replica-behind", why));
                }
                None => {
                    // P5: a node that is cut off is silent too, but it cannot serve a strong read.
                    (self.call.arrival, self.call.timeout) =
                        (Instant::now(), self.call.timeout.min(HEARTBEAT));
                    self.call.read(Read::Heads { shards: Vec::new(), with_data: false }).await?;
                    let text =
                        if self.sends_heartbeat_events { "event: heartbeat\ndata: {}\n\n" } else { ":\n\n" };
                    self.send(text.len(), |out| out.write_all(text.as_bytes())).await?;
                }
            }
        }
    }

    async fn check_user(&self) -> Result<()> {
        match &self.call.caller.login {
            Some(login) if login.renew().await?.prefixes != login.user.prefixes => {
                Err(ApiError::denied("the user's prefixes have changed"))
            }
            _ => Ok(()),
        }
    }

    /// Sends what `write` writes. `bytes` is its likely size.
    pub(super) async fn send(
        &mut self,
        bytes: usize,
        write: impl FnOnce(&mut Buffer) -> io::Result<()>,
    ) -> Result<()> {
        let part = Encoder::new(self.call.caller.account.clone(), true).encode(bytes, write).await?;
        self.out.send(Ok(part)).await.map_err(|_| Error::Stopping)?;
        self.idle_since = None;
        Ok(())
    }
}
