//! The [`Connection`] writes that are atomic commits.

use std::time::Duration;

use crate::operation::commit as operation;
use crate::{ClientError, Commit, Connection, Outcome, ShardName, Truncated};

impl Connection {
    /// Applies all operations at one LSN if every condition holds, and none of them otherwise.
    pub async fn commit(&self, commit: &Commit, deadline: Duration) -> Result<Outcome, ClientError> {
        Ok(self.perform(operation::commit(commit, None), deadline).await?.0)
    }

    /// Removes all entries of a shard, and leaves a tombstone.
    pub async fn delete(&self, shard: &ShardName, deadline: Duration) -> Result<Truncated, ClientError> {
        Ok(self.perform(operation::delete(shard, None), deadline).await?.0)
    }
}
