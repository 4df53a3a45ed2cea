//! Gives up the role when this node is an RW whose disk stalls its commits (F16).

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::election::{Departure, Handover};
use headwater_protocol::Epoch;
use tokio::time::sleep;
use tracing::warn;

use super::{Coordination, RETRY, positions};
use crate::last_reason::LastReason;

/// How long this node may take to step down. It is shorter than the time for which a switchover retries.
const STEP_DOWN_MAX: Duration = Duration::from_secs(10);

impl Coordination {
    /// Runs in both roles, because the switchover continues after this node has stepped down.
    pub(crate) async fn hand_over_when_stalled(self: Arc<Self>) {
        let (started, ttl, mut handover) = (Instant::now(), self.coordinator.ttl(), Handover::default());
        let mut reason = LastReason::default();
        loop {
            sleep(ttl / 10).await;
            let own = self.peers.own().await.unwrap_or_default();
            if !handover.is_due(&own, ttl, started.elapsed()) {
                if !own.disk_slow {
                    reason = LastReason::default();
                }
                continue;
            }
            let members = self.coordinator.members().await;
            let mut nodes = self.peers.survey().await;
            if let Some(own) = nodes.first_mut() {
                own.etcd_failing |= members.is_err();
            }
            match handover.plan(&nodes, &positions(&members.unwrap_or_default())) {
                Ok(Departure::Switchover(request)) => {
                    warn!(to = request.target.as_deref(), "disk full; handing the RW role over");
                    tokio::select! {
                        biased;
                        result = run_promotion(&self.peers, &request) => if let Err(error) = result {
                            warn!(%error, "handover failed");
                        },
                        () = self.until_stalled(own.epoch) => {
                            warn!("the handover has stalled; releasing the leader key");
                            self.abandon(own.epoch).await;
                        }
                    }
                }
                Ok(Departure::Resign) => {
                    warn!(full = own.log_cannot_grow, waited = ?own.disk_wait, "the disk stalls commits; releasing the leader key");
                    self.abandon(own.epoch).await;
                }
                Err(why) if reason.changes_to(&why) => warn!(%why, "cannot hand the RW role over"),
                _ => {}
            }
        }
    }

    /// Releases the key for good, so that the RW of `epoch` steps down.
    async fn abandon(&self, epoch: Epoch) {
        self.abandoned.send_replace(epoch);
        self.resign().await;
    }

    /// Completes if this node must stop waiting for its switchover from `epoch`.
    async fn until_stalled(&self, epoch: Epoch) {
        sleep(STEP_DOWN_MAX).await;
        while !self.peers.own().await.is_some_and(|own| Handover::resigns_if_stalled(&own, epoch)) {
            sleep(RETRY).await;
        }
    }
}
