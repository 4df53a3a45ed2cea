//! The one entry point of a role, for all endpoints (C1).

use std::num::NonZero;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use headwater_protocol::Epoch;
use headwater_security::Wire;
use headwater_shard_log::ShardLog;
use uuid::Uuid;

use crate::{Admitted, Counters, Handled, HeadRun, Lookup, Operation, Origin};

/// The RW, as a role knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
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

/// Sends the writes of native clients to the RW. Only a higher crate can, because it needs the client library.
pub trait Forward: Send + Sync {
    /// Starts a write, or a request for the log's end, that an RO has admitted. Must not block.
    fn start(self: Arc<Self>, admitted: Admitted, origin: Origin<'_>) -> Handled;
}

/// The request handler of a role: the RW or an RO.
pub trait Service: Send + Sync + 'static {
    /// Handles an admitted request. Called on the connection's task, in its request order. Must not block.
    fn handle(self: &Arc<Self>, operation: Operation, origin: Origin<'_>) -> Handled;

    /// Which node executes writes. `None` while an RO is detached.
    fn write_target(&self) -> Option<WriteTarget> {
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

    /// Fetches timestamps, or on the RW a confirmation, for reads that arrived together. The future ends by `deadline`, and returns
    /// whether they caused a fetch. The connection's other requests continue meanwhile.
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
}
