//! Which node serves a watch on a cluster, and when the watch moves to another.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Error, Lsn};
use tokio::time::Instant;
use tracing::debug;

use super::subscription::{OPEN_TIMEOUT, Subscription};
use crate::ClientError;
use crate::client::Client;
use crate::timing::Retries;

/// A probe starts a survey if the last one is older than this: a superseded RW may not know of its successor.
const SURVEY_AGE_MAX: Duration = Duration::from_millis(1500);

/// A watch that can continue on any node.
pub(crate) trait Resumable {
    /// Follows one node until it fails, or until the consumer is gone.
    fn follow_node(
        &mut self,
        failover: &mut Failover,
        address: &str,
    ) -> impl Future<Output = Result<(), ClientError>> + Send;
}

pub(crate) struct Failover {
    client: Client,
    retries: Retries,
    with_meta: bool,
    /// The session's position when the watch started.
    session_lsn: Lsn,
}

impl Failover {
    /// Runs a watch until its consumer is gone, it fails, or no node can serve it within the client's deadline.
    pub(crate) async fn run(
        client: Client,
        with_meta: bool,
        watch: &mut impl Resumable,
    ) -> Result<(), ClientError> {
        let (retries, session_lsn) = (Retries::until(client.expiry()), client.position());
        let mut this = Failover { retries, client, with_meta, session_lsn };
        loop {
            let mut began = Instant::now();
            let mut last_error = this.client.no_node();
            let (mut readers, mut tried) = (VecDeque::from(this.client.readers()), Vec::new());
            while let Some(address) = readers.pop_front() {
                let Err(error) = watch.follow_node(&mut this, &address).await else { return Ok(()) };
                if matches!(error, ClientError::Malformed { .. }) || !error.is_node_failure() {
                    return Err(error);
                }
                debug!(node = address, %error, "watch lost; resuming elsewhere");
                last_error = error;
                tried.push(address);
                if began.elapsed() > OPEN_TIMEOUT {
                    // The nodes may have changed meanwhile.
                    (began, readers) = (Instant::now(), this.client.readers().into());
                    readers.retain(|reader| !tried.contains(reader));
                }
            }
            if !this.retries.pause().await {
                return Err(last_error);
            }
            this.client.nodes().survey_since(began, this.client.expiry()).await;
        }
    }

    /// Connects to a node that is fit to serve the watch.
    ///
    /// History checks must use this connection, which a node closes before it discards any of its log.
    pub(crate) async fn open(&self, address: &str) -> Result<(Subscription, Box<NodeStatus>), ClientError> {
        let opened = Box::pin(Subscription::open(self.client.identity(), address, self.with_meta));
        let mut subscription = self.client.nodes().unless_replaced(address, opened).await?;
        let report = subscription.report().await?;
        self.check(address, &report)?;
        Ok((subscription, report.into()))
    }

    /// Whether the node may lack a write that the session had seen. The watch must then start with a strong read. It
    /// cannot wait for the LSN: after a failover that lost the write, the log may never reach it.
    pub(crate) fn lags_session(&self, report: &NodeStatus) -> bool {
        applied(report) < self.session_lsn
    }

    /// Restarts the deadline if an RO rejected a strong read with `ReplicaBehind`. A watch thus outlasts an outage of
    /// the RW while an RO is up.
    pub(crate) fn strong_read_failed(&mut self, role: Role, error: &ClientError) {
        if role == Role::Ro
            && matches!(
                error,
                ClientError::Refused(Error::ReplicaBehind { .. } | Error::HistoryUnreadable { .. })
            )
        {
            self.retries.extend_deadline(self.client.expiry());
        }
    }

    /// Handles the loss of the watch's node. If it has delivered anything, the deadline and the backoff restart. If it
    /// has only kept the watch open for longer than [`OPEN_TIMEOUT`], the deadline alone restarts.
    pub(crate) fn node_lost(&mut self, served_since: Instant, has_delivered: bool) {
        if has_delivered {
            self.retries = Retries::until(self.client.expiry());
        } else if served_since.elapsed() > OPEN_TIMEOUT {
            self.retries.extend_deadline(self.client.expiry());
        }
    }

    /// Handles the response to a probe. Fails if the watch must leave the node.
    pub(crate) fn probed(&self, address: &str, report: &NodeStatus) -> Result<(), ClientError> {
        self.client.nodes().refresh_after(SURVEY_AGE_MAX);
        self.check(address, report)
    }

    /// Fails if the node is not in the pinned cluster, or has missed a promotion.
    pub(crate) fn check(&self, address: &str, report: &NodeStatus) -> Result<(), ClientError> {
        let nodes = self.client.nodes();
        nodes.pin().admit(address, report.cluster_id)?;
        let (epoch, rw_epoch) = (report.epoch, nodes.rw_epoch());
        if rw_epoch >= epoch.next_term() {
            let why = format!("{address} is in epoch {epoch}, which epoch {rw_epoch} has superseded");
            return Err(Error::ReplicaBehind { applied: applied(report), why }.into());
        }
        Ok(())
    }
}

pub(crate) fn applied(report: &NodeStatus) -> Lsn {
    report.positions.visible.or(report.positions.applied).unwrap_or_default()
}
