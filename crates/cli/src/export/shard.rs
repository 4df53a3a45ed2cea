//! Copies one shard's entries to files.

use std::fs;
use std::path::{Path, PathBuf};

use headwater_client::Client;
use headwater_protocol::limits::SCAN_ENTRIES_MAX;
use headwater_protocol::{Consistency, Entry, Seqno, ShardName};
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::logs::file_name;
use crate::logs::manifest::Checksum;

/// The contiguous entries in a shard's directory.
pub(super) struct Written {
    pub(super) first: Seqno,
    pub(super) last: Seqno,
    pub(super) bytes: u64,
    pub(super) checksum: Checksum,
}

/// Writes the shard to the new directory `dir`, without flushing it. None if the shard was deleted meanwhile.
pub(super) async fn export(
    client: &Client,
    shard: &ShardName,
    dir: PathBuf,
) -> Result<Option<Written>, Failure> {
    let result = copy(client, shard, &dir).await;
    if !matches!(result, Ok(Some(_))) {
        // This only frees space: the manifest will not refer to the directory.
        let _ = spawn_blocking(|| fs::remove_dir_all(dir)).await;
    }
    result
}

/// Explains why a listed shard has no entry at `from` or later: it was deleted, or the cluster lost entries.
async fn vanished(client: &Client, shard: &ShardName, from: Seqno) -> Result<Option<Written>, Failure> {
    let state = match client.bounds(std::slice::from_ref(shard), Consistency::Strong).await {
        Ok(mut bounds) => bounds.shards.pop().flatten(),
        // Such a cluster has no deleted shards.
        Err(error) if error.is_upgrade_needed() => None,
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

/// Writes a non-empty page. If a truncation overtook the copy, drops the earlier files, as the cluster did.
pub(super) fn write_page(
    shard: &ShardName,
    dir: &Path,
    so_far: Option<Written>,
    page: &[Entry],
) -> Result<Written, Failure> {
    let first = page[0].seqno;
    let mut written = match so_far {
        Some(written) if written.last.next() == Some(first) => written,
        truncated => {
            if truncated.is_some() {
                fs::remove_dir_all(dir).map_err(Failure::file("remove", dir))?;
            }
            fs::create_dir(dir).map_err(Failure::file("create", dir))?;
            Written { first, last: first, bytes: 0, checksum: Checksum::new(shard) }
        }
    };
    for entry in page {
        let file = dir.join(file_name(entry.seqno));
        fs::write(&file, &entry.data).map_err(Failure::file("write", &file))?;
        written.last = entry.seqno;
        written.bytes += entry.data.len() as u64;
        written.checksum.add(entry.seqno, &entry.data);
    }
    Ok(written)
}
