//! Keeps a copy of a running cluster out of its original's elections (F24).

use std::time::Instant;

use headwater_coordination::{Coordinator, Error};
use headwater_failover::{DrillDetector, EtcdAccess};
use headwater_node::Host;
use parking_lot::Mutex;
use tracing::{error, info};

use super::RETRY;
use crate::peers::Peers;

const REFUSAL: &str = "this node is a copy, and its original has been running with the same etcd, at addresses that \
     `peers` does not name, so it takes no part in elections: for a drill, give it another `etcd` or none; for a move, \
     stop the old nodes or add them to `peers`, and restart it";

/// Invariant: until this grants access, the node writes nothing to etcd, and contacts no address that it reads there.
pub(super) struct DrillGuard {
    coordinator: Coordinator,
    peers: Peers,
    /// This node's advertised address.
    address: String,
    /// The addresses in `peers` and `rw`.
    configured: Vec<String>,
    started: Instant,
    detector: Mutex<DrillDetector>,
    /// `None` before the first check.
    access: Mutex<Option<EtcdAccess>>,
}

impl DrillGuard {
    pub(super) fn new(coordinator: Coordinator, host: &Host, may_be_in_drill: bool) -> DrillGuard {
        DrillGuard {
            coordinator,
            peers: Peers::of(host),
            address: host.address.clone(),
            configured: host.configured_addresses.clone(),
            started: Instant::now(),
            detector: Mutex::default(),
            access: Mutex::new((!may_be_in_drill).then_some(EtcdAccess::Granted)),
        }
    }

    /// Whether the node may take part in elections. Waits until that is known. The coordinator must know its cluster.
    pub(super) async fn allows_etcd(&self) -> bool {
        while *self.access.lock() != Some(EtcdAccess::Granted) {
            match self.check().await {
                EtcdAccess::Granted => {}
                EtcdAccess::Undecided => tokio::time::sleep(RETRY).await,
                EtcdAccess::Refused => return false,
            }
        }
        true
    }

    /// What the status reports.
    pub(super) fn refusal(&self) -> Option<String> {
        (*self.access.lock() == Some(EtcdAccess::Refused)).then(|| REFUSAL.into())
    }

    async fn check(&self) -> EtcdAccess {
        let access = match self.running().await {
            Ok(running) => {
                let reached = self.reached(&running).await;
                self.detector.lock().observe(
                    &running,
                    &reached,
                    self.started.elapsed(),
                    self.coordinator.ttl(),
                )
            }
            Err(_) => self.detector.lock().miss(),
        };
        match access {
            _ if self.access.lock().replace(access) == Some(access) => {}
            EtcdAccess::Granted => {}
            EtcdAccess::Undecided => {
                info!("waiting until etcd shows that the nodes at the old addresses have stopped")
            }
            EtcdAccess::Refused => error!(why = REFUSAL, "the original of this copy uses the same etcd"),
        }
        access
    }

    /// The addresses of the cluster's live nodes in etcd.
    async fn running(&self) -> Result<Vec<String>, Error> {
        let members = self.coordinator.members().await?;
        let holding = self.coordinator.holding().await?;
        let holder = holding.map(|holding| holding.holder().address.clone());
        Ok(members.into_iter().map(|member| member.address).chain(holder).collect())
    }

    /// The addresses that the settings lead to. A setting can spell an address unlike the node that advertises it.
    async fn reached(&self, running: &[String]) -> Vec<String> {
        let mut reached = self.configured.clone();
        reached.push(self.address.clone());
        if !running.is_empty() && running.iter().all(|address| !reached.contains(address)) {
            reached.extend(self.peers.views(&self.configured).await.into_iter().map(|peer| peer.advertised));
        }
        reached
    }
}
