//! Checks a node's shared storage once faults and writes have ended.

use std::time::{Duration, Instant};

use headwater_client::ClientError;
use headwater_protocol::Consistency;
pub use headwater_protocol::limits::CACHE_AGE_MAX;
use headwater_protocol::status::HistoryStatus;

use crate::cluster::Node;
use crate::health::{poll_interval, status};
use crate::snapshot::snapshot;

/// Waits until the node reports no problem with its history files. Returns the bytes that it then reads from the archive
/// for a scan of all shards.
pub async fn archive_read_bytes(node: &Node, patience: Duration) -> Result<u64, String> {
    match scan_read_bytes(node, patience).await? {
        (0, 1..) => {
            tokio::time::sleep(CACHE_AGE_MAX).await;
            Ok(scan_read_bytes(node, patience).await?.0)
        }
        (bytes, _) => Ok(bytes),
    }
}

/// Also returns the number of offloaded files.
async fn scan_read_bytes(node: &Node, patience: Duration) -> Result<(u64, u64), String> {
    // Offloading and compaction also read the archive, so a scan is repeated if the files have changed meanwhile.
    let files = |status: &HistoryStatus| (status.offloaded_files, status.disk_bytes, status.written_bytes);
    let began = Instant::now();
    loop {
        let why = match around_scan(node, patience).await {
            Ok([before, after])
                if files(&before) == files(&after)
                    && after.corrupt_files == 0
                    && after.offload_error.is_none() =>
            {
                return Ok((after.fetched_bytes.saturating_sub(before.fetched_bytes), after.offloaded_files));
            }
            Ok([_, after]) => format!("{after:?}"),
            Err(error) => error.to_string(),
        };
        if began.elapsed() > patience {
            return Err(format!(
                "the history files of {} did not recover within {patience:?}: {why}",
                node.name()
            ));
        }
        tokio::time::sleep(poll_interval(began.elapsed())).await;
    }
}

async fn around_scan(node: &Node, deadline: Duration) -> Result<[HistoryStatus; 2], ClientError> {
    let before = status(node).await?;
    snapshot(&node.open(deadline).await?, Consistency::Strong, deadline).await?;
    Ok([before, status(node).await?].map(|report| report.history.unwrap_or_default()))
}
