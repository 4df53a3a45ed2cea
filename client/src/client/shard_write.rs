//! The [`Client`] writes whose seqno the RW chooses.

use bytes::Bytes;
use headwater_protocol::shard_write::{Action, ShardWrite};

use crate::operation::commit as operation;
use crate::{Appended, Client, ClientError, Effect, Lsn, Outcome, Seqno, ShardName};

impl Client {
    /// Adds an entry after the head, or at 0 in a new shard. Returns its seqno and the end LSN of its record.
    ///
    /// After an indeterminate error, the entry may be in the log, so another call can duplicate it.
    /// [`Client::with_request_id`] and [`Client::append_once`] make it safe to repeat.
    pub async fn append(&self, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError> {
        self.add_entry(shard, Action::Append(data)).await.map(|done| (done.seqno, done.lsn))
    }

    /// Like [`Client::append`], but also recreates a deleted shard.
    pub async fn put(&self, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError> {
        self.add_entry(shard, Action::Put(data)).await.map(|done| (done.seqno, done.lsn))
    }

    /// Reuses the name of a deleted shard: writes `data` at the seqno after its last head. Returns that seqno and
    /// the end LSN of its record. Fails if the shard exists, or was never written.
    pub async fn recreate(&self, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError> {
        self.add_entry(shard, Action::Recreate(data)).await.map(|done| (done.seqno, done.lsn))
    }

    /// Like [`Client::append`], [`Client::put`] or [`Client::recreate`]. It also tells whether the write is a repetition.
    #[doc(hidden)]
    pub async fn add_entry(&self, shard: &ShardName, action: Action) -> Result<Appended, ClientError> {
        if let (Outcome::Committed { lsn, effects }, repeated) =
            self.write_shard(&ShardWrite::new(shard, action)).await?
            && let [Effect::Appended(seqno)] = effects[..]
        {
            return Ok(Appended { seqno, lsn, repeated });
        }
        Err(self.mismatched(true))
    }

    /// Returns the outcome, and whether it is that of an earlier attempt with the caller's id.
    #[doc(hidden)]
    pub async fn write_shard(&self, write: &ShardWrite) -> Result<(Outcome, bool), ClientError> {
        self.write_or_repeat(operation::write_shard(write, self.commit), self.expiry()).await
    }
}
