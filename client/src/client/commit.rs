//! The [`Client`] writes that are atomic commits.

use crate::operation::commit as operation;
use crate::{Client, ClientError, Commit, Outcome, ShardName, Truncated};

impl Client {
    /// Applies all operations at one LSN if every condition holds, and none of them otherwise.
    ///
    /// A commit that exceeds the [limits](Commit::check) of every node is not sent. After an indeterminate error,
    /// a commit is safe to repeat if its own operations falsify one of its conditions.
    pub async fn commit(&self, commit: &Commit) -> Result<Outcome, ClientError> {
        self.write_once(operation::commit(commit, self.commit), self.expiry()).await
    }

    /// Removes all entries of a shard. Later writes fail until the shard is [recreated](Client::recreate).
    ///
    /// Deleting a deleted shard removes nothing. For a conditional deletion, use [`Client::commit`].
    pub async fn delete(&self, shard: &ShardName) -> Result<Truncated, ClientError> {
        self.write_once(operation::delete(shard, self.commit), self.expiry()).await
    }
}
