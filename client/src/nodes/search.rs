//! Finds a new RW while requests wait for one, or for a silent one.
//!
//! A survey lasts as long as its slowest node. A search polls each node by itself, so that silent ones delay nothing.
//!
//! Invariants: only a waiting request drives a search, a node has at most one probe in flight, and a node counts as
//! the RW here only by its own status.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use headwater_protocol::Epoch;
use headwater_protocol::status::{NodeStatus, Role};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Node, Nodes, Topology};
use crate::ClientError;
use crate::timing::SLOW;

/// How often a search probes each node. It adds to the duration of a failover.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// What the waiting requests of a client share.
#[derive(Default)]
pub(super) struct Search {
    /// When the next probes are due. The request that holds the lock sends them for all.
    due: Mutex<Option<Instant>>,
    /// Notified after each change of the topology's RW, and each status from it.
    pub(super) changed: Notify,
}

/// The latest status of an RW that was not known to be superseded.
pub(super) struct Sighting {
    pub(super) node: Arc<Node>,
    pub(super) epoch: Epoch,
    pub(super) at: Instant,
}

impl Topology {
    /// The nodes that can become the RW, and the non-voters that the client reads from anyway.
    fn worth_probing(&self) -> Vec<Arc<Node>> {
        let is_idle = |node: &Arc<Node>| self.non_voters.contains(&node.address) && !self.ros.is_active(node);
        self.nodes.iter().filter(|node| !is_idle(node)).cloned().collect()
    }
}

impl Nodes {
    /// Applies one node's status at once. Returns the RW that it follows, if that is a new node.
    pub(super) fn learn(&self, node: &Arc<Node>, report: &NodeStatus) -> Option<Arc<Node>> {
        let (mut topology, epoch) = (self.topology.lock(), report.epoch);
        // Only a complete survey can choose a cluster, or return to an earlier epoch.
        if !self.pin.is(report.cluster_id) || epoch < topology.latest_epoch {
            return None;
        }
        topology.latest_epoch = epoch;
        if report.role != Role::Rw {
            let rw =
                &report.upstream.as_ref().filter(|rw| rw.connected && epoch > topology.rw_epoch)?.address;
            return topology.find(rw).is_none().then(|| self.find_or_add(&mut topology, rw));
        }
        topology.adopt(node, epoch);
        topology.sighting = Some(Sighting { node: node.clone(), epoch, at: Instant::now() });
        self.search.changed.notify_waiters();
        None
    }

    /// Completes once an RW has responded after `since`.
    pub(super) fn rw_seen_since(self: &Arc<Self>, since: Instant) -> BoxFuture<'static, ()> {
        self.search_until(Box::new(move |topology| {
            topology
                .sighting
                .as_ref()
                .is_some_and(|seen| seen.at > since && seen.epoch == topology.latest_epoch)
        }))
    }

    /// Completes once the RW of a later epoch has responded.
    pub(super) fn superseded(self: &Arc<Self>, epoch: Epoch) -> BoxFuture<'static, ()> {
        self.search_until(Box::new(move |topology| topology.rw_epoch > epoch))
    }

    /// Runs `set_up`, which connects to `address` and sends no write. If that is a slow RW, it fails once another node
    /// has responded as the RW.
    pub(crate) async fn unless_replaced<T>(
        self: &Arc<Self>,
        address: &str,
        set_up: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let replaced = async {
            let Some(rw) = self.rw().filter(|rw| rw.address == address) else { return pending().await };
            let began = Instant::now();
            sleep(SLOW).await;
            let is_other = move |seen: &Sighting| seen.at > began && seen.node.address != rw.address;
            self.search_until(Box::new(move |topology| topology.sighting.as_ref().is_some_and(&is_other)))
                .await;
        };
        tokio::select! {
            biased;
            result = set_up => result,
            () = replaced => Err(ClientError::superseded(address, false)),
        }
    }

    fn search_until(
        self: &Arc<Self>,
        is_found: Box<dyn Fn(&Topology) -> bool + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        let nodes = self.clone();
        Box::pin(async move {
            loop {
                // Created before the check, so that it misses no change.
                let changed = nodes.search.changed.notified();
                if is_found(&nodes.topology.lock()) {
                    return;
                }
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = nodes.keep_probing() => {}
                }
            }
        })
    }

    async fn keep_probing(self: &Arc<Self>) {
        let mut due = self.search.due.lock().await;
        loop {
            sleep_until(due.unwrap_or_else(Instant::now)).await;
            *due = Some(Instant::now() + PROBE_INTERVAL);
            // An RW that is only slow gets no further load.
            let busy = self.rw().filter(|rw| !rw.has_failed());
            let nodes = self.topology.lock().worth_probing();
            for node in nodes.into_iter().filter(|node| busy.as_ref().is_none_or(|rw| !Arc::ptr_eq(rw, node)))
            {
                tokio::spawn(self.clone().probe(node));
            }
        }
    }

    async fn probe(self: Arc<Self>, mut node: Arc<Node>) {
        while let Some(rw) = node.probe().await.and_then(|report| self.learn(&node, &report)) {
            node = rw;
        }
    }
}

#[cfg(test)]
mod tests;
