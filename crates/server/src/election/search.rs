//! Looks for the RW while an RO has no epoch lease, in a cluster without etcd (F1, F20).
//!
//! A new RW redirects only the members (F9). Another RO would keep its link to a silent RW for six leases, and then try one
//! address after another. It would also reach only one of the hosts behind a name.

use std::future::pending;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use headwater_client::ControlPlane;
use headwater_failover::serving::is_later_rw;
use headwater_failover::startup::count_hosts;
use headwater_failover::{NodeView, addresses_to_ask};
use headwater_protocol::order::Order;
use headwater_resolver::resolve;
use tokio::time::sleep;

use super::{Failover, LOCAL_TIMEOUT};
use crate::peers::{Peers, STATUS_TIMEOUT};
use crate::startup::call_previous_rw;

/// How often this node checks whether it has an epoch lease.
const LEASE_POLL: Duration = Duration::from_millis(500);
/// The pause between two requests to one address. It grows with the outage.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Failover {
    /// Runs beside the RO role.
    pub(super) async fn search_for_rw(&self) {
        loop {
            if let Some(own) = self.peers.own().await.filter(|own| !own.is_leased()) {
                let is_member = own.keeps_log && own.cluster_id.is_some();
                tokio::select! {
                    rw = self.find_later_rw(&own), if !is_member => {
                        // It fails only if the role is ending.
                        let _ = self.current.execute(&Order::Follow { rw }, LOCAL_TIMEOUT).await;
                    }
                    () = self.until_changed(&own) => continue,
                    () = call_previous_rw(&self.peers, &own, &self.address) => {}
                }
            }
            sleep(LEASE_POLL).await;
        }
    }

    /// Returns once this node has an epoch lease, or another epoch than `before`.
    async fn until_changed(&self, before: &NodeView) {
        loop {
            sleep(LEASE_POLL).await;
            if self.peers.own().await.is_none_or(|own| own.is_leased() || own.epoch != before.epoch) {
                return;
            }
        }
    }

    /// Asks each address on its own, so that a silent one delays no other. Returns the RW's address.
    async fn find_later_rw(&self, own: &NodeView) -> String {
        let peers = self.peers.clone().keeping_connections();
        let has_joined = own.cluster_id.is_some();
        let addresses = match has_joined {
            true => addresses_to_ask(own.members.nodes.iter(), &self.configured),
            false => self.configured.clone(),
        };
        let began = Instant::now();
        let watch = async |address: &String| loop {
            let nodes = match has_joined {
                true => Vec::from_iter(peers.view(address, STATUS_TIMEOUT).await),
                false => nodes_behind(&peers, address).await,
            };
            if let Some(rw) = nodes.into_iter().find(|node| is_later_rw(own, node)) {
                return rw.advertised;
            }
            sleep((began.elapsed() / 16).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        };
        match FuturesUnordered::from_iter(addresses.iter().map(watch)).next().await {
            Some(rw) => rw,
            None => pending().await,
        }
    }
}

/// The responding nodes behind a name that leads to several hosts. The follower itself reaches the node behind any other.
async fn nodes_behind(peers: &Peers, address: &str) -> Vec<NodeView> {
    let hosts = resolve(address).await.unwrap_or_default();
    if count_hosts(&hosts) < 2 {
        return Vec::new();
    }
    let responses = join_all(hosts.iter().map(|host| peers.view_via(address, *host))).await;
    responses.into_iter().flatten().collect()
}
