use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Error, v2};
use headwater_security::Wire;
use tracing::{Instrument, Span, debug_span};

use crate::Counters;

/// A request with its arrival time and deadline.
#[derive(Debug)]
pub struct Call {
    /// The request.
    pub request: Request,
    /// Read from the clock after the request's last byte had arrived (R1).
    pub arrival: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
}

/// What kind of request it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Nothing is lost if it is never answered.
    Read,
    Write,
    Other,
}

impl Kind {
    pub(crate) fn of(request: &Request) -> Kind {
        match request {
            Request::Head { .. } | Request::Scan { .. } | Request::Shards { .. } => Kind::Read,
            Request::CompareAndSet { .. } | Request::Begin { .. } | Request::Truncate { .. } => Kind::Write,
            _ => Kind::Other,
        }
    }

    pub(crate) fn of_v2(request: &v2::Request) -> Kind {
        match request {
            v2::Request::V1(request) => Kind::of(request),
            v2::Request::Heads { .. } | v2::Request::Tail { .. } | v2::Request::List { .. } => Kind::Read,
            v2::Request::Commit { .. } => Kind::Write,
            _ => Kind::Other,
        }
    }
}

/// When and how a request gets its response.
pub enum Answer {
    /// An immediate response.
    Now(Response),
    /// Continues after the other ready tasks have run, so that requests that arrive meanwhile can share work.
    /// The built-in roles do not return it; it remains for other implementations of [`Service`].
    AfterTurn(Next),
    /// A response that arrives by the request's deadline.
    Later(BoxFuture<'static, Response>),
    /// A stream of responses, for a watch.
    Many(BoxStream<'static, Response>),
}

impl Answer {
    /// Waits for the response; for a stream, the first one.
    pub async fn response(mut self) -> Response {
        loop {
            self = match self {
                Answer::Now(response) => return response,
                Answer::AfterTurn(next) => {
                    tokio::task::yield_now().await;
                    next()
                }
                Answer::Later(response) => return response.await,
                Answer::Many(mut responses) => {
                    return responses.next().await.unwrap_or(Response::WatchEnded);
                }
            }
        }
    }

    fn within(self, span: Span) -> Answer {
        match self {
            Answer::AfterTurn(next) => Answer::AfterTurn(Box::new(move || {
                let answer = span.in_scope(next);
                answer.within(span)
            })),
            Answer::Later(response) => Answer::Later(response.instrument(span).boxed()),
            answered => answered,
        }
    }
}

/// When and how a request that is new in protocol version 2 gets its response.
#[non_exhaustive]
pub enum AnswerV2 {
    /// An immediate response.
    Now(v2::Response),
    /// A response that arrives by the request's deadline.
    Later(BoxFuture<'static, v2::Response>),
    /// A stream of responses, for a watch.
    Many(BoxStream<'static, v2::Response>),
}

impl AnswerV2 {
    /// Continues with `next` once `first` has succeeded. An error of `first` becomes the response.
    pub fn after(first: Answer, next: impl FnOnce(Response) -> v2::Response + Send + 'static) -> AnswerV2 {
        let next = |response| match response {
            Response::Error(error) => error.into(),
            response => next(response),
        };
        match first {
            Answer::Now(response) => AnswerV2::Now(next(response)),
            later => AnswerV2::Later(later.response().map(next).boxed()),
        }
    }

    /// Waits for the response; for a stream, the first one.
    pub async fn response(self) -> v2::Response {
        match self {
            AnswerV2::Now(response) => response,
            AnswerV2::Later(response) => response.await,
            AnswerV2::Many(mut responses) => responses.next().await.unwrap_or(Response::WatchEnded.into()),
        }
    }
}

/// The answer to a request that a [`Service`] does not implement.
pub fn unsupported() -> AnswerV2 {
    AnswerV2::Now(Error::InvalidArgument("this node does not support the request".into()).into())
}

/// Like [`traced`], for a request that is new in protocol version 2.
pub(crate) fn traced_v2(kind: Kind, answer: impl FnOnce() -> AnswerV2) -> AnswerV2 {
    let span = match kind {
        Kind::Read => debug_span!("read"),
        Kind::Write => debug_span!("write"),
        Kind::Other => Span::none(),
    };
    match span.in_scope(answer) {
        AnswerV2::Later(response) if !span.is_disabled() => {
            AnswerV2::Later(response.instrument(span).boxed())
        }
        answer => answer,
    }
}

/// Answers within a span of its own, as long as it takes; where nobody traces, that costs a look.
pub(crate) fn traced(call: Call, answer: impl FnOnce(Call) -> Answer) -> Answer {
    let span = match Kind::of(&call.request) {
        Kind::Read => debug_span!("read"),
        Kind::Write => debug_span!("write"),
        Kind::Other => return answer(call),
    };
    if span.is_disabled() {
        return answer(call);
    }
    let answer = span.in_scope(|| answer(call));
    answer.within(span)
}

/// The continuation of an [`Answer::AfterTurn`].
pub type Next = Box<dyn FnOnce() -> Answer + Send>;

/// The request handler of a role: the RW or an RO.
pub trait Service: Send + Sync + 'static {
    /// Handles a request. Called on the session's task, in the connection's request order. Must not block.
    fn call(self: &Arc<Self>, call: Call) -> Answer;

    /// Like [`Service::call`], for a request that is new in protocol version 2.
    fn call_v2(self: &Arc<Self>, _request: v2::Request, _arrival: Instant, _deadline: Instant) -> AnswerV2 {
        unsupported()
    }

    /// Ends a batch of calls, so that work such as a flush is done once for all of them.
    ///
    /// Must not block unless `may_block` is set, which means that at most one request waits for the caller.
    /// It may then block the caller's task, but not the other tasks of its thread. A flush on the caller's
    /// task saves thread wake-ups, and a hung disk still blocks only that connection.
    fn settle(&self, _may_block: bool) {}

    /// Takes over a replication connection. The stream is blocking, and the connection handshake is complete.
    fn attach(self: &Arc<Self>, stream: Wire);

    /// The role's request counters.
    fn counters(&self) -> &Arc<Counters>;
}
