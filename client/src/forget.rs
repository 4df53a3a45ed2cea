//! Members that will never come back.

use headwater_protocol::order::Order;
use headwater_protocol::status::Role;
use tokio::time::Instant;

use crate::{Client, ClientError, ControlPlane};

impl Client {
    /// Takes a node that is gone for good off the cluster's members, by its name, address or id: no promotion asks for it any more, and no RO that
    /// joins waits for it. It must not come back with what it has.
    ///
    /// Refused while it is attached, and until as many other ROs have all of the log as commits wait for: it may have writes that they have not.
    pub async fn forget(&self, node: &str) -> Result<(), ClientError> {
        let expires = self.expiry();
        let statuses =
            self.status().await.into_iter().filter_map(|(address, status)| Some((address, status.ok()?)));
        let rw =
            statuses.filter(|(_, status)| status.role == Role::Rw).max_by_key(|(_, status)| status.epoch);
        let (address, _) = rw.ok_or_else(|| self.no_rw())?;
        let left = expires.saturating_duration_since(Instant::now());
        self.command(&address, &Order::Forget { node: node.to_owned() }, left).await.map(drop)
    }
}
