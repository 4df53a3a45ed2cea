//! Member removal.

use headwater_protocol::order::Order;
use headwater_protocol::status::Role;
use tokio::time::{Instant, timeout_at};

use crate::{Client, ClientError, ControlPlane, member_address};

impl Client {
    /// Removes a permanently lost member by name, address or id. Promotions and joining ROs no longer wait for it.
    /// The node must not rejoin with its old data.
    ///
    /// Refused while the node is attached, and until a commit quorum of other ROs has the complete log: it may hold writes that they lack.
    pub async fn forget(&self, node: &str) -> Result<(), ClientError> {
        let expires = self.expiry();
        let statuses =
            self.status().await.into_iter().filter_map(|(address, status)| Some((address, status.ok()?)));
        let rw =
            statuses.filter(|(_, status)| status.role == Role::Rw).max_by_key(|(_, status)| status.epoch);
        let (address, status) = rw.ok_or_else(|| self.no_rw())?;
        let advertised = timeout_at(expires, member_address::advertised(node, &[status])).await;
        let node = advertised.ok().flatten().unwrap_or_else(|| node.to_owned());
        let left = expires.saturating_duration_since(Instant::now());
        self.command(&address, &Order::Forget { node }, left).await.map(drop)
    }
}
