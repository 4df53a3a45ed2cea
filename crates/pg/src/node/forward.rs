//! Sends a session's writes to the RW, whichever node that is (`pg_forward_writes`).
//!
//! A transaction reads on this node, and its commit carries the conditions under which those reads hold. The RW checks
//! them as it does for its own sessions.
//!
//! Invariant: a write goes only to an RW whose log continues the one from which its transaction has read. After a
//! failover that lost writes, the same seqnos could otherwise stand for other entries. The node has kept that log
//! ([`LogInstance`]), an RW accepts only an RO whose log it continues (E1), and no other epoch's RW gets the write.

use std::time::Instant;

use headwater_client::ClientError;
use headwater_forward::Forwarder;
use headwater_node::{Reply, WriteTarget};
use headwater_protocol::commit::Commit;
use headwater_protocol::{CommitMode, Error, ErrorKind, Lsn};

use super::{LogInstance, Node};
use crate::error::{SqlError, sqlstate};

/// What a session remembers for its forwarded writes.
#[derive(Default)]
pub(super) struct Forwarding {
    /// The log on which the last write was based.
    instance: LogInstance,
    /// Whether the current transaction is based on `instance` too.
    is_bound: bool,
    /// The highest LSN in a response to a write. This node may not have applied it, even if it was the RW then.
    pub(super) written: Lsn,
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
        if self.forwarding.instance.check(self).is_err() {
            self.forwarding.instance = LogInstance::of(self);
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
        mut commit: Commit,
        mode: Option<CommitMode>,
    ) -> Result<Reply, SqlError> {
        let deadline = self.deadline(Instant::now());
        loop {
            let target = self.target(forwarder, deadline).await?;
            let write = self.admit(copy_within_charge(&mut commit), mode).await?;
            // Checked last, so that the target is that of the same log.
            self.forwarding.instance.check(self)?;
            let reply = match target.upstream {
                None => self.write_here(write).await?,
                Some((_, epoch)) => {
                    // This node would reject it as the RW too.
                    commit.check(self.shared.entry_bytes_max)?;
                    match self.wait(forwarder.send(&write, target, Some(epoch), deadline), true).await? {
                        Ok((outcome, _)) => Reply::Commit(outcome),
                        Err(
                            ClientError::Refused(error) | ClientError::ShardDeleted { refusal: error, .. },
                        ) => error.into(),
                        Err(error) => return Err(failure(error)),
                    }
                }
            };
            if !matches!(reply, Reply::Error(Error::NotWritable { .. } | Error::Stopping)) {
                self.forwarding.written = self.forwarding.written.max(reply.lsn().unwrap_or_default());
                return Ok(reply);
            }
            self.wait(Forwarder::pause(deadline), false).await?.map_err(failure)?;
        }
    }
}

/// C4: a transaction is charged two slots for each condition and operation. The copy takes the place of the lists' spare
/// capacity, and shares their shard names and data.
fn copy_within_charge(commit: &mut Commit) -> Commit {
    commit.conditions.shrink_to_fit();
    commit.operations.shrink_to_fit();
    commit.clone()
}

fn failure(error: ClientError) -> SqlError {
    match error {
        ClientError::Refused(error) | ClientError::ShardDeleted { refusal: error, .. } => error.into(),
        _ if error.kind() == ErrorKind::Indeterminate => Error::Unknown(error.to_string()).into(),
        ClientError::InvalidArgument(why) => Error::InvalidArgument(why).into(),
        _ => SqlError::new(sqlstate::RETRY, format!("cannot forward the write to the primary (RW): {error}"))
            .hint("Nothing was written. Retry the transaction."),
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::ShardName;
    use headwater_protocol::commit::{Condition, Operation};

    use super::*;

    #[test]
    fn c4_a_commit_and_its_copy_take_two_slots_per_item() {
        // The lists have just doubled.
        const ITEMS: usize = 1025;
        let (mut commit, shard) = (Commit::new(), ShardName::new("s").unwrap());
        for _ in 0..ITEMS {
            commit.conditions.push(Condition::Head { shard: shard.clone(), expected: None });
            commit.operations.push(Operation::Delete { shard: shard.clone() });
        }
        let copy = copy_within_charge(&mut commit);
        assert_eq!(copy, commit);
        assert_eq!(commit.conditions.capacity() + copy.conditions.capacity(), 2 * ITEMS);
        assert_eq!(commit.operations.capacity() + copy.operations.capacity(), 2 * ITEMS);
    }
}
