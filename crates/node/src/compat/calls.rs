//! The types of the deprecated methods of a service.

use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::v2;

use super::messages::{first_version, reply, request};
use crate::native::codec;
use crate::{Handled, Operation, Origin};

/// A request with its arrival time and deadline.
#[deprecated(note = "the node uses `Operation` and `Origin`")]
#[derive(Debug)]
pub struct Call {
    /// The request.
    pub request: Request,
    /// Read from the clock after the request's last byte had arrived (R1).
    pub arrival: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
}

/// When and how a request of protocol version 1 gets its response.
#[deprecated(note = "the node uses `Handled`")]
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

/// The continuation of an [`Answer::AfterTurn`].
#[deprecated(note = "the node uses `Handled`")]
pub type Next = Box<dyn FnOnce() -> Answer + Send>;

impl Answer {
    /// Waits for the response; for a stream, the first one.
    pub async fn response(self) -> Response {
        first_version(self.handled(true).reply().await)
    }

    /// Only [`Handled::Preparing`] can resolve to a stream, but it delays the connection's later requests. It is
    /// therefore used only if the request `may_stream`.
    pub(super) fn handled(self, may_stream: bool) -> Handled {
        match self {
            Answer::Now(response) => Handled::Now(reply(response)),
            Answer::Later(response) => Handled::Later(response.map(reply).boxed()),
            Answer::Many(responses) => Handled::Stream(responses.map(reply).boxed()),
            Answer::AfterTurn(next) => {
                let turn = tokio::task::yield_now().map(|()| next().handled(true));
                if may_stream {
                    Handled::Preparing(turn.boxed())
                } else {
                    Handled::Later(turn.then(Handled::reply).boxed())
                }
            }
        }
    }
}

/// When and how a request that is new in protocol version 2 gets its response.
#[deprecated(note = "the node uses `Handled`")]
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
        codec::response(self.handled().reply().await)
    }

    fn handled(self) -> Handled {
        match self {
            AnswerV2::Now(response) => Handled::Now(reply(response)),
            AnswerV2::Later(response) => Handled::Later(response.map(reply).boxed()),
            AnswerV2::Many(responses) => Handled::Stream(responses.map(reply).boxed()),
        }
    }

    pub(super) fn of(handled: Handled) -> AnswerV2 {
        match handled {
            Handled::Now(reply) => AnswerV2::Now(codec::response(reply)),
            later => AnswerV2::Later(later.reply().map(codec::response).boxed()),
        }
    }
}

/// The answer to a request that a service does not implement.
#[deprecated(note = "the node uses `Handled::unsupported`")]
pub fn unsupported() -> AnswerV2 {
    AnswerV2::of(Handled::unsupported())
}

pub(crate) fn unsupported_call() -> Answer {
    Answer::Now(Response::Error(crate::request::handled::unsupported()))
}

/// Handles a request with the deprecated methods of a service that implements only those.
pub(crate) fn handle(
    operation: Operation,
    origin: Origin<'_>,
    call: impl FnOnce(Call) -> Answer,
    call_v2: impl FnOnce(v2::Request) -> AnswerV2,
    settle: impl FnOnce() + Send + 'static,
) -> Handled {
    let Origin { arrival, deadline, .. } = origin;
    let handled = match request(operation) {
        Ok(v2::Request::V1(request)) => {
            let may_stream = matches!(request, Request::Watch { .. });
            call(Call { request, arrival, deadline }).handled(may_stream)
        }
        Ok(request) => call_v2(request).handled(),
        Err(error) => error.into(),
    };
    match handled {
        // Such a service may complete reads in `settle`, which `Current` calls only after writes.
        Handled::Later(reply) => Handled::Later(
            async move {
                settle();
                reply.await
            }
            .boxed(),
        ),
        handled => handled,
    }
}
