//! The [`Connection`] reads of several shards' bounds and heads.

use std::time::Duration;

use crate::operation::shard_info as operation;
use crate::{ClientError, Connection, Consistency, Heads, List, ShardName};

impl Connection {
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
