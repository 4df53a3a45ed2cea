//! Copies one shard at its own time, when no snapshot is available.

use std::path::Path;

use headwater_client::Client;
use headwater_protocol::limits::SCAN_ENTRIES_MAX;
use headwater_protocol::{Consistency, Seqno, ShardName};
use tokio::task::spawn_blocking;

use super::files::{Written, write_page};
use super::shard::{Exported, ShardCopy};
use crate::failure::Failure;

/// Replaces whatever was copied of the shard.
pub(super) async fn export(client: &Client, shard: ShardCopy) -> Exported {
    if shard.is_unconfirmed
        && let Ok(bounds) = client.bounds(std::slice::from_ref(&shard.name), Consistency::Strong).await
        && bounds.shards == [None]
    {
        return shard.finish().await;
    }
    let ShardCopy { name, dir, .. } = shard;
    let result = copy(client, &name, &dir).await;
    Exported::new(name, dir, result).await
}

/// Explains why a listed shard has no entry at `from` or later: it was deleted, or the cluster lost entries.
async fn vanished(client: &Client, shard: &ShardName, from: Seqno) -> Result<Option<Written>, Failure> {
    let state = match client.bounds(std::slice::from_ref(shard), Consistency::Strong).await {
        Ok(mut bounds) => bounds.shards.pop().flatten(),
        Err(error) => return Err(Failure::of("cannot read the shard")(error)),
    };
    match state {
        // A shard that was recreated since counts as a new one, which an export may omit.
        Some(state) if state.deleted || state.lo > from => Ok(None),
        _ => Err(Failure::Failed("the cluster lost entries during the export; export again".into())),
    }
}

async fn copy(client: &Client, shard: &ShardName, dir: &Path) -> Result<Option<Written>, Failure> {
    let unreadable = || Failure::of("cannot read the shard");
    let (mut from, mut so_far) = (Seqno::ZERO, None);
    // A fixed goal ends the copy even if writers outpace it.
    let head = client.head(shard, Consistency::Strong).await.map_err(unreadable())?.entry;
    let Some(head) = head.map(|entry| entry.seqno) else { return vanished(client, shard, from).await };
    loop {
        let page =
            client.scan(shard, from, SCAN_ENTRIES_MAX, Consistency::Strong).await.map_err(unreadable())?;
        if page.entries.is_empty() {
            return vanished(client, shard, from).await;
        }
        let (shard, dir) = (shard.clone(), dir.to_owned());
        let write = spawn_blocking(move || write_page(&shard, &dir, so_far, &page.entries));
        let written = write.await.expect("writing a page does not panic")?;
        match written.last.next() {
            Some(next) if next <= head => (from, so_far) = (next, Some(written)),
            _ => return Ok(Some(written)),
        }
    }
}
