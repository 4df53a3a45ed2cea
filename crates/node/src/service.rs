use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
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
}

/// When and how a request gets its response.
pub enum Answer {
    /// An immediate response.
    Now(Response),
    /// Continues after the other ready tasks have run, so that requests that arrive meanwhile can share work.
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

    /// Ends a batch of calls, so that work such as a flush is done once for all of them.
    ///
    /// Must not block unless `may_block` is set, which means that at most one request waits for the caller.
    /// It may then block the caller's task, but not the other tasks of its thread.
    fn settle(&self, _may_block: bool) {}

    /// Takes over a replication connection. The stream is blocking, and the connection handshake is complete.
    fn attach(self: &Arc<Self>, stream: Wire);

    /// The role's request counters.
    fn counters(&self) -> &Arc<Counters>;
}
