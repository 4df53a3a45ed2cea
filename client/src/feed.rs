//! The changes under a prefix, in commit order.

use headwater_protocol::Error;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use thiserror::Error;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::watch::failover::{Failover, Resumable};
use crate::watch::subscription::{Received, Subscription};
use crate::{Client, ClientError, Consistency, FeedBatch, FeedGap, FeedStart};

/// A stream of the changes under a prefix, in commit order. [`Client::feed`] starts it.
///
/// - A batch has whole commits. Store its position atomically with its effects to process each entry exactly once.
/// - It continues on another node as a [`Watch`](crate::Watch) does, without repeats or silent gaps.
/// - A slow consumer causes backpressure. Dropping the feed ends it.
/// - If a shard loses more entries while the feed reads an old position, its gap can be reported twice. Entries that the
///   feed would have omitted can then arrive, followed by their removal.
/// - A start [after an LSN](FeedStart::AfterLsn) can report gaps again that an earlier feed has accepted.
pub struct Feed {
    batches: mpsc::Receiver<Result<FeedBatch, FeedError>>,
    /// What [`Feed::next`] returns from now on, unless it is a gap and is skipped.
    error: Option<FeedError>,
    client: Client,
    task: JoinHandle<()>,
}

/// Why a [`Feed`] stopped.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum FeedError {
    /// Entries are missing. [`Feed::skip_gap`] continues without them.
    #[error(transparent)]
    Gap(FeedGap),
    /// The feed has ended. Unless the [history has changed](ClientError::is_history_changed), a new one can continue
    /// after the last position.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Client {
    /// Streams the changes of all shards with a prefix in commit order, and then follows the log.
    ///
    /// Once a batch is [`caught_up`](FeedBatch::caught_up), the feed has passed all that a read at `consistency` would
    /// have reflected at this call. Errors come from [`Feed::next`].
    pub fn feed(&self, prefix: &str, start: FeedStart, consistency: Consistency) -> Feed {
        let ((out, batches), client) = (mpsc::channel(1), self.clone());
        let consistency = self.session_consistency(consistency);
        let mut follower = Follower { prefix: prefix.into(), start, consistency, caught_up: false, out };
        let task = tokio::spawn(async move {
            if let Err(error) = Failover::run(client, false, &mut follower).await {
                // The consumer may be gone.
                let _ = follower.out.send(Err(error.into())).await;
            }
        });
        Feed { batches, error: None, client: self.clone(), task }
    }
}

impl Feed {
    /// Waits for the next batch. After an error, it returns that error again. This method is cancel safe.
    pub async fn next(&mut self) -> Result<FeedBatch, FeedError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let ended = || Err(ClientError::InvalidArgument("the feed's runtime has shut down".into()).into());
        let result = self.batches.recv().await.unwrap_or_else(ended);
        match &result {
            Ok(batch) => self.client.observe(batch.position.lsn()),
            Err(error) => self.error = Some(error.clone()),
        }
        result
    }

    /// Accepts the loss that a [`FeedError::Gap`] reported. Later positions remember that. Does nothing without a gap.
    pub fn skip_gap(&mut self) {
        self.error.take_if(|error| matches!(error, FeedError::Gap(_)));
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task behind a feed. Invariant: `start` is the position after the last batch that was sent to `out`, if any.
struct Follower {
    prefix: String,
    start: FeedStart,
    consistency: Consistency,
    caught_up: bool,
    out: mpsc::Sender<Result<FeedBatch, FeedError>>,
}

impl Resumable for Follower {
    async fn follow_node(&mut self, failover: &mut Failover, address: &str) -> Result<(), ClientError> {
        self.start.check_prefix(&self.prefix)?;
        let (mut subscription, report) = failover.open(address).await?;
        let consistency = match self.consistency {
            // Once caught up, the feed needs no freshness check, so it can resume while there is no RW.
            _ if self.caught_up => Consistency::Eventual,
            // The other levels include the session's position.
            Consistency::Bounded(_) if failover.lags_session(&report) => Consistency::Strong,
            level => level,
        };
        let (opened, start) = (Instant::now(), self.start.clone().into());
        subscription.send_feed(Request::Feed { prefix: self.prefix.clone(), start, consistency }).await?;
        let mut changes = None;
        let result = self.forward(failover, address, &mut subscription, &mut changes).await;
        match (&result, changes) {
            // Empty batches before an unreadable history file must not extend the deadline, or retries would never end.
            (Err(ClientError::Refused(Error::HistoryUnreadable { .. })), None | Some(0)) => {}
            (_, Some(count)) => failover.node_lost(opened, count > 0),
            (Err(error), None) if self.caught_up => failover.strong_read_failed(report.role, error),
            _ => {}
        }
        result
    }
}

impl Follower {
    /// Counts the delivered changes in `changes`, which stays `None` until the first batch.
    async fn forward(
        &mut self,
        failover: &Failover,
        address: &str,
        subscription: &mut Subscription,
        changes: &mut Option<usize>,
    ) -> Result<(), ClientError> {
        loop {
            match subscription.receive().await? {
                Received::Status(report) => failover.probed(address, &report)?,
                Received::Response(Response::Feed { gap, mut batch }) => {
                    batch.caught_up |= self.caught_up;
                    batch.position.set_prefix(&self.prefix);
                    (self.start, self.caught_up) =
                        (FeedStart::After(batch.position.clone()), batch.caught_up);
                    *changes.get_or_insert(0) += batch.changes.len();
                    for item in gap.map(FeedError::Gap).map(Err).into_iter().chain([Ok(*batch)]) {
                        if self.out.send(item).await.is_err() {
                            return Ok(());
                        }
                    }
                }
                Received::Response(_) => return Err(subscription.malformed("it is not part of a feed")),
            }
        }
    }
}
