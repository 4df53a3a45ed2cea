//! An RW whose virtual machine is paused together with its clocks must serve nothing stale when it resumes (E7).

use std::time::Duration;

use headwater_harness::accidents::Testbed;
use headwater_harness::load::Load;
use headwater_harness::{Disruption, FaultTestbed, Link};
use headwater_protocol::{Consistency, Seqno, ShardName};

use super::{Cluster, NODES, PATIENCE};
use crate::kernel;

/// Long enough for the resumed RW to answer, and to renew its replicas' leases until its own has expired.
const OBSERVATION: Duration = Duration::from_secs(1);

impl Cluster {
    /// Only the other voters are cut off from the RW. The clients and the embedded replica still reach it.
    ///
    /// Applies only if the two ROs can elect and commit, and the RW does not trust its clock.
    pub(super) async fn check_stopped_clock(&mut self, load: &Load) -> Result<(), String> {
        self.end_promotions().await;
        let rw = self.heal().await?;
        if self.features.commit.replicas() != 1 || self.read_leases.requested[rw] {
            return Ok(());
        }
        // An RO that has just restarted helps to replace no silent RW (F11).
        load.writes(10).await;
        let shard = ShardName::new("stopped-clock").expect("the name is valid");
        let connection = self.nodes[rw].connect().await;
        let others = [1, 2].map(|offset| (rw + offset) % NODES);
        Disruption::Partition { node: rw, peers: &others, link: Link::DropsPackets }.inject(self);
        Disruption::Pause(&[rw]).inject(self);
        let paused_at = kernel::now();
        let successor = self.nodes[others[0]].client(PATIENCE).await;
        let written = successor.compare_and_set(&shard, None, "new".into()).await;
        written.map_err(|error| format!("the ROs did not replace the RW: {error}"))?;

        self.count("stopped-clock");
        self.log(format!("{} resumes with its clocks", self.names(&[rw])));
        kernel::rewind_clocks(self.site.host(rw), paused_at);
        kernel::set_paused(self.processes[rw], false);
        let (head, swap, ()) = tokio::join!(
            connection.head(&shard, Consistency::Strong, OBSERVATION),
            connection.compare_and_set(&shard, Some(Seqno::ZERO), "old".into(), OBSERVATION),
            tokio::time::sleep(OBSERVATION)
        );
        if head.is_ok() || swap.is_ok() {
            return Err(format!(
                "the replaced RW has answered a read with {head:?}, and a write with {swap:?}"
            ));
        }
        self.heal().await.map(drop)
    }
}
