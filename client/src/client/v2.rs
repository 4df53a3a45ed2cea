//! The [`Client`] methods that need protocol version 2. If no node supports it, they fail with an error for which
//! [`ClientError::is_upgrade_needed`] holds.

use std::slice;

use bytes::Bytes;
use headwater_protocol::Error;

use crate::operation::v2 as operation;
use crate::{Client, ClientError, Commit, Consistency, Heads, List, Lsn, Outcome};
use crate::{PrefixCursor, PrefixWatch, Scan, Seqno, ShardName, Truncated};

impl Client {
    /// Applies all operations at one LSN if every condition holds, and none of them otherwise.
    ///
    /// A commit that exceeds the [limits](Commit::check) of every node is not sent. After an indeterminate error,
    /// a commit is safe to repeat if its own operations falsify one of its conditions.
    pub async fn commit(&self, commit: &Commit) -> Result<Outcome, ClientError> {
        self.write(|| operation::commit(commit, self.commit), self.expiry()).await
    }

    /// Removes all entries of a shard. Later writes fail until the shard is [recreated](Client::recreate).
    ///
    /// Deleting a deleted shard removes nothing. For a conditional deletion, use [`Client::commit`].
    pub async fn delete(&self, shard: &ShardName) -> Result<Truncated, ClientError> {
        self.write(|| operation::delete(shard, self.commit), self.expiry()).await
    }

    /// Reuses the name of a deleted shard: writes `data` at the seqno after its last head. Returns that seqno and
    /// the end LSN of its record. Fails if the shard exists, or was never written.
    pub async fn recreate(&self, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError> {
        let expires = self.expiry();
        let bounds = |consistency| operation::heads(slice::from_ref(shard), false, consistency);
        let seqno = operation::after_tombstone(&self.read(Consistency::Strong, bounds, expires).await?)?;
        self.write(|| operation::recreate(shard, seqno, data.clone(), self.commit), expires).await
    }

    /// Makes `data` the shard's head, whether the shard exists, was never written or is deleted. Returns the entry's
    /// seqno and the end LSN of its record.
    ///
    /// As with [`Client::append`], a retry after an indeterminate error can duplicate the entry.
    pub async fn put(&self, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError> {
        let expires = self.expiry();
        let append = || operation::add_entry(Commit::new().append(shard, data.clone()), self.commit);
        let mut rejected = None;
        loop {
            let seqno = match self.write(append, expires).await {
                Ok(appended) => return Ok(appended),
                Err(error) => error.deleted_head().and_then(Seqno::next).ok_or(error)?,
            };
            // The tombstone is unchanged, so no other writer caused that rejection.
            if let Some((_, error)) = rejected.filter(|(tried, _)| *tried == seqno) {
                return Err(error);
            }
            match self.write(|| operation::recreate(shard, seqno, data.clone(), self.commit), expires).await {
                Err(error @ ClientError::Refused(Error::NotEmpty { .. } | Error::InvalidArgument(_))) => {
                    rejected = Some((seqno, error));
                }
                result => return result,
            }
        }
    }

    /// The bounds and head data of up to [`HEADS_MAX`](headwater_protocol::limits::HEADS_MAX) shards at one LSN.
    pub async fn heads(&self, shards: &[ShardName], consistency: Consistency) -> Result<Heads, ClientError> {
        self.read(consistency, |consistency| operation::heads(shards, true, consistency), self.expiry()).await
    }

    /// Like [`Client::heads`], without the data.
    pub async fn bounds(&self, shards: &[ShardName], consistency: Consistency) -> Result<Heads, ClientError> {
        self.read(consistency, |consistency| operation::heads(shards, false, consistency), self.expiry())
            .await
    }

    /// The last `limit` entries, ascending, within the limits of one [scan](Client::scan). `more` is set if the
    /// shard has earlier entries.
    pub async fn tail(
        &self,
        shard: &ShardName,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Scan, ClientError> {
        self.read(consistency, |consistency| operation::tail(shard, limit, consistency), self.expiry()).await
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

    /// Streams the entries and deletions of all shards with the cursor's prefix, including new shards.
    /// Starting takes one strong read. [`PrefixWatch`] describes the order of events and failover.
    ///
    /// ```no_run
    /// use headwater_client::{Client, PrefixCursor, PrefixEvent, PrefixWatchError};
    ///
    /// async fn follow(client: &Client, saved: Option<PrefixCursor>) -> Result<(), PrefixWatchError> {
    ///     let mut watch = client.watch_prefix(saved.unwrap_or_else(|| PrefixCursor::new("orders/")));
    ///     while let Some(event) = watch.next().await {
    ///         match event {
    ///             Ok(PrefixEvent::Entry { shard, entry }) => println!("{shard} {}", entry.seqno),
    ///             Ok(PrefixEvent::Deleted { shard, .. }) => println!("{shard} deleted"),
    ///             Ok(PrefixEvent::Complete { .. }) => { /* Store `watch.cursor()` with your results. */ }
    ///             Ok(_) => {}
    ///             Err(PrefixWatchError::Gap(gap)) => {
    ///                 eprintln!("{gap}");
    ///                 watch.skip_gap();
    ///             }
    ///             Err(error) => return Err(error),
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn watch_prefix(&self, cursor: PrefixCursor) -> PrefixWatch {
        PrefixWatch::start(self.clone(), cursor)
    }
}
