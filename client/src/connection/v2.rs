//! The [`Connection`] methods that need protocol version 2. They send nothing to an older node, and fail with an
//! error for which [`ClientError::is_upgrade_needed`] holds.

use std::slice;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::operation::v2 as operation;
use crate::{ClientError, Commit, Connection, Consistency, Heads, List, Lsn, Outcome};
use crate::{Scan, Seqno, ShardName, Truncated};

impl Connection {
    /// The protocol version that this connection negotiated.
    pub fn protocol_version(&self) -> u16 {
        self.0.shared.version
    }

    /// Applies all operations at one LSN if every condition holds, and none of them otherwise.
    pub async fn commit(&self, commit: &Commit, deadline: Duration) -> Result<Outcome, ClientError> {
        Ok(self.perform(operation::commit(commit, None), deadline).await?.0)
    }

    /// Removes all entries of a shard, and leaves a tombstone.
    pub async fn delete(&self, shard: &ShardName, deadline: Duration) -> Result<Truncated, ClientError> {
        Ok(self.perform(operation::delete(shard, None), deadline).await?.0)
    }

    /// Writes `data` at the seqno after a deleted shard's last head.
    pub async fn recreate(
        &self,
        shard: &ShardName,
        data: Bytes,
        deadline: Duration,
    ) -> Result<(Seqno, Lsn), ClientError> {
        let began = Instant::now();
        let bounds = self.bounds(slice::from_ref(shard), Consistency::Strong, deadline).await?;
        let recreate = operation::recreate(shard, operation::after_tombstone(&bounds)?, data, None);
        Ok(self.perform(recreate, deadline.saturating_sub(began.elapsed())).await?.0)
    }

    /// The bounds and head data of several shards at one LSN.
    pub async fn heads(
        &self,
        shards: &[ShardName],
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Heads, ClientError> {
        Ok(self.perform(operation::heads(shards, true, consistency), deadline).await?.0)
    }

    /// Like [`Connection::heads`], without the data.
    pub async fn bounds(
        &self,
        shards: &[ShardName],
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Heads, ClientError> {
        Ok(self.perform(operation::heads(shards, false, consistency), deadline).await?.0)
    }

    /// The last `limit` entries, ascending. `more` is set if the shard has earlier entries.
    pub async fn tail(
        &self,
        shard: &ShardName,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Scan, ClientError> {
        Ok(self.perform(operation::tail(shard, limit, consistency), deadline).await?.0)
    }

    /// Like [`Connection::shards`], with each shard's bounds and size.
    pub async fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<List, ClientError> {
        Ok(self.perform(operation::list(prefix, after, limit, false, consistency), deadline).await?.0)
    }

    /// Like [`Connection::list`], with the tombstones of deleted shards.
    pub async fn list_with_deleted(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<List, ClientError> {
        Ok(self.perform(operation::list(prefix, after, limit, true, consistency), deadline).await?.0)
    }
}
