//! Server-Sent Events: the task that produces a stream, and the response that carries it.

use std::convert::Infallible;
use std::fmt::Display;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_node::{Operation, Read, Reply, Sliced, pace};
use headwater_protocol::Error;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::call::{Call, Metas};
use super::openapi::Schemas;
use super::output::{Buffer, Encoder, Output, response};
use super::route::Kind;
use super::{ApiError, Result};

pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
const EVENT_STREAM: &str = "text/event-stream";

/// How often an idle stream checks its node and its user, and sends a comment that keeps proxies from closing it.
const HEARTBEAT: Duration = Duration::from_secs(5);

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
    parts: mpsc::Receiver<Result<Bytes>>,
    resumes: bool,
    message: PhantomData<fn() -> T>,
}

impl<T> Events<T> {
    /// Runs `produce` until the client leaves or the role ends. P5: it has its own task, so that a client that does not
    /// read cannot delay a role change.
    pub(super) fn start<F>(call: Call, produce: impl FnOnce(Producer) -> F) -> Events<T>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let ((out, parts), current) = (mpsc::channel(1), call.api.current.clone());
        let resumes = call.headers.contains_key(LAST_EVENT_ID);
        let producer = Box::pin(produce(Producer { call, out: out.clone() }));
        tokio::spawn(Sliced::new(async move {
            let ended = tokio::select! {
                ended = current.during_role(producer) => ended.unwrap_or_else(|_| Err(role_ended())),
                () = out.closed() => Ok(()),
            };
            if let Err(error) = ended {
                // The client may be gone.
                let _ = out.send(Err(error)).await;
            }
        }));
        Events { parts, resumes, message: PhantomData }
    }
}

fn role_ended() -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", "the node is changing its role or stopping")
}

impl<T: JsonSchema + 'static> Output for Events<T> {
    async fn respond(mut self, _: &Encoder) -> Result<Response> {
        let first = match self.parts.recv().await {
            // An `EventSource` gives up at any error status, so a transient error must not end its reconnection with one.
            Some(Err(error)) if !self.resumes || error.status() != StatusCode::SERVICE_UNAVAILABLE => {
                return Err(error);
            }
            first => first,
        };
        let parts = stream::iter(first).chain(stream::poll_fn(move |cx| self.parts.poll_recv(cx)));
        let failure =
            |error: ApiError| format!("event: failure\nretry: 500\ndata: {}\n\n", error.json()).into();
        let body =
            Body::from_stream(parts.map(move |part| Ok::<_, Infallible>(part.unwrap_or_else(failure))));
        let mut response = response(EVENT_STREAM, body);
        // Otherwise nginx holds events back.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(response)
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
    out: mpsc::Sender<Result<Bytes>>,
}

impl Producer {
    pub(super) fn open(&self, operation: Operation) -> Result<BoxStream<'static, Reply>> {
        Ok(self.call.api.current.stream(self.call.authorize(operation)?, self.call.origin()))
    }

    /// The next reply, once the client has taken the earlier ones.
    pub(super) async fn next(&mut self, replies: &mut BoxStream<'static, Reply>) -> Result<(Reply, Metas)> {
        loop {
            pace().await;
            drop(self.out.reserve().await);
            let reply = timeout(HEARTBEAT, replies.next()).await;
            self.check_user().await?;
            match reply {
                Ok(Some(reply)) => {
                    return Ok(Metas::split(reply).map_err(|error| self.call.api.current.count(error))?);
                }
                Ok(None) => {
                    let why = "this node no longer follows the log; resume on another";
                    return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "replica-behind", why));
                }
                Err(_) => {
                    // P5: a node that is cut off is silent too, but it cannot serve a strong read.
                    (self.call.arrival, self.call.timeout) =
                        (Instant::now(), self.call.timeout.min(HEARTBEAT));
                    self.call.read(Read::Heads { shards: Vec::new(), with_data: false }).await?;
                    self.send(3, |out| out.write_all(b":\n\n")).await?;
                }
            }
        }
    }

    async fn check_user(&self) -> Result<()> {
        match &self.call.caller.login {
            Some(login) if login.renew().await?.shards != login.user.shards => {
                Err(ApiError::denied("the user's prefixes have changed"))
            }
            _ => Ok(()),
        }
    }

    /// Sends what `write` writes. `bytes` is its likely size.
    pub(super) async fn send(
        &self,
        bytes: usize,
        write: impl FnOnce(&mut Buffer) -> io::Result<()>,
    ) -> Result<()> {
        let part = Encoder::new(self.call.caller.account.clone(), Kind::Read).encode(bytes, write).await?;
        Ok(self.out.send(Ok(part)).await.map_err(|_| Error::Stopping)?)
    }
}
