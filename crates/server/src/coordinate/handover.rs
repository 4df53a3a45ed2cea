//! Gives up the role when this node is an RW whose disk stays full (F16).

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::election::{Departure, Handover, NoHandover};
use headwater_protocol::Epoch;
use tokio::time::sleep;
use tracing::warn;

use super::{Coordination, RETRY, positions};
use crate::last_reason::LastReason;

/// How long this node may take to step down. It is shorter than the time for which a switchover retries.
const STEP_DOWN_MAX: Duration = Duration::from_secs(10);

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
                    tokio::select! {
                        biased;
                        result = run_promotion(&self.peers, &request) => if let Err(error) = result {
                            warn!(%error, "handover failed");
                        },
                        () = self.until_stalled(own.epoch) => {
                            warn!("the handover has stalled; releasing the leader key");
                            self.resign().await;
                        }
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

    /// Completes if this node must stop waiting for its switchover from `epoch`.
    async fn until_stalled(&self, epoch: Epoch) {
        sleep(STEP_DOWN_MAX).await;
        while !self.peers.own().await.is_some_and(|own| Handover::resigns_if_stalled(&own, epoch)) {
            sleep(RETRY).await;
        }
    }
}
