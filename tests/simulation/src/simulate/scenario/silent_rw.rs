//! Without etcd, an RO that may have lost acknowledged records must not help to replace a silent RW (F11).

use std::time::Duration;

use headwater_harness::accidents::Recovery;
use headwater_harness::load::Load;
use headwater_harness::{Disruption, Link, heal};
use headwater_protocol::CommitMode;

use super::{Cluster, NODES};
use crate::kernel::Faults;
use crate::simulate::features::Feature;

/// Long enough for several writes to exist only in the memory of an RO.
const FLUSH_DELAY: Duration = Duration::from_millis(500);
/// Longer than the 10 s for which a promotion waits for the previous RW.
const SILENCE: Duration = Duration::from_secs(14);

impl Cluster {
    /// Leaves the latest writes on the RW alone, and pauses it. The cluster must wait for it.
    ///
    /// Applies only to seeds without etcd whose commits wait for the memory of one RO.
    pub(super) async fn check_wait_for_silent_rw(&mut self, load: &Load) -> Result<(), String> {
        let commits_in_memory =
            matches!(self.features.commit, CommitMode::Received(1) | CommitMode::Applied(1));
        if !commits_in_memory || !self.has(Feature::ElectionTimeout) || self.has(Feature::Etcd) {
            return Ok(());
        }
        self.end_promotions().await;
        let rw = self.heal().await?;
        self.count("restart-behind-silent-rw");
        let [restarted, lagging] = [1, 2].map(|offset| (rw + offset) % NODES);
        Disruption::Partition { node: rw, peers: &[lagging], link: Link::DropsPackets }.inject(self);
        self.set_disk_faults(restarted, Faults { flush_delay: FLUSH_DELAY, ..Faults::default() });
        load.writes(10).await;
        Disruption::Pause(&[rw]).inject(self);
        self.lose_power(restarted);
        self.set_disk_faults(restarted, Faults::default());
        self.spawn(restarted);
        tokio::time::sleep(SILENCE).await;
        if let Some(elected) = self.rw().await {
            return Err(format!("node {elected} replaced a silent RW with the help of a restarted RO"));
        }
        heal(self, Recovery::Unattended).await.map(drop)
    }
}
