//! Executes one request's operations: authorizes them, and passes them to this node's role or to the RW.

mod write;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use headwater_node::{Operation, Origin, Read, Reply};
use headwater_protocol::{CommitMode, Consistency, EntryMeta, Error, PackedMeta, ShardName};

use super::idempotency::IdempotencyKey;
use super::{Api, Caller};

/// A request that has arrived completely.
pub(super) struct Call {
    pub(super) api: Arc<Api>,
    pub(super) caller: Caller,
    pub(super) headers: HeaderMap,
    pub(super) key: Option<Arc<IdempotencyKey>>,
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

    pub(super) fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.arrival.elapsed())
    }

    pub(super) fn authorize(&self, mut operation: Operation) -> Result<Operation, Error> {
        if let Some(login) = &self.caller.login {
            operation.authorize(&login.user).map_err(|error| self.api.current.count(error))?;
        }
        Ok(operation)
    }

    pub(super) async fn read(&self, read: Read) -> Result<(Reply, Metas), Error> {
        self.read_at(read, self.consistency).await
    }

    pub(super) async fn read_at(
        &self,
        read: Read,
        consistency: Consistency,
    ) -> Result<(Reply, Metas), Error> {
        let Operation::Read(read, _) = self.authorize(Operation::Read(read, consistency))? else {
            unreachable!("authorization only narrows a read");
        };
        let operation = || Operation::Read(read.clone(), consistency);
        Metas::split(self.api.current.call_across_roles(operation, self.origin(), &self.api.stop).await)
    }
}
