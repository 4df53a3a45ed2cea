//! The one entry point of a role, for all endpoints (C1).

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::{Epoch, Error, v2};
use headwater_security::Wire;
use headwater_shard_log::ShardLog;
use tracing::{Instrument, Span, debug_span};
use uuid::Uuid;

use crate::memory::Account;
use crate::operation::Kind;
use crate::{Counters, HeadRun, Lookup, Operation, Read, Reply, compat};

/// When a request arrived, and from which connection.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Origin<'a> {
    /// Read from the clock after the request's last byte had arrived (R1).
    pub arrival: Instant,
    /// When the client stops waiting.
    pub deadline: Instant,
    /// The connection's memory.
    pub account: &'a Account,
    /// Whether this read caused the fetch of [`Service::prefetch`].
    pub has_fetched: bool,
}

impl<'a> Origin<'a> {
    /// An origin with these fields.
    pub fn new(arrival: Instant, deadline: Instant, account: &'a Account) -> Origin<'a> {
        Origin { arrival, deadline, account, has_fetched: false }
    }
}

/// The RW, as a role knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct WriteTarget {
    /// The cluster of both nodes.
    pub cluster_id: Uuid,
    /// The advertised address and the epoch of the RW to which an RO is attached; `None` on the RW.
    pub upstream: Option<(String, Epoch)>,
}

impl WriteTarget {
    /// A target with these fields.
    pub fn new(cluster_id: Uuid, upstream: Option<(String, Epoch)>) -> WriteTarget {
        WriteTarget { cluster_id, upstream }
    }
}

/// When and how a request gets its reply.
#[non_exhaustive]
pub enum Handled {
    /// An immediate reply.
    Now(Reply),
    /// A reply that arrives by the request's deadline.
    Later(BoxFuture<'static, Reply>),
    /// A stream of replies, for a watch.
    Stream(BoxStream<'static, Reply>),
    /// Long work that must end before the connection's next request starts, so that writes keep their order.
    Preparing(BoxFuture<'static, Handled>),
}

impl Handled {
    /// The reply to a request that a [`Service`] does not implement.
    pub fn unsupported() -> Handled {
        unsupported().into()
    }

    /// Waits for the reply; for a stream, the first one.
    pub async fn reply(self) -> Reply {
        match self.prepared().await {
            Handled::Now(reply) => reply,
            Handled::Later(reply) => reply.await,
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

    fn within(self, span: Span) -> Handled {
        match self {
            Handled::Later(reply) => Handled::Later(reply.instrument(span).boxed()),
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

/// The log, if `operation` would now block its thread behind a long commit. Wait until it is [ready](ShardLog::ready).
#[inline]
pub(crate) fn busy_log(log: Option<&Arc<ShardLog>>, operation: &Operation) -> Option<Arc<ShardLog>> {
    let blocks = |log: &ShardLog| match operation {
        Operation::Read(
            Read::Head { shard, .. } | Read::Scan { shard, .. } | Read::Tail { shard, .. },
            _,
        ) => log.is_fenced(shard.as_str()),
        Operation::Read(..) | Operation::Write(..) => true,
        // A watch waits in its stream.
        Operation::Watch { .. }
        | Operation::WatchPrefix { .. }
        | Operation::Feed { .. }
        | Operation::Status
        | Operation::LogEnd
        | Operation::Command(_) => false,
    };
    log.filter(|log| log.is_busy() && blocks(log)).cloned()
}

/// Whether [`traced`] opens spans.
pub(crate) fn is_traced() -> bool {
    tracing::span_enabled!(tracing::Level::DEBUG)
}

/// Handles a read or a write within a span that lasts until its reply.
#[inline]
pub(crate) fn traced(kind: Kind, handle: impl FnOnce() -> Handled) -> Handled {
    let span = match kind {
        Kind::Read => debug_span!("read"),
        Kind::Write => debug_span!("write"),
        Kind::Watch | Kind::Control => Span::none(),
    };
    let handled = span.in_scope(handle);
    if span.is_disabled() { handled } else { handled.within(span) }
}

/// The request handler of a role: the RW or an RO.
pub trait Service: Send + Sync + 'static {
    /// Handles an authorized request. Called on the connection's task, in its request order. Must not block.
    ///
    /// The default calls the deprecated methods.
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled {
        compat::handle_with_calls(self, operation, origin)
    }

    /// Which node executes writes. `None` while an RO is detached.
    fn write_target(&self) -> Option<WriteTarget> {
        None
    }

    /// The LSN from which the log's epochs have ids (E6), if any has.
    fn epoch_ids_since(&self) -> Option<headwater_protocol::Lsn> {
        None
    }

    /// Whether the strong reads that arrived at `arrival` should wait for [`Service::prefetch`] before they are
    /// handled.
    fn defers_strong_reads(&self, _arrival: Instant) -> bool {
        false
    }

    /// Fetches timestamps for reads that arrived together. The future ends by `deadline`, and returns whether they
    /// caused a fetch. The connection's other requests continue meanwhile.
    fn prefetch(
        &self,
        _reads: &mut dyn Iterator<Item = Lookup>,
        _deadline: Instant,
    ) -> BoxFuture<'static, bool> {
        async { false }.boxed()
    }

    /// Executes and counts `heads` if all shards are current at their consistency level. Otherwise, and by default,
    /// it does nothing, and each is [handled](Service::handle) alone.
    fn serve_heads(&self, _heads: &HeadRun<'_>) {}

    /// Ends a batch of requests, so that work such as a flush is done once for all of them.
    ///
    /// Must not block unless `may_block` is set, which means that at most one request waits for the caller.
    /// It may then block the caller's task, but not the other tasks of its thread. A flush on the caller's
    /// task saves thread wake-ups, and a hung disk still blocks only that connection.
    fn settle(&self, _may_block: bool) {}

    /// Takes over a replication connection. The stream is blocking, and the connection handshake is complete.
    fn attach(self: &Arc<Self>, stream: Wire);

    /// Like [`Service::attach`], for a user that may attach only embedded replicas. The default disconnects.
    fn attach_restricted(self: &Arc<Self>, _stream: Wire, _user: String) {}

    /// The role's request counters.
    fn counters(&self) -> &Arc<Counters>;

    /// The role's state, for [pins](ShardLog::pin). Without it, a long listing fails if its shards change.
    fn shard_log(&self) -> Option<&Arc<ShardLog>> {
        None
    }

    /// Handles a request of protocol version 1.
    #[deprecated(note = "the node calls `handle`")]
    #[allow(deprecated)]
    fn call(self: &Arc<Self>, _call: compat::Call) -> compat::Answer {
        compat::unsupported_call()
    }

    /// Handles a request that is new in protocol version 2.
    #[deprecated(note = "the node calls `handle`")]
    #[allow(deprecated)]
    fn call_v2(
        self: &Arc<Self>,
        _request: v2::Request,
        _arrival: Instant,
        _deadline: Instant,
    ) -> compat::AnswerV2 {
        compat::unsupported()
    }
}

#[cfg(test)]
mod tests;
