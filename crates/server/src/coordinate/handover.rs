//! Gives up the role when this node is an RW whose disk stays full (F16).

use std::sync::Arc;
use std::time::Instant;

use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::election::{Departure, Handover};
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
            let Ok(members) = self.coordinator.members().await else { continue };
            match handover.plan(&self.peers.survey().await, &positions(&members)) {
                Ok(Departure::Switchover(request)) => {
                    warn!(to = request.target.as_deref(), "disk full; handing the RW role over");
                    if let Err(error) = run_promotion(&self.peers, &request).await {
                        warn!(why = %error, "cannot hand the RW role over");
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
