//! What a role knows of a request's sender, and how it returns the reply.

use std::num::NonZero;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::Error;
use tracing::{Instrument, Span};

use crate::memory::Account;
use crate::{Acknowledger, Reply, Uncommitted};

/// When a request arrived, and from which connection.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    /// Read from the clock after the request's last byte had arrived (R1).
    pub arrival: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// The connection's memory.
    pub account: &'a Account,
    /// Whether this read caused the fetch of [`Service::prefetch`](crate::Service::prefetch).
    pub has_fetched: bool,
    /// If it has waited for a fetch: [`Service::next_fetch`](crate::Service::next_fetch) after its arrival.
    pub fetch: Option<NonZero<u64>>,
}

impl<'a> Origin<'a> {
    /// An origin with these fields.
    pub fn new(arrival: Instant, deadline: Instant, account: &'a Account) -> Origin<'a> {
        Origin { arrival, deadline, account, has_fetched: false, fetch: None }
    }
}

/// When and how a request gets its reply.
pub enum Handled {
    /// An immediate reply.
    Now(Reply),
    /// A reply that arrives by the request's deadline.
    Later(BoxFuture<'static, Reply>),
    /// A stream of replies, for a watch.
    Stream(BoxStream<'static, Reply>),
    /// Long work that must end before the connection's next request starts, so that writes keep their order.
    Preparing(BoxFuture<'static, Handled>),
    /// Like [`Handled::Later`], for a write that can share its wait with the connection's other writes.
    Committing(Uncommitted, Arc<dyn Acknowledger>),
}

impl Handled {
    /// Waits for the reply; for a stream, the first one.
    pub async fn reply(self) -> Reply {
        match self.prepared().await {
            Handled::Now(reply) => reply,
            Handled::Later(reply) => reply.await,
            Handled::Committing(write, acknowledger) => acknowledger.acknowledge(write).await,
            Handled::Stream(mut replies) => replies.next().await.unwrap_or(Reply::WatchEnded),
            Handled::Preparing(_) => unreachable!("it is prepared"),
        }
    }

    /// Waits until the request is no longer [`Handled::Preparing`].
    pub(crate) async fn prepared(mut self) -> Handled {
        while let Handled::Preparing(prepared) = self {
            self = prepared.await;
        }
        self
    }

    pub(super) fn within(self, span: Span) -> Handled {
        match self {
            Handled::Later(reply) => Handled::Later(reply.instrument(span).boxed()),
            Handled::Committing(write, acknowledger) => {
                Handled::Later(acknowledger.acknowledge(write)).within(span)
            }
            Handled::Preparing(prepared) => Handled::Preparing(
                prepared.instrument(span.clone()).map(|handled| handled.within(span)).boxed(),
            ),
            handled => handled,
        }
    }
}

impl From<Error> for Handled {
    fn from(error: Error) -> Handled {
        Handled::Now(Reply::Error(error))
    }
}

pub(crate) fn unsupported() -> Error {
    Error::InvalidArgument("this node does not support the request".into())
}
