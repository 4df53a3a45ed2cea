//! How a promotion reaches the nodes.

use std::time::Duration;

use headwater_failover::NodeView;
use headwater_protocol::formats::WithFormats;
use headwater_protocol::order::{Obeyed, Order};

use crate::{Client, ClientError, Connection, operation};

/// The requests that a promotion sends. [`Client`] sends them over the network; a node that promotes itself
/// executes its own directly.
pub trait ControlPlane: Sync {
    /// The nodes of the cluster that respond, each once.
    fn survey(&self) -> impl Future<Output = Vec<NodeView>> + Send;

    /// The node at `address`.
    fn view(
        &self,
        address: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<NodeView, ClientError>> + Send;

    /// Sends a control command to the node at `address`, at most once.
    fn command(
        &self,
        address: &str,
        order: &Order,
        timeout: Duration,
    ) -> impl Future<Output = Result<Obeyed, ClientError>> + Send;

    /// The same for a command with the fields that the exhaustive [`Order`] lacks. By default they are left out, and the
    /// new RW's status then does not show that its promotion may have lost writes.
    fn extended_command(
        &self,
        address: &str,
        order: &WithFormats<Order>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Obeyed, ClientError>> + Send {
        self.command(address, &order.value, timeout)
    }
}

impl ControlPlane for Client {
    async fn survey(&self) -> Vec<NodeView> {
        let reports = self.reports().await.into_iter();
        reports.filter_map(|(address, report)| Some(NodeView::of(address, &report.ok()?))).collect()
    }

    async fn view(&self, address: &str, timeout: Duration) -> Result<NodeView, ClientError> {
        Ok(self.open_checked(address, timeout).await?.1)
    }

    async fn command(&self, address: &str, order: &Order, timeout: Duration) -> Result<Obeyed, ClientError> {
        self.open_checked(address, timeout).await?.0.order(order, timeout).await
    }

    async fn extended_command(
        &self,
        address: &str,
        order: &WithFormats<Order>,
        timeout: Duration,
    ) -> Result<Obeyed, ClientError> {
        self.open_checked(address, timeout).await?.0.extended_order(order, timeout).await
    }
}

impl Connection {
    /// Like [`Connection::order`], with the fields that the exhaustive [`Order`] lacks.
    pub async fn extended_order(
        &self,
        order: &WithFormats<Order>,
        deadline: Duration,
    ) -> Result<Obeyed, ClientError> {
        Ok(self.perform(operation::order(order), deadline).await?.0)
    }
}

impl Client {
    /// A new connection to a node that does not belong to another cluster.
    pub(crate) async fn open_checked(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<(Connection, NodeView), ClientError> {
        let connection = Connection::open_as(self.identity(), address, timeout).await?;
        // Report a transient failure of the status request as `Unreachable`, which shows that no command was sent.
        let unreachable = |error: ClientError| match error {
            _ if error.is_transient() => {
                ClientError::Unreachable { address: address.into(), why: error.to_string() }
            }
            error => error,
        };
        let report = connection.report(timeout).await.map_err(unreachable)?;
        self.nodes().pin().reject_foreign(address, report.cluster_id)?;
        Ok((connection, NodeView::of(address, &report)))
    }
}
