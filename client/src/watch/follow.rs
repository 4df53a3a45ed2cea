//! A watch on a cluster: which node serves it, and when it moves to another.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_protocol::status::{NodeReport, Role};
use headwater_protocol::{Consistency, Error};
use tokio::time::Instant;
use tracing::debug;

use super::subscription::{Event, OPEN_TIMEOUT, Subscription};
use super::{Batches, Cursor};
use crate::ClientError;
use crate::client::{Client, Retries};

/// How old the client's survey may be at a probe. A superseded RW may not know of its successor; only other nodes do.
const SURVEY_AGE_MAX: Duration = Duration::from_millis(1500);

/// Forwards entries until the consumer is gone, the watch fails, or no node can serve it within the client's deadline.
pub(super) async fn run(client: Client, cursor: Cursor, out: Batches) {
    let mut follower = Follower { retries: Retries::until(client.expiry()), client, cursor, out };
    if let Err(error) = follower.follow().await {
        // The consumer may be gone.
        let _ = follower.out.send(Err(error)).await;
    }
}

struct Follower {
    client: Client,
    cursor: Cursor,
    out: Batches,
    retries: Retries,
}

impl Follower {
    async fn follow(&mut self) -> Result<(), ClientError> {
        loop {
            let mut began = Instant::now();
            let mut last_error = self.client.no_node();
            let (mut readers, mut tried) = (VecDeque::from(self.client.readers()), Vec::new());
            while let Some(address) = readers.pop_front() {
                let Err(error) = self.follow_node(&address).await else { return Ok(()) };
                if matches!(error, ClientError::Malformed { .. }) || !error.is_of_the_node() {
                    return Err(error);
                }
                debug!(shard = %self.cursor.shard, node = address, %error, "watch lost; resuming elsewhere");
                last_error = error;
                tried.push(address);
                if began.elapsed() > OPEN_TIMEOUT {
                    // The nodes may have changed meanwhile.
                    (began, readers) = (Instant::now(), self.client.readers().into());
                    readers.retain(|reader| !tried.contains(reader));
                }
            }
            if !self.retries.pause().await {
                return Err(last_error);
            }
            self.client.nodes().learn_since(began, self.client.expiry()).await;
        }
    }

    async fn follow_node(&mut self, address: &str) -> Result<(), ClientError> {
        let mut subscription = self.subscribe(address).await?;
        let (opened, from) = (Instant::now(), self.cursor.next());
        let result = self.forward(address, &mut subscription).await;
        // The deadline runs from the loss of a node that served the watch. The pauses keep growing until one delivers.
        if self.cursor.next() != from {
            self.retries = Retries::until(self.client.expiry());
        } else if opened.elapsed() > OPEN_TIMEOUT {
            self.retries.prolong(self.client.expiry());
        }
        result
    }

    /// Starts the watch on a node that has the watch's cluster and history.
    ///
    /// The checks use the watch's own connection, which a node closes before it discards any of its log.
    async fn subscribe(&mut self, address: &str) -> Result<Subscription, ClientError> {
        let mut subscription = Subscription::open(self.client.identity(), address).await?;
        let report = subscription.report().await?;
        self.check(address, &report)?;
        if subscription.first_difference(&self.cursor, Consistency::Eventual).await?.is_some() {
            // This node may lag, or hold the abandoned history. Only a strong read speaks for the cluster.
            let difference = subscription.first_difference(&self.cursor, Consistency::Strong).await;
            if report.role == Role::Ro
                && matches!(difference, Err(ClientError::Refused(Error::ReplicaBehind { .. })))
            {
                // A watch outlasts an outage of the RW while an RO is up, even one that lags.
                self.retries.prolong(self.client.expiry());
            }
            if let Some(seqno) = difference? {
                return Err(ClientError::history_changed(address, seqno));
            }
        }
        subscription.start(&self.cursor).await?;
        Ok(subscription)
    }

    async fn forward(&mut self, address: &str, subscription: &mut Subscription) -> Result<(), ClientError> {
        loop {
            match subscription.next_event(&mut self.cursor).await {
                Ok(Event::Entries(batch)) => {
                    self.cursor.remember(&batch.entries);
                    if self.out.send(Ok(batch)).await.is_err() {
                        return Ok(());
                    }
                }
                Ok(Event::Status(report)) => {
                    self.client.nodes().refresh_after(SURVEY_AGE_MAX);
                    self.check(address, &report)?;
                }
                Err(ClientError::Refused(Error::TooFarBack { lo })) if self.cursor.begin_at(lo) => {
                    subscription.start(&self.cursor).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Fails if the node is not in the pinned cluster, or has missed a promotion.
    fn check(&self, address: &str, report: &NodeReport) -> Result<(), ClientError> {
        let nodes = self.client.nodes();
        nodes.pin().admit(address, report.cluster_id)?;
        let (epoch, rw_epoch) = (report.epoch, nodes.rw_epoch());
        if rw_epoch >= epoch.next_term() {
            let applied = report.positions.visible.or(report.positions.applied).unwrap_or_default();
            let why = format!("{address} is in epoch {epoch}, which epoch {rw_epoch} has superseded");
            return Err(Error::ReplicaBehind { applied, why }.into());
        }
        Ok(())
    }
}
