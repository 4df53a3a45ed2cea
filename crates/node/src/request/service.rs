//! The one entry point of a role, for all endpoints (C1).

use std::num::NonZero;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use headwater_protocol::{Epoch, v2};
use headwater_security::Wire;
use headwater_shard_log::ShardLog;
use uuid::Uuid;

use crate::compat::calls;
use crate::{Counters, Handled, HeadRun, Lookup, Operation, Origin};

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

/// The request handler of a role: the RW or an RO.
pub trait Service: Send + Sync + 'static {
    /// Handles an admitted request. Called on the connection's task, in its request order. Must not block.
    ///
    /// The default calls the deprecated methods.
    #[allow(deprecated)]
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled {
        let (service, call_v2) =
            (self.clone(), |request| self.call_v2(request, origin.arrival, origin.deadline));
        calls::handle(operation, origin, |call| self.call(call), call_v2, move || service.settle(false))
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

    /// The number of the next timestamp fetch. It and all later ones serve the reads that have arrived so far (R1).
    fn next_fetch(&self) -> Option<NonZero<u64>> {
        None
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
    fn call(self: &Arc<Self>, _call: calls::Call) -> calls::Answer {
        calls::unsupported_call()
    }

    /// Handles a request that is new in protocol version 2.
    #[deprecated(note = "the node calls `handle`")]
    #[allow(deprecated)]
    fn call_v2(
        self: &Arc<Self>,
        _request: v2::Request,
        _arrival: Instant,
        _deadline: Instant,
    ) -> calls::AnswerV2 {
        calls::unsupported()
    }
}
