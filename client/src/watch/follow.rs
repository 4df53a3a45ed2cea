//! The task behind a cluster's watch of one shard.

use headwater_protocol::{Consistency, Error};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::cursor::Cursor;
use super::failover::{Failover, Resumable};
use super::subscription::{Batch, Event, Subscription};
use crate::{Client, ClientError};

pub(super) type Stopped = (ClientError, Option<Cursor>);
type Batches = mpsc::Sender<Result<Batch, Stopped>>;

/// Forwards entries until the consumer is gone, the watch fails, or no node can serve it within the client's deadline.
pub(super) async fn run(client: Client, cursor: Cursor, with_meta: bool, out: Batches) {
    let mut follower = Follower { cursor, out };
    if let Err(error) = Failover::run(client, with_meta, &mut follower).await {
        // The consumer may be gone.
        let _ = follower.out.send(Err((error, Some(follower.cursor)))).await;
    }
}

struct Follower {
    cursor: Cursor,
    out: Batches,
}

impl Resumable for Follower {
    async fn follow_node(&mut self, failover: &mut Failover, address: &str) -> Result<(), ClientError> {
        let mut subscription = self.subscribe(failover, address).await?;
        let (opened, from) = (Instant::now(), self.cursor.next());
        let result = self.forward(failover, address, &mut subscription).await;
        failover.node_lost(opened, self.cursor.next() != from);
        result
    }
}

impl Follower {
    /// Starts the watch on a node that has the watch's cluster and history, and the session's writes.
    async fn subscribe(&self, failover: &mut Failover, address: &str) -> Result<Subscription, ClientError> {
        let (mut subscription, report) = failover.open(address).await?;
        let role = report.role;
        if failover.lags_session(&report) {
            subscription
                .catch_up(&self.cursor)
                .await
                .inspect_err(|error| failover.strong_read_failed(role, error))?;
        }
        if subscription.first_difference(&self.cursor, Consistency::Eventual).await?.is_some() {
            // This node may lag, or hold the abandoned history. Only a strong read is authoritative.
            let difference = subscription.first_difference(&self.cursor, Consistency::Strong).await;
            if let Some(seqno) = difference.inspect_err(|error| failover.strong_read_failed(role, error))? {
                return Err(ClientError::history_changed(address, seqno));
            }
        }
        subscription.start(&self.cursor).await?;
        Ok(subscription)
    }

    async fn forward(
        &mut self,
        failover: &Failover,
        address: &str,
        subscription: &mut Subscription,
    ) -> Result<(), ClientError> {
        loop {
            match subscription.next_event(&mut self.cursor).await {
                Ok(Event::Entries(batch)) => {
                    self.cursor.remember(&batch.entries);
                    if self.out.send(Ok(batch)).await.is_err() {
                        return Ok(());
                    }
                }
                Ok(Event::Status(report)) => failover.probed(address, &report)?,
                Err(ClientError::Refused(Error::TooFarBack { lo })) if self.cursor.begin_at(lo) => {
                    subscription.start(&self.cursor).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
