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

/// Writes the shard to the new directory `dir`, without flushing it.
pub(super) async fn export(client: &Client, shard: &ShardName, dir: PathBuf) -> Result<Written, Failure> {
    let result = copy(client, shard, &dir).await;
    if result.is_err() {
        // This only frees space: the manifest will not refer to the directory.
        let _ = spawn_blocking(|| fs::remove_dir_all(dir)).await;
    }
    result
}

async fn copy(client: &Client, shard: &ShardName, dir: &Path) -> Result<Written, Failure> {
    let unreadable = || Failure::of("cannot read the shard");
    let lost = || Failure::Failed("the cluster lost entries during the export; export again".into());
    // A fixed goal ends the copy even if writers outpace it.
    let head =
        client.head(shard, Consistency::Strong).await.map_err(unreadable())?.entry.ok_or_else(lost)?.seqno;
    let (mut from, mut so_far) = (Seqno::ZERO, None);
    loop {
        let page =
            client.scan(shard, from, SCAN_ENTRIES_MAX, Consistency::Strong).await.map_err(unreadable())?;
        if page.entries.is_empty() {
            return Err(lost());
        }
        let (shard, dir) = (shard.clone(), dir.to_owned());
        let write = spawn_blocking(move || write_page(&shard, &dir, so_far, &page.entries));
        let written = write.await.expect("writing a page does not panic")?;
        match written.last.next() {
            Some(next) if next <= head => (from, so_far) = (next, Some(written)),
            _ => return Ok(written),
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
