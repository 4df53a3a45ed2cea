//! The [`Client`] reads of several shards' bounds and heads.

use crate::operation::shard_info as operation;
use crate::{Client, ClientError, Consistency, Heads, List, ShardName};

impl Client {
    /// The bounds and head data of up to [`HEADS_MAX`](headwater_protocol::limits::HEADS_MAX) shards at one LSN.
    pub async fn heads(&self, shards: &[ShardName], consistency: Consistency) -> Result<Heads, ClientError> {
        self.read(consistency, |consistency| operation::heads(shards, true, consistency), self.expiry()).await
    }

    /// Like [`Client::heads`], without the data.
    pub async fn bounds(&self, shards: &[ShardName], consistency: Consistency) -> Result<Heads, ClientError> {
        self.read(consistency, |consistency| operation::heads(shards, false, consistency), self.expiry())
            .await
    }

    /// Like [`Client::shards`], with each shard's bounds and size.
    pub async fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        consistency: Consistency,
    ) -> Result<List, ClientError> {
        let list = |consistency| operation::list(prefix, after, limit, false, consistency);
        self.read(consistency, list, self.expiry()).await
    }

    /// Like [`Client::list`], with the tombstones of deleted shards.
    pub async fn list_with_deleted(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        consistency: Consistency,
    ) -> Result<List, ClientError> {
        let list = |consistency| operation::list(prefix, after, limit, true, consistency);
        self.read(consistency, list, self.expiry()).await
    }
}
