//! Gives up the RW role: if the disk stalls commits (F16), or so that a member can attach again (F27).

use std::time::{Duration, Instant};

use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::election::{Departure, Handover};
use headwater_failover::promotion::{Mode, Request};
use headwater_failover::{AbandonedPromises, Remedy, positions_of, stall_timeout};
use headwater_protocol::Epoch;
use headwater_protocol::order::{Order, Pledge};
use tokio::time::sleep;
use tracing::warn;
use uuid::Uuid;

use super::{Failover, RETRY};
use crate::last_reason::LastReason;

/// How long this node may take to step down. It is shorter than the time for which a switchover retries.
const STEP_DOWN_MAX: Duration = Duration::from_secs(10);

impl Failover {
    pub(super) async fn hand_over_when_stalled(&self, ttl: Duration) {
        let started = Instant::now();
        let mut handover = Handover::default();
        let mut reason = LastReason::default();
        let resignation =
            if self.etcd.is_some() { "releasing the leader key" } else { "starting an election" };
        loop {
            sleep(ttl / 10).await;
            let own = self.peers.own().await.unwrap_or_default();
            if !handover.is_due(&own, ttl, started.elapsed()) {
                if !own.disk_slow {
                    reason = LastReason::default();
                }
                continue;
            }
            let published = match &self.etcd {
                Some(etcd) => Some(etcd.published().await),
                None => None,
            };
            let mut nodes = self.peers.survey().await;
            if let Some(own) = nodes.first_mut() {
                own.etcd_failing |= matches!(published, Some(None));
            }
            let published = published.map_or_else(|| positions_of(&nodes), Option::unwrap_or_default);
            match handover.plan(&nodes, &published) {
                Ok(Departure::Switchover(request)) => {
                    warn!(to = request.target.as_deref(), "disk full; handing the RW role over");
                    tokio::select! {
                        biased;
                        result = run_promotion(&self.peers, &request) => if let Err(error) = result {
                            warn!(%error, "handover failed");
                        },
                        () = self.until_stalled(own.epoch) => {
                            warn!("the handover has stalled; {resignation}");
                            self.resign(own.epoch).await;
                        }
                    }
                }
                Ok(Departure::Resign) => {
                    warn!(full = own.log_cannot_grow, waited = ?own.disk_wait, "the disk stalls commits; {resignation}");
                    self.resign(own.epoch).await;
                }
                Err(why) if reason.changes_to(&why) => warn!(%why, "cannot hand the RW role over"),
                _ => {}
            }
        }
    }

    /// Has the RW of `epoch` replaced, without writing to its disk. Without etcd, it steps down once it finds its successor (F9).
    async fn resign(&self, epoch: Epoch) {
        if let Some(etcd) = &self.etcd {
            return etcd.abandon(epoch).await;
        }
        let mut request = Request::new(Mode::QuorumElection, None, Epoch::NONE);
        request.on_behalf = true;
        if let Err(error) = run_promotion(&self.peers, &request).await {
            warn!(%error, "handover failed");
        }
    }

    /// Completes if this node must stop waiting for its switchover from `epoch`.
    async fn until_stalled(&self, epoch: Epoch) {
        sleep(STEP_DOWN_MAX).await;
        while !self.peers.own().await.is_some_and(|own| Handover::resigns_if_stalled(&own, epoch)) {
            sleep(RETRY).await;
        }
    }

    pub(super) async fn supersede_abandoned_promises(&self) {
        let Some(elections) = self.elections else { return };
        let started = Instant::now();
        let mut promises = AbandonedPromises::default();
        loop {
            sleep(elections.timeout).await;
            if !self.peers.own().await.is_some_and(|own| promises.must_survey(&own)) {
                continue;
            }
            let nodes = self.peers.survey().await;
            match promises.plan(&nodes, stall_timeout(elections.timeout), started.elapsed()) {
                Some(Remedy::Switchover(request)) => {
                    warn!("a member has promised an epoch that never started; running a switchover");
                    if let Err(error) = run_promotion(&self.peers, &request).await {
                        warn!(%error, "handover failed");
                    }
                }
                Some(Remedy::StepDown(epoch)) => {
                    warn!("a member has promised an epoch that never started; stepping down for an election");
                    let order = Order::StandDown(Pledge { epoch, by: Uuid::new_v4() });
                    if let Err(error) = self.peers.command(&self.address, &order, elections.timeout).await {
                        warn!(%error, "handover failed");
                    }
                }
                None => {}
            }
        }
    }
}
