//! A session's access to the node: its gate, timeouts and cancellation.

mod catalog;
mod forward;
mod instance;
mod requests;
mod search;

pub(crate) use catalog::CatalogCache;
pub(crate) use instance::LogInstance;
pub(crate) use requests::{State, number_of, seqno_of};

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::Connection;
use headwater_forward::Forwarder;
use headwater_node::memory::Account;
use headwater_node::{Admitted, Current, Gate, Operation, Origin, Read, Reply, Stop, Write};
use headwater_protocol::commit::Commit;
use headwater_protocol::status::{NodeStatus, Role as NodeRole};
use headwater_protocol::text::Name;
use headwater_protocol::{CommitMode, Consistency, Error, Lsn};
use headwater_security::{Identity, Role};
use parking_lot::Mutex;

use crate::cancel::{Cancel, cancelled};
use crate::catalog::SharedCatalog;
use crate::error::{Cause, SqlError, sqlstate};
use crate::settings::{Settings, SynchronousCommit};
use forward::Forwarding;

/// How long the RW may take to report its PostgreSQL address.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);

/// What all sessions of a listener share.
pub(crate) struct Shared {
    pub(crate) current: Current,
    /// For the requests that the endpoint makes for itself.
    pub(crate) internal: Gate,
    pub(crate) stop: Stop,
    /// The node's credentials for other nodes.
    pub(crate) identity: Identity,
    /// How long a request may take.
    pub(crate) deadline: Duration,
    /// The limit on an entry, and on a commit.
    pub(crate) entry_bytes_max: usize,
    /// The RW's native and PostgreSQL addresses, as last seen.
    pub(crate) rw: Mutex<Option<(String, String)>>,
    /// `None` if an RO rejects writes.
    pub(crate) forwarder: Option<Arc<Forwarder>>,
    pub(crate) updates: UpdateQueues,
    pub(crate) catalog: SharedCatalog,
}

/// Queues autocommit updates of the same row, so that none starves in retries. Correctness does not depend on it.
#[derive(Default)]
pub(crate) struct UpdateQueues {
    hasher: RandomState,
    queues: [tokio::sync::Mutex<()>; 32],
}

impl UpdateQueues {
    pub(crate) fn of(&self, key: &[u8]) -> &tokio::sync::Mutex<()> {
        &self.queues[self.hasher.hash_one(key) as usize % self.queues.len()]
    }
}

/// Whose permissions a request has.
#[derive(Clone, Copy)]
enum Sender {
    User,
    /// Full access. The client must not see any shard in the reply.
    Endpoint,
}

/// The node, as one session uses it.
pub(crate) struct Node {
    pub(crate) shared: Arc<Shared>,
    /// The connection's memory.
    pub(crate) account: Account,
    pub(crate) gate: Gate,
    pub(crate) cancel: Cancel,
    pub(crate) catalog: CatalogCache,
    /// The newest LSN that any response reflected.
    pub(crate) lsn: Lsn,
    /// Whether the node was the RW when last seen.
    pub(crate) is_rw: bool,
    /// Ends the RW role in which the client learned that it can write here. The session ends with that role, since a
    /// connection pool would otherwise keep using it instead of finding the new RW.
    pub(crate) rw_role: Option<Stop>,
    /// When `statement_timeout` ends the current statement.
    expires: Option<Instant>,
    synchronous_commit: SynchronousCommit,
    forwarding: Forwarding,
}

impl Node {
    pub(crate) fn new(shared: Arc<Shared>, gate: Gate, cancel: Cancel, database: String) -> Node {
        Node {
            shared,
            account: gate.account().clone(),
            gate: gate.for_sql(),
            cancel,
            catalog: CatalogCache::new(database),
            lsn: Lsn::ZERO,
            is_rw: false,
            rw_role: None,
            expires: None,
            synchronous_commit: SynchronousCommit::On,
            forwarding: Forwarding::default(),
        }
    }

    /// The signal that ends the session.
    pub(crate) fn stop(&self) -> &Stop {
        self.rw_role.as_ref().unwrap_or(&self.shared.stop)
    }

