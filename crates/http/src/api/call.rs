//! Executes one request's operations: authorizes them, and passes them to this node's role or to the RW.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use headwater_client::{Client, ClientError, Commit, Outcome};
use headwater_forward::Forwarder;
use headwater_node::{Operation, Origin, Read, Reply, Sliced, Write, WriteTarget, reserved};
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{CommitMode, Consistency, EntryMeta, Error, PackedMeta, ShardName};

use super::{Api, Caller};

/// A request that has arrived completely.
pub(super) struct Call {
    pub(super) api: Arc<Api>,
    pub(super) caller: Caller,
    pub(super) headers: HeaderMap,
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

    pub(super) async fn commit(&self, commit: &Commit) -> Result<Outcome, ClientError> {
        commit.check(self.api.options.entry_bytes_max)?;
        let forward = |client: Client| async move { client.commit(commit).await };
        self.write(|| Write::Commit(commit.clone()), Some(|outcome| outcome), forward).await
    }

    /// Waits until the role knows the RW. If that is this node, it executes `write`, and `local` converts the outcome.
    /// Otherwise, or without `local`, it calls `forward`.
    ///
    /// P4: that client has full access, so `forward` may touch only the shards of `write`, which is authorized first.
    pub(super) async fn write<T, F>(
        &self,
        write: impl Fn() -> Write,
        local: Option<fn(Outcome) -> T>,
        forward: impl FnOnce(Client) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let deadline = self.origin().deadline;
        loop {
            let operation = self.authorize(Operation::Write(write(), self.mode))?;
            match (self.api.forwarder.target(deadline).await?, local) {
                (WriteTarget { upstream: None, .. }, Some(local)) => match self.write_here(operation).await {
                    // The RW is stepping down, and has written nothing.
                    Err(Error::NotWritable { .. } | Error::Stopping) => Forwarder::pause(deadline).await?,
                    result => return Ok(local(result?)),
                },
                (target, _) => {
                    let bytes = match operation {
                        Operation::Write(Write::Commit(commit), _) => commit.bytes(),
                        _ => SHARD_NAME_BYTES_MAX,
                    };
                    let send = |client: Client| {
                        forward(client.with_commit(self.mode).with_deadline(self.time_left()))
                    };
                    return Box::pin(self.api.forwarder.send(target, bytes, send)).await;
                }
            }
        }
    }

    async fn write_here(&self, operation: Operation) -> Result<Outcome, Error> {
        if let Operation::Write(write, _) = &operation
            && reserved::is_affected(write)
        {
            reserved::check(write, self.api.memory.plan()).await?;
        }
        let (api, account, peer) = (self.api.clone(), self.caller.account.clone(), self.caller.peer.clone());
        let Origin { arrival, deadline, .. } = self.origin();
        // A disconnect cancels the request, which must not happen between an append and the start of its flush. The
        // task keeps the connection's permit, so their number is bounded.
        let task = tokio::spawn(Sliced::new(async move {
            let _permit = peer;
            api.current.call(operation, Origin::new(arrival, deadline, &account)).await
        }));
        match task.await {
            Ok(Reply::Commit(outcome)) => Ok(outcome),
            Ok(Reply::Error(error)) => Err(error),
            _ => Err(Error::Unknown("the write ended without a result".into())),
        }
    }
}
