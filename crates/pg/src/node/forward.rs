//! Sends a session's writes to the RW, whichever node that is (`pg_forward_writes`).
//!
//! A transaction reads on this node, and its commit carries the conditions under which those reads hold. The RW checks
//! them as it does for its own sessions.
//!
//! Invariant: a write goes only to an RW whose log continues the one from which its transaction has read. After a
//! failover that lost writes, the same seqnos could otherwise stand for other entries. The node has kept that log
//! ([`History`]), an RW accepts only an RO whose log it continues (E1), and no other epoch's RW gets the write.

use std::time::Instant;

use headwater_client::{Cas, Client, ClientError};
use headwater_forward::Forwarder;
use headwater_node::{Operation, Read, Reply, Write, WriteTarget};
use headwater_protocol::{CommitMode, Consistency, Error, ErrorKind, Lsn};

use super::{History, Node};
use crate::error::{SqlError, sqlstate};

/// What a session remembers for its forwarded writes.
#[derive(Default)]
pub(super) struct Forwarding {
    /// The log on which the last write was based.
    history: History,
    /// Whether the current transaction is based on `history` too.
    is_bound: bool,
    /// The LSN of the last forwarded write, until this node is known to have applied it.
    pub(super) unapplied: Option<Lsn>,
}

impl Node {
    /// Whether the session can write in any role.
    pub(crate) fn forwards(&self) -> bool {
        self.shared.forwarder.is_some()
    }

    /// Call it when no later write depends on what the session has read.
    pub(crate) fn unbind(&mut self) {
        self.forwarding.is_bound = false;
    }

    /// With forwarding, waits for an RW, and binds the transaction to the node's log. It must precede the reads of a
    /// statement that writes or locks.
    pub(crate) async fn bind(&mut self) -> Result<(), SqlError> {
        let Some(forwarder) = self.shared.forwarder.as_ref().filter(|_| !self.forwarding.is_bound) else {
            return Ok(());
        };
        Box::pin(self.target(forwarder, self.deadline(Instant::now()))).await?;
        if self.forwarding.history.check(self).is_err() {
            self.forwarding.history = History::of(self);
            self.catalog.invalidate();
        }
        self.forwarding.is_bound = true;
        Ok(())
    }

    async fn target(&self, forwarder: &Forwarder, deadline: Instant) -> Result<WriteTarget, SqlError> {
        self.wait(forwarder.target(deadline), false).await?.map_err(failure)
    }

    /// Executes a write on the RW, and on its successor if it certainly had no effect.
    pub(super) async fn forward(
        &mut self,
        forwarder: &Forwarder,
        write: Write,
        mode: Option<CommitMode>,
    ) -> Result<Reply, SqlError> {
        let deadline = self.deadline(Instant::now());
        loop {
            let target = self.target(forwarder, deadline).await?;
            // Checked second, so that the target is that of the same log.
            self.forwarding.history.check(self)?;
            let reply = match target.upstream {
                None => self.write_here(write.clone(), mode).await?,
                Some((_, epoch)) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    let send = |client: Client| {
                        send(client.in_epoch(epoch).with_commit(mode).with_deadline(left), &write)
                    };
                    match self.wait(forwarder.send(target, self.checked_bytes(&write)?, send), true).await? {
                        Ok(reply) => {
                            self.forwarding.unapplied = reply.lsn();
                            reply
                        }
                        Err(ClientError::Refused(error)) => error.into(),
                        Err(error) => return Err(failure(error)),
                    }
                }
            };
            if !matches!(reply, Reply::Error(Error::NotWritable { .. } | Error::Stopping)) {
                return Ok(reply);
            }
            self.wait(Forwarder::pause(deadline), false).await?.map_err(failure)?;
        }
    }

    /// The size of a write. It fails for one that this node would reject as the RW.
    fn checked_bytes(&self, write: &Write) -> Result<usize, Error> {
        let bytes_max = self.shared.entry_bytes_max;
        match write {
            Write::CompareAndSet { data, .. } if data.len() > bytes_max => Err(Error::InvalidArgument(
                format!("the entry has {} bytes, but entry_bytes_max is {bytes_max}", data.len()),
            )),
            Write::CompareAndSet { shard, data, .. } => Ok(shard.as_str().len() + data.len()),
            Write::Commit(commit) => commit.check(bytes_max).map(|()| commit.bytes()),
            other => unreachable!("SQL makes no such write: {other:?}"),
        }
    }

    /// Waits until this node has applied `lsn`, so that a weak read sees the session's own writes, as on the RW.
    pub(super) async fn apply_forwarded(&mut self, lsn: Lsn) -> Result<(), SqlError> {
        let barrier = || Read::Heads { shards: Vec::new(), with_data: false };
        self.ask(|| Operation::Read(barrier(), Consistency::AtLeast(lsn))).await?;
        self.forwarding.unapplied = None;
        Ok(())
    }
}

async fn send(client: Client, write: &Write) -> Result<Reply, ClientError> {
    Ok(match write {
        Write::CompareAndSet { shard, expected, data } => {
            match client.compare_and_set(shard, *expected, data.clone()).await? {
                Cas::Committed(seqno, lsn) => Reply::Committed { seqno, lsn },
                Cas::Mismatch { head, lsn } => Reply::Mismatch { head, lsn },
            }
        }
        Write::Commit(commit) => Reply::Commit(client.commit(commit).await?),
        other => unreachable!("SQL makes no such write: {other:?}"),
    })
}

fn failure(error: ClientError) -> SqlError {
    match error {
        ClientError::Refused(error) => error.into(),
        _ if error.kind() == ErrorKind::Indeterminate => Error::Unknown(error.to_string()).into(),
        _ if error.is_upgrade_needed() => SqlError::new(sqlstate::WRONG_STATE, error.to_string()),
        ClientError::InvalidArgument(why) => Error::InvalidArgument(why).into(),
        _ => SqlError::new(sqlstate::RETRY, format!("cannot forward the write to the primary (RW): {error}"))
            .hint("Nothing was written. Retry the transaction."),
    }
}
