//! Executes one request's operations: authorizes them, and passes them to this node's role or to the RW.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::HeaderMap;
use headwater_client::{Client, ClientError, Commit, Outcome};
use headwater_node::{Operation, Origin, Read, Reply, Sliced, Write, reserved};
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
        Metas::split(
            self.api.current.call(self.authorize(Operation::Read(read, consistency))?, self.origin()).await,
        )
    }

    pub(super) async fn commit(&self, commit: &Commit) -> Result<Outcome, ClientError> {
        commit.check(self.api.options.entry_bytes_max)?;
        let write = || Write::Commit(commit.clone());
        match self.write_here(write()).await? {
            Some(outcome) => Ok(outcome),
            None => self.client_for(write())?.commit(commit).await,
        }
    }

    /// Executes a write if this node is the RW. After `None`, nothing was written.
    pub(super) async fn write_here(&self, write: Write) -> Result<Option<Outcome>, Error> {
        if !self.api.current.is_writable() {
            return Ok(None);
        }
        let operation = self.authorize(Operation::Write(write, self.mode))?;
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
            Ok(Reply::Commit(outcome)) => Ok(Some(outcome)),
            Ok(Reply::Error(Error::NotWritable { .. } | Error::Stopping)) => Ok(None),
            Ok(Reply::Error(error)) => Err(error),
            _ => Err(Error::Unknown("the write ended without a result".into())),
        }
    }

    /// A client that finds the RW. P4: it has full access, so it is handed out only for a `write` that the user may make.
    pub(super) fn client_for(&self, write: Write) -> Result<Client, Error> {
        self.authorize(Operation::Write(write, self.mode))?;
        if self.api.stop.is_stopped() {
            return Err(Error::Stopping);
        }
        Ok(self.api.rw.session().with_commit(self.mode).with_deadline(self.time_left()))
    }
}
