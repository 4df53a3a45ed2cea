//! What the Python package needs of the client, without any promise of stability.

use bytes::Bytes;
use headwater_protocol::shard_write::Action;

use crate::{Appended, Client, ClientError, Seqno, ShardName, operation};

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
