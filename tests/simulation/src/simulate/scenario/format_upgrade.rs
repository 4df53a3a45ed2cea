//! Some seeds start on a log of format 1. In all, every node must end with the current format.

use std::path::Path;

use headwater_client::Bytes;
use headwater_harness::old_log::write_old_log;
use headwater_protocol::ShardName;
use headwater_protocol::formats::{FIRST, NEWEST};

use super::Cluster;

/// Writes the log on which the first RW starts. Its entries, which have no LSNs, stay in the state through all faults.
pub(super) fn write_format_1_log(data_dir: &Path) {
    let shard = ShardName::new("format-1").expect("the name is valid");
    write_old_log(data_dir, FIRST, (0..3).map(|seqno| (shard.clone(), Bytes::from(vec![seqno; 100]))));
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
