//! Probes the holder of the leader key, to find one that cannot commit (F13, F14).

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use headwater_client::{ClientError, ControlPlane};
use headwater_coordination::{Error, Holder, Holding, NotAcquired};
use headwater_failover::NodeView;
use headwater_failover::election::{self, Fault, Probe, Watchdog};
use headwater_failover::internal::finds_holder_serving;
use headwater_protocol::Epoch;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::warn;

use super::Coordination;
use super::leader_key::Claim;
use crate::peers::{Peers, STATUS_TIMEOUT};

/// The minimum timeout of a probe. For a silent holder, the timeout shrinks to the time left until it counts as failed.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// An RO's watch on one holder.
pub(super) struct Monitor {
    pub(super) holder: Holder,
    watchdog: Watchdog,
    /// The last probe got neither a response nor a refusal.
    pub(super) is_silent: bool,
    /// The holder's epoch, if the last check probed it and found it serving.
    pub(super) reached_epoch: Option<Epoch>,
    started: Instant,
}

impl Monitor {
    pub(super) fn new(holder: Holder, ttl: Duration, lease: Duration) -> Monitor {
        let mut watchdog = Watchdog::new(holder.node, holder.epoch, ttl);
        watchdog.lease = lease;
        Monitor { holder, watchdog, is_silent: false, reached_epoch: None, started: Instant::now() }
    }

    /// Whether the last probe found a fault that has not yet lasted long enough to justify a preemption.
    pub(super) fn is_suspicious(&self, own: &NodeView) -> bool {
        self.watchdog.time_left(own, self.started.elapsed()).is_some()
    }

    /// Probes the holder if the RO `own` has a reason to. Returns a fault that justifies a preemption.
    pub(super) async fn check(&mut self, peers: &Peers, own: &NodeView) -> Option<Fault> {
        self.reached_epoch = None;
        if !self.watchdog.must_probe(own) {
            self.is_silent = false;
            return None;
        }
        let (address, sent) = (&self.holder.address, self.started.elapsed());
        let left = self.watchdog.time_left(own, sent).filter(|left| self.is_silent && !left.is_zero());
        let limit = left.map_or(STATUS_TIMEOUT, |left| left.clamp(PROBE_TIMEOUT_MIN, STATUS_TIMEOUT));
        let response = peers.view(address, limit).await;
        let failed_early = self.started.elapsed() - sent < limit;
        let probe = match &response {
            Ok(node) => Probe::Responded(node),
            Err(ClientError::Unreachable { .. }) if failed_early && refuses(address).await => Probe::Refused,
            Err(_) => Probe::Silent,
        };
        self.is_silent = matches!(probe, Probe::Silent);
        self.reached_epoch = finds_holder_serving(own, self.holder.node, probe).then_some(self.holder.epoch);
        self.watchdog.observe(own, probe, sent, self.started.elapsed())
    }

    /// Whether the `nodes` of a survey may now preempt the holder for the `fault` that [`Monitor::check`] returned.
    pub(super) fn may_preempt(&mut self, fault: Fault, nodes: &[NodeView]) -> bool {
        self.watchdog.observe_survey(fault, nodes, self.started.elapsed())
    }
}

pub(super) fn log_preemption(holder: &Holder, fault: Fault) {
    warn!(rw = holder.name, epoch = %holder.epoch, why = %fault, "preempting the holder of the leader key");
}

/// F4. A node keeps its port open between roles, so a refusal shows that its process has ended.
async fn refuses(address: &str) -> bool {
    let connected = timeout(STATUS_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

impl Coordination {
    /// Takes the leader key for `epoch`. May preempt the RW of the `followed` epoch, depending on the time `waited`.
    pub(super) async fn claim(
        &self,
        followed: Epoch,
        epoch: Epoch,
        waited: Duration,
    ) -> Result<Claim, NotAcquired> {
        match self.key.claim(epoch, None).await {
            Err(NotAcquired::Held(holder))
                if election::promoted_may_preempt(followed, holder.epoch, waited) =>
            {
                let holding = self.holding_of(&holder).await?;
                log_preemption(&holder, Fault::Superseded);
                self.key.claim(epoch, holding).await
            }
            result => result,
        }
    }

    /// Reads the leader key for a conditional preemption of `holder`; `None` if `holder` no longer has it.
    pub(super) async fn holding_of(&self, holder: &Holder) -> Result<Option<Holding>, Error> {
        Ok(self.coordinator.holding().await?.filter(|holding| holding.holder() == holder))
    }
}
