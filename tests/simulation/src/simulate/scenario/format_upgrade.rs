//! Some seeds start on a log of format 1. In all, every node must end with the current format.

use std::path::Path;
use std::sync::Arc;

use headwater_client::Bytes;
use headwater_harness::history::{History, Snapshot};
use headwater_harness::old_log::write_old_log;
use headwater_protocol::formats::{FIRST, NEWEST};
use headwater_protocol::{Error, Seqno, ShardName};

use super::Cluster;

fn shard() -> ShardName {
    ShardName::new("format-1").expect("the name is valid")
}

/// The entries of the old log, which have no LSNs.
fn old_entries() -> impl Iterator<Item = Bytes> {
    (0..3).map(|seqno| vec![seqno; 100].into())
}

/// Writes the log on which the first RW starts.
pub(super) fn write_format_1_log(data_dir: &Path) {
    write_old_log(data_dir, FIRST, old_entries().map(|data| (shard(), data)));
}

/// Records the old log's writes, so that reads may return them. The history has no outcome for a write without an LSN, so
/// [`check_old_entries`] checks that they are kept.
pub(super) async fn record_old_entries(history: &Arc<History>) {
    let recorder = history.recorder("an earlier release");
    let mut head = None;
    for (number, data) in (0..).zip(old_entries()) {
        let unknown = Err(Error::Unknown("it has no LSN".into()).into());
        let _ = recorder.compare_and_set(&shard(), head, &data, async { unknown }).await;
        head = Seqno::new(number).ok();
    }
}

pub(super) fn check_old_entries(contents: &Snapshot) -> Result<(), String> {
    let kept = contents.get(&shard()).into_iter().flatten();
    if kept.map(|entry| entry.data.clone()).eq(old_entries()) {
        Ok(())
    } else {
        Err("the entries of the old log are lost".into())
    }
}

impl Cluster {
    /// Checks that no node has lost the format. Each must have served a strong read.
    pub(super) async fn check_format(&self) -> Result<(), String> {
        for node in &self.nodes {
            let format = node.status().await.log_format;
            if format != NEWEST {
                return Err(format!("{} has log format {format}", node.address()));
            }
        }
        Ok(())
    }
}
