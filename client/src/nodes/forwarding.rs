//! Chooses the ROs that forward a client's writes while it cannot reach the RW.
//!
//! Invariant: a client starts to forward only after a survey in which the RW did not respond, and stops as soon as an RW
//! does. A client that reaches the RW therefore pays nothing for this.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::status::{NodeStatus, Role};

use super::{Node, Nodes, Reports};

/// How often a client that forwards its writes checks whether it can reach the RW again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a client keeps a connection that leads to no RW. It limits the handshakes during an outage.
const DEAD_END_AGE_MAX: Duration = Duration::from_secs(5);

/// Where a write goes.
pub(crate) struct Route {
    pub(crate) node: Arc<Node>,
    pub(crate) is_forwarded: bool,
}

/// The nodes that should forward writes, given those that responded to a survey.
pub(super) fn forwarders(responses: &[(&Arc<Node>, &NodeStatus)], was_forwarding: bool) -> Vec<Arc<Node>> {
    let reports = Vec::from_iter(responses.iter().map(|(_, report)| *report));
    let attached = responses.iter().filter(|(_, report)| report.follows_unreached_rw(&reports));
    let mut nodes = Vec::from_iter(attached.map(|(node, _)| Arc::clone(node)));
    // During a failover no RO is attached. The next RW is probably unreachable too, and an attempt there takes seconds.
    if nodes.is_empty() && was_forwarding && reports.iter().all(|report| report.role != Role::Rw) {
        nodes.extend(responses.iter().map(|(node, _)| Arc::clone(node)));
    }
    nodes
}

impl Nodes {
    /// Where to send a write, if anywhere.
    pub(crate) fn route(&self) -> Option<Route> {
        let topology = self.topology.lock();
        match topology.forwarders.iter().min_by_key(|node| node.has_failed()) {
            Some(node) => Some(Route { node: node.clone(), is_forwarded: true }),
            None => topology.rw.clone().map(|node| Route { node, is_forwarded: false }),
        }
    }

    /// Starts a survey in the background, unless the last one is recent. It ends the forwarding if the RW responds.
    pub(crate) fn recheck_rw(self: &Arc<Self>) {
        self.refresh_after(RECHECK_INTERVAL);
    }

    /// If a survey found no way to an RW, reconnects to each seed that may be a load balancer. It may then choose a
    /// node that is not silent or cut off.
    pub(super) fn leave_dead_ends(&self, reports: &Reports) {
        let leads_to_rw = |report: &NodeStatus| report.upstream.as_ref().is_none_or(|rw| rw.connected);
        if reports.iter().flat_map(|(_, report)| report).any(leads_to_rw) {
            return;
        }
        for (node, report) in reports.iter().filter(|(node, _)| self.is_seed(node)) {
            if !report.as_ref().is_ok_and(|report| report.address == node.address) {
                node.retire_link(DEAD_END_AGE_MAX);
            }
        }
    }

    /// Makes writes go only to the RW itself.
    pub(crate) fn forbid_forwarding(&self) {
        self.topology.lock().may_forward = false;
    }
}
