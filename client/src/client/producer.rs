//! Idempotent appends. A producer's shard holds one receipt per append, at the append's sequence number.

use bytes::Bytes;
use headwater_protocol::receipt::producer::{self, ProducerAppend};
use headwater_protocol::request_id::RequestId;
use headwater_protocol::shard_write::Action;

use crate::{Client, ClientError, Lsn, Seqno, ShardName};

/// The number of receipts that a producer's shard keeps.
pub const RECEIPTS_KEPT: u64 = producer::RECEIPTS_KEPT;

/// The result of [`Client::append_once`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Appended {
    /// The entry's seqno; the same for every repetition.
    pub seqno: Seqno,
    /// A read at this LSN or later reflects the append.
    pub lsn: Lsn,
    /// Whether an earlier attempt wrote the entry.
    pub repeated: bool,
}

impl Client {
    /// Appends `data` to `shard` at most once for this `producer` and `sequence`. Repeating the call, from
    /// any process, returns the first result, even if the first attempt is still in flight, or the entry was
    /// truncated or deleted since.
    ///
    /// `producer` names a shard for one writer's receipts, which nothing else may write. The entry and its
    /// receipt are one atomic commit, conditional on the producer's previous sequence number.
    ///
    /// - The first sequence number is arbitrary. Each later one is the previous plus 1, so a producer has one
    ///   append at a time.
    /// - The call fails without writing if `sequence` skips a number, was used for another shard or other
    ///   data, or is older than the last [`RECEIPTS_KEPT`].
    /// - It retries unknown outcomes until the deadline. An error says nothing about earlier calls, so keep
    ///   the number until a call succeeds.
    /// - A repetition also waits for this client's [commit mode](Client::with_commit). A failover that loses
    ///   the entry loses its receipt too.
    /// - The entry and its receipt together must fit the RW's `entry_bytes_max`.
    /// - The user needs permission for the producer's name. Keep that name outside watched prefixes, where
    ///   its truncation can cause gaps. Delete a producer only when it is retired.
    /// - A retention policy that covers the producer can remove all receipts but the last.
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// use headwater_client::{Bytes, Client, ClientError, ErrorKind, Seqno, ShardName};
    ///
    /// async fn publish(
    ///     client: &Client,
    ///     producer: &ShardName,
    ///     sequence: u64,
    ///     shard: &ShardName,
    ///     data: Bytes,
    /// ) -> Result<Seqno, ClientError> {
    ///     loop {
    ///         match client.append_once(producer, sequence, shard, data.clone()).await {
    ///             Err(error) if error.kind() == ErrorKind::Indeterminate || error.is_transient() => {
    ///                 tokio::time::sleep(Duration::from_secs(1)).await;
    ///             }
    ///             result => return Ok(result?.seqno),
    ///         }
    ///     }
    /// }
    /// ```
    pub async fn append_once(
        &self,
        producer: &ShardName,
        sequence: u64,
        shard: &ShardName,
        data: Bytes,
    ) -> Result<Appended, ClientError> {
        let sequence = Seqno::new(sequence).map_err(|_| {
            ClientError::InvalidArgument(format!("a sequence number must be at most {}", Seqno::MAX))
        })?;
        self.reject_request_id("append_once")?;
        ProducerAppend::new(producer, sequence, shard, &[]).map_err(ClientError::InvalidArgument)?;
        let client = self.with_id(Some(RequestId::Producer { shard: producer.clone(), sequence }));
        client.add_entry(shard, Action::Append(data)).await
    }
}
