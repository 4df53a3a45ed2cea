//! Reads a node's complete state, to compare it with another node's.

use std::time::{Duration, Instant};

use headwater_client::ClientError;
use headwater_protocol::{Consistency, Entry, Error, Seqno, ShardName};

use crate::history::Connection;
pub use crate::history::Snapshot;
use crate::wait::POLL_INTERVAL;

/// Reads all shards, page by page. The result is consistent only if there are no concurrent writes.
pub async fn snapshot(
    node: &Connection,
    consistency: Consistency,
    deadline: Duration,
) -> Result<Snapshot, ClientError> {
    let mut snapshot = Snapshot::new();
    let mut after = String::new();
    loop {
        let page = once_caught_up(deadline, || node.shards("", &after, 1000, consistency, deadline)).await?;
        for name in page.names {
            after = name.as_str().to_owned();
            let entries = entries(node, &name, consistency, deadline).await?;
            snapshot.insert(name, entries);
        }
        if !page.more {
            return Ok(snapshot);
        }
    }
}

/// All entries of one shard.
pub async fn entries(
    node: &Connection,
    shard: &ShardName,
    consistency: Consistency,
    deadline: Duration,
) -> Result<Vec<Entry>, ClientError> {
    let mut entries: Vec<Entry> = Vec::new();
    loop {
        let from = entries.last().map_or(Some(Seqno::ZERO), |last| last.seqno.next());
        let Some(from) = from else { return Ok(entries) };
        let page = once_caught_up(deadline, || node.scan(shard, from, 10_000, consistency, deadline)).await?;
        entries.extend(page.entries);
        if !page.more {
            return Ok(entries);
        }
    }
}

/// Waits for the node to reach the read's consistency level, as `Client` does. An RW whose lease has lapsed rejects a read
/// at once instead of waiting. Any other error is returned.
async fn once_caught_up<T, F: Future<Output = Result<T, ClientError>>>(
    deadline: Duration,
    read: impl Fn() -> F,
) -> Result<T, ClientError> {
    let began = Instant::now();
    loop {
        match read().await {
            Err(ClientError::Refused(Error::ReplicaBehind { .. } | Error::HistoryUnreadable { .. }))
                if began.elapsed() < deadline =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}
