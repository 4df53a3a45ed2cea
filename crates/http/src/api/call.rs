//! Executes one request's operations: passes them through its gate to this node's role or to the RW.

mod write;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use headwater_node::{Admitted, Gate, Operation, Origin, Read, Reply};
use headwater_protocol::request_id::RequestId;
use headwater_protocol::{CommitMode, Consistency, EntryMeta, Error, PackedMeta, ShardName};

use super::state::{ApiState, Caller};

/// A request that has arrived completely.
pub(super) struct Call {
    pub(super) api: Arc<ApiState>,
    pub(super) caller: Caller,
    pub(super) gate: Gate,
    pub(super) headers: HeaderMap,
    pub(super) key: Option<RequestId>,
    /// Set if and only if the route's path has a shard.
    pub(super) shard: Option<ShardName>,
    pub(super) consistency: Consistency,
    pub(super) mode: Option<CommitMode>,
    pub(super) timeout: Duration,
    /// Read from the clock after the request's last byte (R1).
    pub(super) arrival: Instant,
}

/// The metadata of a reply's entries.
pub(super) struct Metas(Vec<PackedMeta>);

impl Metas {
    pub(super) fn split(reply: Reply) -> Result<(Reply, Metas), Error> {
        match reply.split_meta() {
            (Reply::Error(error), _) => Err(error),
            (reply, metas) => Ok((reply, Metas(metas))),
        }
    }

    pub(super) fn get(&self, index: usize) -> Option<EntryMeta> {
        self.0.get(index)?.get()
    }
}

impl Call {
    pub(super) fn shard(&self) -> &ShardName {
        self.shard.as_ref().expect("the route has a shard")
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin::new(self.arrival, self.arrival + self.timeout, &self.caller.account)
    }

    pub(super) async fn admit(&self, operation: Operation) -> Result<Admitted, Error> {
        self.api.current.admit(&self.gate, operation).await
    }

    pub(super) async fn read(&self, read: Read) -> Result<(Reply, Metas), Error> {
        self.read_at(read, self.consistency).await
    }

    pub(super) async fn read_at(
        &self,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Reply, Metas), Error> {
        let operation = || Operation::Read(read.clone(), consistency);
        Metas::split(
            self.api.current.call_across_roles(&self.gate, operation, self.origin(), &self.api.stop).await,
        )
    }
}
