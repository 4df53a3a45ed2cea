//! Member removal.

use std::slice;

use headwater_protocol::order::Order;
use headwater_protocol::replication::Member;
use headwater_protocol::status::{NodeStatus, Role};
use tokio::time::{Instant, timeout_at};

use crate::durability::is_established;
use crate::{Client, ClientError, ControlPlane, member_address, no_route};

impl Client {
    /// Removes a permanently lost member by name, address or id. Promotions and joining ROs no longer wait for it.
    /// The node must not rejoin with its old data.
    ///
    /// Refused while the node is attached, and until a commit quorum of other ROs has the complete log: it may hold
    /// writes that they lack. With the commit mode `auto`, the last other voter can be removed if it refuses connections.
    pub async fn forget(&self, node: &str) -> Result<(), ClientError> {
        self.remove_member(node, false).await
    }

    /// Like [`Client::forget`], but also if too few ROs are attached, or the last other voter may be alive. **The absent
    /// members must be down.** Any writes that they have acknowledged under another RW are lost.
    pub async fn force_forget(&self, node: &str) -> Result<(), ClientError> {
        self.remove_member(node, true).await
    }

    async fn remove_member(&self, node: &str, force: bool) -> Result<(), ClientError> {
        let expires = self.expiry();
        let (address, before) = self.rw_report().await?;
        let advertised =
            timeout_at(expires, member_address::advertised(node, slice::from_ref(&before))).await;
        let node = advertised.ok().flatten().unwrap_or_else(|| node.to_owned());
        let id = before.members.nodes.iter().find(|member| member.is_named(&node)).map(|member| member.node);
        let left = expires.saturating_duration_since(Instant::now());
        self.command(&address, &Order::Forget { node, force }, left).await?;
        let is_removed = |rw: &NodeStatus| rw.members.nodes.iter().all(|member| Some(member.node) != id);
        // A new epoch commits only once every member has its list, so there is nothing to wait for while one is absent.
        let is_complete = |rw: &NodeStatus, nodes: &[NodeStatus]| {
            let responds = |member: &Member| nodes.iter().any(|node| node.node == member.node);
            rw.epoch == before.epoch || !rw.members.nodes.iter().all(responds) || is_established(rw, nodes)
        };
        self.until_reconfigured(&before, is_removed, is_complete).await.map(drop)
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
