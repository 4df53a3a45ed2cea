//! Gives up the role when this node is an RW whose disk stays full (F16).

use std::sync::Arc;
use std::time::Instant;

use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::election::{Departure, Handover, NoHandover};
use tokio::time::sleep;
use tracing::warn;

use super::{Coordination, LastReason, positions};

impl Coordination {
    /// Runs in both roles, because the switchover continues after this node has stepped down.
    pub(crate) async fn hand_over_when_full(self: Arc<Self>) {
        let (started, ttl, mut handover) = (Instant::now(), self.coordinator.ttl(), Handover::default());
        let mut reason = LastReason::default();
        loop {
            sleep(ttl / 10).await;
            let own = self.peers.own().await.unwrap_or_default();
            if !handover.is_due(&own, ttl, started.elapsed()) {
                reason = LastReason::default();
                continue;
            }
            let plan = match self.coordinator.members().await {
                Ok(members) => handover.plan(&self.peers.survey().await, &positions(&members)),
                Err(_) => Err(NoHandover::NoEtcd),
            };
            match plan {
                Ok(Departure::Switchover(request)) => {
                    warn!(to = request.target.as_deref(), "disk full; handing the RW role over");
                    if let Err(error) = run_promotion(&self.peers, &request).await {
                        warn!(%error, "handover failed");
                    }
                }
                Ok(Departure::Resign) => {
                    warn!("disk full, and cannot connect to the ROs; releasing the leader key");
                    self.resign().await;
                }
                Err(why) if reason.changes_to(&why) => warn!(%why, "cannot hand the RW role over"),
                _ => {}
            }
        }
    }
}
