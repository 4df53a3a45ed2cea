use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_security::Wire;
use tracing::{Instrument, Span, debug_span};

use crate::Counters;

/// A request as it reaches a node.
#[derive(Debug)]
pub struct Call {
    /// What is asked.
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

/// How a request is answered.
pub enum Answer {
    /// At once.
    Now(Response),
    /// After everything that is ready now has had its turn: then what has arrived by then shares what it needs.
    AfterTurn(Next),
    /// When something has happened; by its deadline at the latest.
    Later(BoxFuture<'static, Response>),
    /// Many times, until the stream ends.
    Many(BoxStream<'static, Response>),
}

impl Answer {
    /// The response, for who asks one thing at a time; of many the first.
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

/// What goes on when its turn comes.
pub type Next = Box<dyn FnOnce() -> Answer + Send>;

/// A node's answers: the RW's, or an RO's.
pub trait Service: Send + Sync + 'static {
    /// Answers a client's request. Called on a session's task, in the order of the connection's requests; must not block.
    fn call(self: &Arc<Self>, call: Call) -> Answer;

    /// Every request that was at hand has been called: now is the time for what is done once for all of them. Must not block, unless `may_block`:
    /// nothing waits for the caller then but one request at most. So it may keep the caller's task, but not the others of its thread.
    fn settle(&self, _may_block: bool) {}

    /// Takes a connection on which somebody wants to attach as an RO; blocking, opening already exchanged.
    fn attach(self: &Arc<Self>, stream: Wire);

    /// Where what clients ask is counted.
    fn counters(&self) -> &Arc<Counters>;
}
