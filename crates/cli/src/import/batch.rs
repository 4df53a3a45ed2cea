//! Writes a log's entries in atomic commits that the cluster accepts.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use headwater_client::{Cas, Client, ClientError, Commit, Outcome};
use headwater_protocol::commit::ITEM_BYTES;
use headwater_protocol::{Error, Seqno, ShardName};

const BATCH_ENTRIES_MAX: usize = 1000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Entries that were read but not written.
#[derive(Default)]
pub(super) struct Queue {
    entries: VecDeque<Bytes>,
    bytes: usize,
}

impl Queue {
    pub(super) fn push(&mut self, data: Bytes) {
        self.bytes += data.len();
        self.entries.push_back(data);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes the first `count` entries. Returns their size.
    pub(super) fn remove(&mut self, count: usize) -> usize {
        let bytes = self.entries.drain(..count).map(|data| data.len()).sum();
        self.bytes -= bytes;
        bytes
    }
}

pub(super) enum Written {
    /// This number of entries from the front of the queue; at least one.
    Entries(usize),
    /// The shard has this other head.
    Mismatch(Option<Seqno>),
    Deleted,
}

/// The largest commit size to try, shared by all shards of an import. It only shrinks.
///
/// Clients do not know the RW's `entry_bytes_max` or free memory, so a rejected commit halves it. At 0, entries are
/// written singly.
pub(super) struct BatchLimit(AtomicUsize);

impl Default for BatchLimit {
    fn default() -> BatchLimit {
        BatchLimit(BATCH_BYTES_MAX.into())
    }
}

impl BatchLimit {
    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether another entry may fit the next write.
    pub(super) fn wants_more(&self, queue: &Queue) -> bool {
        queue.entries.len() < BATCH_ENTRIES_MAX && queue.bytes <= self.get()
    }

    /// Writes some entries from the front of a non-empty queue, as `first` and on, if the shard's head is `head`.
    pub(super) async fn write(
        &self,
        client: &Client,
        shard: &ShardName,
        head: Option<Seqno>,
        first: Seqno,
        queue: &Queue,
    ) -> Result<Written, ClientError> {
        let begin_at = Some(first).filter(|first| head.is_none() && *first > Seqno::ZERO);
        while let Some(commit) = self.batch(shard, head, begin_at, queue) {
            let smaller = match client.commit(&commit).await {
                Ok(Outcome::Conflict { deleted: true, .. }) => return Ok(Written::Deleted),
                Ok(Outcome::Conflict { head, .. }) => return Ok(Written::Mismatch(head)),
                Ok(_) => return Ok(Written::Entries(commit.operations.len())),
                // If the size was not the cause, the single write reports it.
                Err(
                    ClientError::Refused(Error::InvalidArgument(_) | Error::OperationFailed { .. })
                    | ClientError::ShardDeleted { .. },
                ) => commit.bytes() / 2,
                Err(error) if error.is_memory_quota() => commit.bytes() / 2,
                Err(error) => return Err(error),
            };
            self.0.fetch_min(smaller, Ordering::Relaxed);
        }
        let data = queue.entries[0].clone();
        let written = match begin_at {
            Some(first) => client.begin(shard, first, data).await.map(|lsn| Cas::Committed(first, lsn)),
            None => client.compare_and_set(shard, head, data).await,
        };
        match written {
            Ok(Cas::Committed(..)) => Ok(Written::Entries(1)),
            Ok(Cas::Mismatch { head, .. }) => Ok(Written::Mismatch(head)),
            Err(error) if error.is_shard_deleted() => Ok(Written::Deleted),
            Err(error) => Err(error),
        }
    }

    /// The largest commit within the limit; none unless it has several entries.
    fn batch(
        &self,
        shard: &ShardName,
        head: Option<Seqno>,
        mut begin_at: Option<Seqno>,
        queue: &Queue,
    ) -> Option<Commit> {
        let mut commit = Commit::new().if_head(shard, head);
        let (limit, mut bytes) = (self.get(), commit.bytes());
        for data in &queue.entries {
            bytes += ITEM_BYTES + shard.as_str().len() + data.len();
            if bytes > limit {
                break;
            }
            commit = match begin_at.take() {
                Some(first) => commit.begin(shard, first, data.clone()),
                None => commit.append(shard, data.clone()),
            };
        }
        (commit.operations.len() > 1).then_some(commit)
    }
}
