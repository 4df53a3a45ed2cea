//! Probes the node that has the RW's role, to find one that cannot commit (F13, F14).

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use headwater_client::{ClientError, ControlPlane};
use headwater_failover::election::{Fault, Probe, Watchdog};
use headwater_failover::{Incumbent, NodeView, finds_holder_serving};
use headwater_protocol::Epoch;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Failover;
use crate::peers::{Peers, SILENT_STATUS_TIMEOUT, STATUS_TIMEOUT};

/// The minimum timeout of a probe. For a silent node, the timeout shrinks to the time left until it counts as failed.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// An RO's watch on one incumbent.
pub(crate) struct Monitor {
    pub(crate) incumbent: Incumbent,
    peers: Peers,
    watchdog: Watchdog,
    probe_timeout: Duration,
    /// How long a survey waits for the incumbent after a probe has found it silent.
    silent_timeout: Duration,
    /// The last probe got neither a response nor a refusal.
    is_silent: bool,
    /// The incumbent's epoch, if the last check probed it and found it serving.
    pub(super) reached_epoch: Option<Epoch>,
    started: Instant,
}

impl Monitor {
    pub(super) fn new(incumbent: Incumbent, node: &Failover) -> Monitor {
        let stall_timeout = node.stall_timeout.unwrap_or_default();
        let mut watchdog = Watchdog::new(incumbent.node, incumbent.epoch, stall_timeout);
        watchdog.lease = node.lease;
        let election_timeout = node.elections.map_or(Duration::MAX, |elections| elections.timeout);
        Monitor {
            incumbent,
            peers: node.peers.clone(),
            watchdog: watchdog.with_elections(node.elections),
            // The first probe covers the second half of an election timeout.
            probe_timeout: (election_timeout / 2).clamp(PROBE_TIMEOUT_MIN, STATUS_TIMEOUT),
            silent_timeout: (election_timeout / 50).min(SILENT_STATUS_TIMEOUT),
            is_silent: false,
            reached_epoch: None,
            started: Instant::now(),
        }
    }

    /// How much longer the incumbent may keep failing; `None` unless the last probe found a fault.
    pub(super) fn time_left(&self, own: &NodeView) -> Option<Duration> {
        self.watchdog.time_left(own, self.started.elapsed())
    }

    /// Probes the incumbent if the RO `own` has a reason to. Returns a fault that justifies its replacement.
    pub(crate) async fn check(&mut self, own: &NodeView) -> Option<Fault> {
        self.reached_epoch = None;
        if !self.watchdog.must_probe(own) {
            self.is_silent = false;
            return None;
        }
        let address = &self.incumbent.address;
        let sent = self.started.elapsed();
        let left = self.watchdog.time_left(own, sent).filter(|left| self.is_silent && !left.is_zero());
        let limit = left.map_or(self.probe_timeout, |left| left.clamp(PROBE_TIMEOUT_MIN, STATUS_TIMEOUT));
        let response = self.peers.view(address, limit).await;
        let failed_early = self.started.elapsed() - sent < limit;
        let probe = match &response {
            Ok(node) => Probe::Responded(node),
            Err(ClientError::Unreachable { .. }) if failed_early && refuses(address).await => Probe::Refused,
            Err(_) => Probe::Silent,
        };
        self.is_silent = matches!(probe, Probe::Silent);
        let is_serving = finds_holder_serving(own, self.incumbent.node, probe);
        self.reached_epoch = is_serving.then_some(self.incumbent.epoch);
        self.watchdog.observe(own, probe, sent, self.started.elapsed())
    }

    /// Waiting again for an incumbent that was just found silent would only lengthen the outage.
    pub(super) fn spare_wait(&self, peers: Peers) -> Peers {
        if self.is_silent { peers.with_silent(&self.incumbent.address, self.silent_timeout) } else { peers }
    }

    /// Whether the `nodes` of a survey may now replace the incumbent for the `fault` that [`Monitor::check`] returned.
    pub(super) fn may_preempt(&mut self, fault: Fault, nodes: &[NodeView]) -> bool {
        self.watchdog.observe_survey(fault, nodes, self.started.elapsed())
    }
}

/// F4. A node keeps its port open between roles, so a refusal shows that its process has ended.
async fn refuses(address: &str) -> bool {
    let connected = timeout(STATUS_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
