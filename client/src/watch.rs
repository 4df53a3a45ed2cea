pub(crate) mod cursor;
pub(crate) mod failover;
mod follow;
pub(crate) mod subscription;

use std::collections::VecDeque;

use headwater_protocol::{Consistency, Entry, EntryMeta, Seqno, ShardName};
use headwater_security::Identity;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::{Client, ClientError, Connection};
use cursor::Cursor;
use follow::Stopped;
use subscription::{Batch, Subscription};

/// An ordered stream of a shard's entries.
///
/// - Entries come without gaps and without repeats, also across nodes.
/// - A [`Client`]'s watch starts from a state with all that its session has written or read.
/// - An error ends the stream, as does dropping it. [`Watch::resume`] continues after an outage.
/// - If the shard is deleted and recreated at the next seqno before the watch sees the tombstone, it delivers
///   the new entry without reporting the deletion.
/// - At most two messages are buffered, so a slow consumer causes backpressure.
///
/// A [`Client`]'s watch handles failures as follows:
///
/// | Event | The watch |
/// | --- | --- |
/// | Its node stops or crashes | Resumes on another node |
/// | Its node freezes | Resumes elsewhere after 1.5 s without a response; it probes every second |
/// | Its node missed a promotion | Resumes elsewhere; it polls the cluster about every 2 s |
/// | The next node lags | Waits for that node, or tries another |
/// | A promotion or rollback lost a delivered entry | Fails; see [`ClientError::is_history_changed`] |
/// | The next entry was truncated | Fails with [`TooFarBack`](headwater_protocol::Error::TooFarBack) |
/// | The shard is deleted | Fails; see [`ClientError::is_shard_deleted`] |
/// | No node can serve it within the deadline | Fails with the last node's error |
///
/// Before it resumes, it compares the last entries that it delivered (up to 1,000 or 1 MiB, at least one)
/// with the node's log, and confirms any difference with a strong read. With [`Client::watch_next`], the
/// initial head counts as delivered. It cannot detect a change that affects only older entries, truncated
/// entries or entries before its start. If the history has changed, read the shard again and start a new
/// watch.
///
/// `META` says whether it requests entry metadata, as [`Client::watch_with_meta`] does.
pub struct Watch<const META: bool = false> {
    batches: mpsc::Receiver<Result<Batch, Stopped>>,
    entries: VecDeque<(Entry, Option<EntryMeta>)>,
    /// The client whose session observes each batch's LSN; none for a single connection's watch.
    client: Option<Client>,
    /// The position at which a [`Client`]'s watch failed, for [`Watch::resume`].
    stopped_at: Option<Cursor>,
    task: JoinHandle<()>,
}

impl Client {
    /// Streams the shard's entries in order, starting at `from`. Resumes on another node after a failure.
    ///
    /// [`Watch`] describes what happens after a failover.
    pub async fn watch(&self, shard: &ShardName, from: Seqno) -> Result<Watch, ClientError> {
        Ok(Watch::on_cluster(self.clone(), Cursor::at(shard, from)))
    }

    /// Like [`Client::watch`], from the next write on. For a shard that was never written, that is the first entry of
    /// its log, whatever its seqno. Entries that are truncated before this first delivery are skipped.
    pub async fn watch_next(&self, shard: &ShardName) -> Result<Watch, ClientError> {
        let head = self.head(shard, Consistency::Strong).await?.entry;
        Ok(Watch::on_cluster(self.clone(), Cursor::after(shard, head)))
    }

    /// Like [`Client::watch`], and enables [`Watch::next_with_meta`].
    pub async fn watch_with_meta(&self, shard: &ShardName, from: Seqno) -> Result<Watch<true>, ClientError> {
        Ok(Watch::on_cluster(self.clone(), Cursor::at(shard, from)))
    }

    /// Like [`Client::watch_next`], and enables [`Watch::next_with_meta`].
    pub async fn watch_next_with_meta(&self, shard: &ShardName) -> Result<Watch<true>, ClientError> {
        let head = self.head(shard, Consistency::Strong).await?.entry;
        Ok(Watch::on_cluster(self.clone(), Cursor::after(shard, head)))
    }
}

impl Connection {
    /// Streams the shard's entries, starting at `from`, until the connection fails.
    ///
    /// The watch opens its own connection, so a slow consumer does not delay other requests.
    pub async fn watch(&self, shard: &ShardName, from: Seqno) -> Result<Watch, ClientError> {
        Watch::on_node(self.identity(), self.address(), shard, from).await
    }

    /// Like [`Connection::watch`], and enables [`Watch::next_with_meta`].
    pub async fn watch_with_meta(&self, shard: &ShardName, from: Seqno) -> Result<Watch<true>, ClientError> {
        Watch::on_node(self.identity(), self.address(), shard, from).await
    }
}

impl<const META: bool> Drop for Watch<META> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Watch<true> {
    /// Like [`Watch::next`], with the entry's LSN and commit time. Entries from before log format 3 have none.
    ///
    /// Resuming compares only data. If a lost entry is written again with the same data, its new LSN goes unnoticed.
    pub async fn next_with_meta(&mut self) -> Option<Result<(Entry, Option<EntryMeta>), ClientError>> {
        self.receive().await
    }
}

impl<const META: bool> Watch<META> {
    /// Waits for the next entry; `None` after an error. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Entry, ClientError>> {
        Some(self.receive().await?.map(|(entry, _)| entry))
    }

    /// Restarts a [`Client`]'s watch after it has returned an error, with the history check of a change of nodes.
    /// Returns false, and does nothing, if the watch has not failed or belongs to a single connection.
    pub fn resume(&mut self) -> bool {
        let (Some(client), Some(cursor)) = (&self.client, self.stopped_at.take()) else { return false };
        *self = Watch::on_cluster(client.clone(), cursor);
        true
    }

    async fn receive(&mut self) -> Option<Result<(Entry, Option<EntryMeta>), ClientError>> {
        while self.entries.is_empty() {
            match self.batches.recv().await? {
                Ok(batch) => {
                    if let Some(client) = &self.client {
                        client.observe(batch.lsn);
                    }
                    self.entries.extend(batch.entries.into_iter().zip(batch.metas));
                }
                Err((error, cursor)) => {
                    self.stopped_at = cursor;
                    return Some(Err(error));
                }
            }
        }
        self.entries.pop_front().map(Ok)
    }

    /// A watch that ends when its node fails.
    async fn on_node(
        identity: &Identity,
        address: &str,
        shard: &ShardName,
        from: Seqno,
    ) -> Result<Self, ClientError> {
        let mut cursor = Cursor::at(shard, from);
        let mut subscription = Subscription::open(identity, address, META).await?;
        subscription.start(&cursor).await?;
        let (out, batches) = mpsc::channel(1);
        let task = tokio::spawn(async move {
            loop {
                let batch = subscription.next_batch(&mut cursor).await.map_err(|error| (error, None));
                let is_last = batch.is_err();
                if out.send(batch).await.is_err() || is_last {
                    return;
                }
            }
        });
        Ok(Watch { batches, entries: VecDeque::new(), client: None, stopped_at: None, task })
    }

    /// A watch that resumes on another node when its node fails.
    fn on_cluster(client: Client, cursor: Cursor) -> Self {
        let (out, batches) = mpsc::channel(1);
        let task = tokio::spawn(follow::run(client.clone(), cursor, META, out));
        Watch { batches, entries: VecDeque::new(), client: Some(client), stopped_at: None, task }
    }
}

#[cfg(test)]
mod tests;
