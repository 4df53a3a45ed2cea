//! Member removal.

use headwater_protocol::order::Order;
use headwater_protocol::status::{NodeStatus, Role};
use tokio::time::{Instant, timeout_at};

use crate::{Client, ClientError, ControlPlane, member_address, no_route};

impl Client {
    /// Removes a permanently lost member by name, address or id. Promotions and joining ROs no longer wait for it.
    /// The node must not rejoin with its old data.
    ///
    /// Refused while the node is attached, and until a commit quorum of other ROs has the complete log: it may hold
    /// writes that they lack.
    pub async fn forget(&self, node: &str) -> Result<(), ClientError> {
        let expires = self.expiry();
        let (address, status) = self.rw_report().await?;
        let advertised = timeout_at(expires, member_address::advertised(node, &[status])).await;
        let node = advertised.ok().flatten().unwrap_or_else(|| node.to_owned());
        let left = expires.saturating_duration_since(Instant::now());
        self.command(&address, &Order::Forget { node }, left).await.map(drop)
    }

    /// The address and status of the RW with the latest epoch.
    pub(crate) async fn rw_report(&self) -> Result<(String, NodeStatus), ClientError> {
        let all = self.status().await;
        let reports = all.iter().filter_map(|(address, report)| Some((address, report.as_ref().ok()?)));
        let rw = reports.filter(|(_, report)| report.role == Role::Rw).max_by_key(|(_, report)| report.epoch);
        rw.map(|(address, report)| (address.clone(), report.clone()))
            .ok_or_else(|| no_route::error(&all).unwrap_or_else(|| self.no_rw()))
    }
}