    /// Whether the session must end: at that signal, or because the node is closing this connection.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stop().is_stopped() || self.account.close_reason().is_some()
    }

    /// Fails if the node is closing this connection. One message can run for long, or wait for more input.
    fn check_open(&self) -> Result<(), SqlError> {
        self.account.close_reason().map_or(Ok(()), |_| Err(self.stopping()))
    }

    /// The error for [`Node::is_stopping`].
    pub(crate) fn stopping(&self) -> SqlError {
        if self.shared.stop.is_stopped() {
            return SqlError::new(sqlstate::STOPPING, "terminating connection due to administrator command");
        }
        if let Some(reason) = self.account.close_reason() {
            return SqlError::new(sqlstate::STOPPING, format!("terminating connection because {reason}"));
        }
        SqlError::new(
            sqlstate::STOPPING,
            "terminating connection because the node is no longer the primary (RW)",
        )
        .hint("Reconnect to find the new RW.")
    }

    /// Whether the node rejects writes, for the client's information. If it accepts them only because it is the RW, the
    /// session now depends on that role.
    pub(crate) async fn is_read_only(&mut self) -> Result<bool, SqlError> {
        // Taken first, so that it is never that of a later role than the status.
        let role = self.shared.current.role_stop();
        self.is_rw = self.status().await?.role == NodeRole::Rw;
        if self.forwards() {
            return Ok(false);
        }
        if self.is_rw && self.rw_role.is_none() {
            self.rw_role = role.or_else(|| self.shared.current.role_stop());
        }
        Ok(!self.is_rw)
    }

    /// Applies the session's settings to the requests of a statement that starts now.
    pub(crate) fn start_statement(&mut self, settings: &Settings) {
        self.expires = settings.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        self.synchronous_commit = settings.synchronous_commit;
    }

    /// The deadline of a request that starts at `now`.
    pub(crate) fn deadline(&self, now: Instant) -> Instant {
        let deadline = now + self.shared.deadline;
        self.expires.map_or(deadline, |expires| expires.min(deadline))
    }

    /// Fails if the statement was cancelled or has timed out.
    pub(crate) fn check_interrupts(&self) -> Result<(), SqlError> {
        if self.expires.is_some_and(|expires| expires <= Instant::now()) {
            return Err(timed_out());
        }
        self.cancel.check()
    }

    /// Checks that the user has `role` for the shard, or for all shards with the prefix.
    ///
    /// This only makes a statement fail early: the gate checks every request, but a transaction's writes reach it at
    /// `COMMIT`.
    pub(crate) fn permit(&self, role: Role, name: &str) -> Result<(), SqlError> {
        self.permit_role(role)?;
        Ok(self.gate.user().require(role, name)?)
    }

    /// Checks only the role, for a statement whose shards are not known yet.
    pub(crate) fn permit_role(&self, role: Role) -> Result<(), SqlError> {
        self.check_open()?;
        if self.gate.user().role >= role {
            return Ok(());
        }
        let (user, granted, needed) =
            (Name(&self.gate.user().name), self.gate.user().role.name(), role.name());
        Err(Error::Denied(format!(
            "user {user} has the role {granted}, but this statement requires {needed}"
        ))
        .into())
    }

    fn origin(&self) -> Origin<'_> {
        let arrival = Instant::now();
        Origin::new(arrival, self.deadline(arrival), &self.account)
    }

    /// Executes a read. The reply is never an error.
    async fn read(
        &mut self,
        sender: Sender,
        read: impl Fn() -> Read,
        mut level: Consistency,
    ) -> Result<Reply, SqlError> {
        loop {
            let reply = self.ask(sender, || Operation::Read(read(), level)).await?;
            let has_own_writes = reply.lsn().is_none_or(|lsn| lsn >= self.forwarding.written);
            if has_own_writes || level == Consistency::Strong {
                return Ok(reply);
            }
            // Not `AtLeast`: after a failover that has lost that write, the log may never reach its LSN.
            level = Consistency::Strong;
        }
    }

    /// Executes a request that writes nothing, if necessary in the node's next role.
    async fn ask(&mut self, sender: Sender, operation: impl Fn() -> Operation) -> Result<Reply, SqlError> {
        let origin = self.origin();
        let gate = match sender {
            Sender::User => &self.gate,
            Sender::Endpoint => &self.shared.internal,
        };
        let reply = loop {
            let reply = self.shared.current.call_across_roles(gate, &operation, origin, self.stop());
            let reply = self.wait(reply, false).await?;
            // An RW rejects strong reads at once while it lacks a lease. With forwarding, the client has no better node.
            let is_behind = |error: &Error| matches!(error, Error::ReplicaBehind { .. });
            let may_recover = self.forwards() && reply.error().is_some_and(is_behind);
            if !may_recover || self.wait(Box::pin(Forwarder::pause(origin.deadline)), false).await?.is_err() {
                break reply;
            }
        };
        match reply {
            Reply::Error(Error::Stopping) if self.is_stopping() => Err(self.stopping()),
            reply => self.accept(reply).await,
        }
    }

    /// Executes a commit. The reply is never an error.
    async fn write(&mut self, commit: Commit, mode: Option<CommitMode>) -> Result<Reply, SqlError> {
        let reply = match self.shared.forwarder.clone() {
            Some(forwarder) => Box::pin(self.forward(&forwarder, commit, mode)).await?,
            None => self.write_here(self.admit(commit, mode).await?).await?,
        };
        self.accept(reply).await
    }

    async fn admit(&self, commit: Commit, mode: Option<CommitMode>) -> Result<Admitted, SqlError> {
        match self.shared.current.admit(&self.gate, Operation::Write(Write::Commit(commit), mode)).await {
            Err(Error::Stopping) => Err(self.stopping()),
            admitted => Ok(admitted?),
        }
    }

    async fn write_here(&self, write: Admitted) -> Result<Reply, SqlError> {
        self.wait(self.shared.current.serve(write, self.origin()), true).await
    }

    async fn accept(&mut self, reply: Reply) -> Result<Reply, SqlError> {
        match reply {
            Reply::Error(error) => Err(self.failure(error).await),
            reply => {
                self.lsn = self.lsn.max(reply.lsn().unwrap_or_default());
                Ok(reply)
            }
        }
    }

    /// Waits for a response. Nothing interrupts a write, which may have happened; it ends by its deadline.
    pub(crate) async fn wait<T>(
        &self,
        response: impl Future<Output = T>,
        is_write: bool,
    ) -> Result<T, SqlError> {
        if is_write {
            let response = response.await;
            // Reads that follow on its behalf must not fail, as if nothing had been written.
            self.cancel.forget();
            return Ok(response);
        }
        // Responses that are ready at once would never reach the other branches.
        self.check_interrupts()?;
        tokio::select! {
            biased;
            response = response => Ok(response),
            () = self.cancel.requested() => Err(cancelled()),
            () = self.stop().stopped() => Err(self.stopping()),
            _ = self.account.closed() => Err(self.stopping()),
        }
    }

    pub(crate) async fn status(&mut self) -> Result<NodeStatus, SqlError> {
        match self.ask(Sender::Endpoint, || Operation::Status).await? {
            Reply::Status(json) => NodeStatus::from_json(&json).map_err(|error| {
                SqlError::new(sqlstate::CANNOT_CONNECT_NOW, format!("invalid node status: {error}"))
            }),
            other => unreachable!("unexpected response to a status request: {other:?}"),
        }
    }

    /// Converts an error. On an RO, it adds the RW's PostgreSQL address.
    async fn failure(&self, error: Error) -> SqlError {
        let Error::NotWritable { rw } = error else { return error.into() };
        let error =
            SqlError::new(sqlstate::READ_ONLY, "cannot write on a read-only node").cause(Cause::NotRw);
        if rw.is_empty() {
            return error.hint("This node does not know the primary (RW) yet. Retry later.");
        }
        let known = self.shared.rw.lock().clone().filter(|(native, _)| *native == rw).map(|(_, pg)| pg);
        let pg = match known {
            Some(pg) => Some(pg),
            // Boxed, or the future of every request would have its size.
            None => Box::pin(look_up(&rw, &self.shared.identity)).await,
        };
        match pg {
            Some(pg) => {
                let hint = format!("The primary (RW) accepts PostgreSQL connections at {pg}.");
                *self.shared.rw.lock() = Some((rw, pg));
                error.hint(hint)
            }
            None => error.hint(format!("The primary (RW) is at {rw} (its native address).")),
        }
    }
}

async fn look_up(rw: &str, identity: &Identity) -> Option<String> {
    let connection = Connection::open_as(identity, rw, LOOK_UP_MAX).await.ok()?;
    connection.status(LOOK_UP_MAX).await.ok()?.doors.pg
}

pub(crate) fn timed_out() -> SqlError {
    SqlError::new(sqlstate::CANCELLED, "canceling statement due to statement timeout")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cancel_during_a_write_does_not_affect_later_reads() {
        let shared = Shared {
            current: Current::default(),
            internal: Gate::internal(),
            stop: Stop::default(),
            identity: Identity::default(),
            deadline: Duration::from_secs(10),
            entry_bytes_max: 0,
            rw: Mutex::default(),
            forwarder: None,
            updates: UpdateQueues::default(),
            catalog: SharedCatalog::default(),
        };
        let mut node = Node::new(Arc::new(shared), Gate::internal(), Cancel::default(), String::new());
        node.cancel.request();
        // The node has no role.
        node.write(Commit::new(), None).await.unwrap_err();
        node.cancel.check().unwrap();
    }
}
