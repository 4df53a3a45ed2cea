//! What the Python package needs of the client, without any promise of stability.

use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::shard_write::Action;

use crate::{Appended, Client, ClientError, Seqno, ShardName, View, operation, view_internal};

/// Like [`Client::append`], [`Client::put`] or [`Client::recreate`]. It also tells whether the write is a repetition.
pub async fn add_entry(client: &Client, shard: &ShardName, action: Action) -> Result<Appended, ClientError> {
    client.add_entry(shard, action).await
}

/// The same for [`Client::begin`].
pub async fn begin(
    client: &Client,
    shard: &ShardName,
    seqno: Seqno,
    data: Bytes,
) -> Result<Appended, ClientError> {
    let operation = operation::begin(shard, seqno, data, client.commit_mode());
    let (lsn, repeated) = client.write_or_repeat(operation, client.expiry()).await?;
    Ok(Appended { seqno, lsn, repeated })
}

/// The longest that a read of `view` waits.
pub fn read_timeout<S>(view: &View<S>) -> Duration {
    view_internal::read_timeout(view)
}
