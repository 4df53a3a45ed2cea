//! This node's requests to the cluster. Those for the node itself bypass the network.

mod kept;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{ClientError, Connection, ControlPlane};
use headwater_failover::{NodeView, addresses_to_ask};
use headwater_node::{Current, Host};
use headwater_protocol::Error;
use headwater_protocol::order::{Obeyed, Order};
use headwater_security::Identity;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tracing::debug;

use self::kept::KeptConnections;

/// How long a node may take to accept a connection, and then to send its status.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The status timeout when nothing can proceed without that node.
pub(crate) const SLOW_STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The status timeout for a node that has just failed to respond.
pub(crate) const SILENT_STATUS_TIMEOUT: Duration = Duration::from_millis(100);

/// The cluster as this node reaches it.
#[derive(Clone)]
pub(crate) struct Peers {
    current: Current,
    identity: Identity,
    /// This node's advertised address.
    address: String,
    /// Addresses to survey in addition to the members.
    seeds: Vec<String>,
    /// Where to look for members whose address is unknown (F24).
    configured: Vec<String>,
    /// An address for which surveys wait only briefly, and for how long.
    silent: Option<(String, Duration)>,
    status_timeout: Duration,
    /// `None` if each request opens its own connection. Clones share them.
    kept: Option<Arc<KeptConnections>>,
}

impl Peers {
    pub(crate) fn of(host: &Host) -> Peers {
        Peers {
            current: host.current.clone(),
            identity: host.identity.clone(),
            address: host.address.clone(),
            seeds: Vec::new(),
            configured: host.configured_addresses.clone(),
            silent: None,
            status_timeout: STATUS_TIMEOUT,
            kept: None,
        }
    }

    pub(crate) fn with_seeds(self, seeds: Vec<String>) -> Peers {
        Peers { seeds, ..self }
    }

    pub(crate) fn with_timeout(self, status_timeout: Duration) -> Peers {
        Peers { status_timeout, ..self }
    }

    /// Lets requests that follow each other closely share a connection.
    pub(crate) fn keeping_connections(self) -> Peers {
        Peers { kept: Some(Arc::default()), ..self }
    }

    /// Starts to open a connection for a request that may follow, if connections are kept.
    pub(crate) fn connect_ahead(&self, address: &str) {
        let Some(kept) = self.kept.as_ref().filter(|_| address != self.address) else { return };
        let identity = self.identity.clone();
        let to = address.to_owned();
        kept.expect(
            address,
            tokio::spawn(async move { Connection::open_as(&identity, &to, STATUS_TIMEOUT).await }),
        );
    }

    pub(crate) fn close_connections(&self) {
        self.kept.iter().for_each(|kept| kept.clear());
    }

    async fn connect(&self, address: &str, timeout: Duration) -> Result<Connection, ClientError> {
        if let Some(kept) = &self.kept
            && let Some(connection) = kept.take(address).await
        {
            return connection;
        }
        Connection::open_as(&self.identity, address, timeout).await
    }

    fn keep(&self, connection: Connection) {
        if let Some(kept) = &self.kept {
            kept.keep(connection);
        }
    }

    /// The node at one `host` among those that the name in `address` leads to.
    pub(crate) async fn view_via(&self, address: &str, host: SocketAddr) -> Option<NodeView> {
        let connection =
            Connection::open_via(&self.identity, address, host, self.status_timeout).await.ok()?;
        Some(NodeView::of(address, &connection.status(self.status_timeout).await.ok()?))
    }

    /// Has no effect if another address is silent already.
    pub(crate) fn with_silent(mut self, address: &str, timeout: Duration) -> Peers {
        self.silent.get_or_insert_with(|| (address.to_owned(), timeout));
        self
    }

    /// This node; `None` between two roles.
    pub(crate) async fn own(&self) -> Option<NodeView> {
        self.view(&self.address, STATUS_TIMEOUT).await.ok()
    }

    /// The nodes at `addresses` that respond.
    pub(crate) async fn views(&self, addresses: &[String]) -> Vec<NodeView> {
        self.ask(addresses).await.into_iter().flatten().collect()
    }

    async fn ask(&self, addresses: &[String]) -> Vec<Result<NodeView, ClientError>> {
        let timeout = |address: &String| match &self.silent {
            Some((silent, timeout)) if silent == address => *timeout,
            _ => self.status_timeout,
        };
        let responses = join_all(addresses.iter().map(|address| self.view(address, timeout(address)))).await;
        let log = |error: &ClientError| debug!(%error, "a peer did not send its status");
        responses.into_iter().map(|response| response.inspect_err(log)).collect()
    }
}

impl ControlPlane for Peers {
    async fn responses(&self) -> Vec<Result<NodeView, ClientError>> {
        let mut errors = Vec::new();
        let mut nodes = Vec::from_iter(self.own().await);
        let mut asked = BTreeSet::from([self.address.clone()]);
        while let Some(cluster) = nodes.first().map(|own| own.cluster_id) {
            let mut unasked = self.seeds.clone();
            let members = nodes.iter().flat_map(|node| &node.members.nodes);
            unasked.extend(addresses_to_ask(members, &self.configured));
            unasked.retain(|address| asked.insert(address.clone()));
            if unasked.is_empty() {
                break;
            }
            for response in self.ask(&unasked).await {
                let node = match response {
                    Ok(node) => node,
                    Err(error) => {
                        errors.push(error);
                        continue;
                    }
                };
                let is_new = nodes.iter().all(|known| known.advertised != node.advertised);
                // An empty node at a configured address may be meant for another cluster.
                let mut members = nodes.iter().flat_map(|known| &known.members.nodes);
                let is_expected = self.seeds.contains(&node.address)
                    || members.any(|member| member.node == node.id || member.address == node.address);
                if is_new && node.cluster_id.map_or(is_expected, |id| Some(id) == cluster) {
                    nodes.push(node);
                }
            }
        }
        nodes.into_iter().map(Ok).chain(errors.into_iter().map(Err)).collect()
    }

    async fn view(&self, address: &str, timeout: Duration) -> Result<NodeView, ClientError> {
        let report = if address == self.address {
            // A status reads files, which must not delay lease renewals (C2).
            let current = self.current.clone();
            let report = spawn_blocking(move || Handle::current().block_on(current.status(timeout)));
            report.await.ok().flatten().ok_or(Error::Stopping)?
        } else {
            let connection = self.connect(address, timeout).await?;
            let report = connection.status(timeout).await?;
            self.keep(connection);
            report
        };
        Ok(NodeView::of(address, &report))
    }

    async fn command(&self, address: &str, order: &Order, timeout: Duration) -> Result<Obeyed, ClientError> {
        if address == self.address {
            return Ok(self.current.execute(order, timeout).await?);
        }
        let connection = self.connect(address, timeout).await?;
        let obeyed = connection.order(order, timeout).await?;
        self.keep(connection);
        Ok(obeyed)
    }
}
