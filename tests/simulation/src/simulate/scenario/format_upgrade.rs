//! Some seeds bootstrap an older log format, and upgrade it during the faults.

use std::time::Duration;

use headwater_harness::accidents::Testbed;
use headwater_protocol::formats::NEWEST;
use tokio::task::JoinSet;

use super::Cluster;
use crate::simulate::features::Feature;

const RETRY: Duration = Duration::from_millis(300);

impl Cluster {
    /// Repeats the upgrade until it succeeds. The first RW's process refuses it, so it follows a fault.
    pub(super) fn start_format_upgrade(&self) -> JoinSet<()> {
        let mut upgrade = JoinSet::new();
        if self.has(Feature::FormatUpgrade) {
            let client = self.client();
            upgrade.spawn(async move {
                while client.upgrade_format().await.is_err() {
                    tokio::time::sleep(RETRY).await;
                }
            });
        }
        upgrade
    }

    /// Checks that no node has lost the format. Each must have served a strong read since the upgrade.
    pub(super) async fn check_format(&mut self, is_upgraded: bool) -> Result<(), String> {
        self.outcome.faults.insert("format-upgrade".into(), is_upgraded.into());
        if is_upgraded || !self.has(Feature::FormatUpgrade) {
            for node in &self.nodes {
                let format = node.report().await.log_format;
                if format != Some(NEWEST) {
                    return Err(format!("{} has log format {format:?}", node.address()));
                }
            }
        }
        Ok(())
    }
}
