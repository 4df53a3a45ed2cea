//! How a promotion reaches the nodes.

use std::time::Duration;

use headwater_failover::NodeView;
use headwater_protocol::order::{Obeyed, Order};

use crate::{Client, ClientError, Connection, PromotionError};

/// The requests that a promotion sends. [`Client`] sends them over the network; a node that promotes itself
/// executes its own directly.
pub trait ControlPlane: Sync {
    /// The nodes of the cluster that respond, each once, and the errors of the other addresses.
    fn responses(&self) -> impl Future<Output = Vec<Result<NodeView, ClientError>>> + Send;

    /// The nodes of the cluster that respond, each once.
    fn survey(&self) -> impl Future<Output = Vec<NodeView>> + Send {
        async { self.responses().await.into_iter().flatten().collect() }
    }

    /// Like [`ControlPlane::survey`], but fails if a member has another protocol version. It is alive, and nothing can
    /// fence it.
    fn survey_for_promotion(&self) -> impl Future<Output = Result<Vec<NodeView>, PromotionError>> + Send {
        async {
            let responses = self.responses().await;
            let members = || responses.iter().flatten().flat_map(|node| &node.members.nodes);
            for response in &responses {
                if let Err(ClientError::OtherVersion { address, why }) = response
                    && let Some(member) = members().find(|member| member.address == *address)
                {
                    return Err(PromotionError::OtherVersion {
                        name: member.name.clone(),
                        address: address.clone(),
                        why: why.clone(),
                    });
                }
            }
            Ok(responses.into_iter().flatten().collect())
        }
    }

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
}

impl ControlPlane for Client {
    async fn responses(&self) -> Vec<Result<NodeView, ClientError>> {
        let reports = self.status().await.into_iter();
        reports.map(|(address, report)| Ok(NodeView::of(address, &report?))).collect()
    }

    async fn view(&self, address: &str, timeout: Duration) -> Result<NodeView, ClientError> {
        Ok(self.open_checked(address, timeout).await?.1)
    }

    async fn command(&self, address: &str, order: &Order, timeout: Duration) -> Result<Obeyed, ClientError> {
        self.open_checked(address, timeout).await?.0.order(order, timeout).await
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
        let report = connection.status(timeout).await.map_err(unreachable)?;
        self.nodes().pin().reject_foreign(address, report.cluster_id)?;
        Ok((connection, NodeView::of(address, &report)))
    }
}
