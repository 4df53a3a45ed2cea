//! One node: its shared connection and its recent failures.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Epoch, Error, Lsn};
use headwater_security::Identity;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use super::Nodes;
use super::link::{Connector, Link, STEP_TIMEOUT};
use super::pin::ClusterPin;
use crate::ClientError;
use crate::operation::Operation;
use crate::operation::message::Message;
use crate::timing::{STATUS_TIMEOUT, Successor, expiry};

/// How long a failed node is tried last. It doubles with each further failure, because each one delays a request.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(32);

/// A timeout counts as a node failure only if the request had at least this long.
const COUNTED_TIMEOUT_MIN: Duration = Duration::from_millis(50);

/// One node, and the connection to it that all requests of this client share.
pub(crate) struct Node {
    pub(crate) address: String,
    pin: Arc<ClusterPin>,
    connector: Connector,
    failed: Mutex<Option<Failure>>,
    /// When a survey last asked it.
    surveyed_at: Mutex<Option<Instant>>,
    /// Held during a probe.
    probing: tokio::sync::Mutex<()>,
}

#[derive(Clone, Copy)]
struct Failure {
    /// The time of the latest failure.
    at: Instant,
    /// How long the node is tried last.
    backoff: Duration,
    until: Instant,
}

impl Node {
    pub(super) fn new(address: &str, identity: &Identity, pin: &Arc<ClusterPin>) -> Arc<Node> {
        Arc::new(Node {
            address: address.into(),
            pin: pin.clone(),
            connector: Connector::new(address, identity),
            failed: Default::default(),
            surveyed_at: Default::default(),
            probing: Default::default(),
        })
    }

    /// Executes one operation. Nothing is sent on a connection until its cluster id has been checked, and with
    /// `epoch`, nothing except to that epoch's RW. It stops waiting for an RW once `nodes` has a later one.
    pub(crate) async fn perform<T, R: Message>(
        &self,
        nodes: &Arc<Nodes>,
        mut operation: Operation<T, R>,
        epoch: Option<Epoch>,
        expires: Instant,
    ) -> Result<(T, Option<Lsn>), ClientError> {
        let began = Instant::now();
        let result = async {
            let link = nodes.unless_replaced(&self.address, self.checked_link(expires)).await?;
            if epoch.is_some() && epoch != link.rw_epoch() {
                return Err(Error::NotWritable { rw: String::new() }.into());
            }
            let search = link.rw_epoch().map(|epoch| move || nodes.superseded(epoch));
            let successor = search.as_ref().map_or(Successor::NONE, Successor::found_by);
            operation.request.prepare(&link, successor, expires).await?;
            let result = link.connection.perform_until(operation, left(expires), successor).await;
            match &result {
                _ if !R::TRACKS_LOG_END => {}
                Ok((_, Some(lsn))) => link.observe(*lsn, began),
                // The RW may have refused the write because that LSN was too old (I3).
                Err(ClientError::Refused(Error::Overloaded(_))) => link.expire_log_end(),
                // The connection to a forwarding RO outlives its RW, whose successor may have a shorter log.
                Err(_) if link.rw_epoch().is_none() => link.expire_log_end(),
                _ => {}
            }
            result
        };
        let result = result.await;
        match &result {
            Err(error) if error.is_node_failure() => self.record_failure(error, began, expires),
            _ => *self.failed.lock() = None,
        }
        result
    }

    /// The node's status, unless it belongs to another cluster than the pinned one.
    ///
    /// Success does not clear an earlier failure: a detached RO reports its status, but serves no strong read.
    pub(super) async fn report(&self, expires: Instant) -> Result<NodeStatus, ClientError> {
        let began = Instant::now();
        *self.surveyed_at.lock() = Some(began);
        let result = async {
            let report = self.link(STATUS_TIMEOUT, expires).await?.report(STATUS_TIMEOUT, expires).await?;
            self.pin.reject_foreign(&self.address, report.cluster_id).map(|()| report)
        };
        result.await.inspect_err(|error| self.record_failure(error, began, expires))
    }

    /// The node's status, unless it fails or another probe is waiting for it. A failure is not recorded.
    pub(super) async fn probe(&self) -> Option<NodeStatus> {
        let (_probing, expires) = (self.probing.try_lock().ok()?, expiry(Duration::MAX));
        self.link(STATUS_TIMEOUT, expires).await.ok()?.report(STATUS_TIMEOUT, expires).await.ok()
    }

    fn record_failure(&self, error: &ClientError, began: Instant, expires: Instant) {
        match error {
            // The node is up and is applying backpressure.
            ClientError::Refused(
                Error::Overloaded(_) | Error::MemoryQuota(_) | Error::DiskFull | Error::TooFewReplicas { .. },
            ) => {}
            _ if Instant::now() >= expires && began + COUNTED_TIMEOUT_MIN > expires => {}
            _ if error.is_node_failure() => {
                debug!(node = self.address, %error, "node failed; backing off");
                let (mut failed, now) = (self.failed.lock(), Instant::now());
                // One outage fails many concurrent requests, so the backoff doubles only after it has expired.
                *failed = Some(match *failed {
                    Some(failure) if now < failure.until => Failure { at: now, ..failure },
                    before => {
                        let backoff =
                            before.map_or(BACKOFF_MIN, |before| BACKOFF_MAX.min(before.backoff * 2));
                        Failure { at: now, backoff, until: now + backoff }
                    }
                });
            }
            _ => {}
        }
    }

    async fn checked_link(&self, expires: Instant) -> Result<Arc<Link>, ClientError> {
        let link = self.link(STEP_TIMEOUT, expires).await?;
        link.identify(expires).await?;
        self.pin.admit(&self.address, link.cluster()).map(|()| link)
    }

    async fn link(&self, silence: Duration, expires: Instant) -> Result<Arc<Link>, ClientError> {
        // Reconnect if the link reached another cluster: the address may now resolve to a different node.
        let is_usable = |link: &Link| {
            !link.connection.is_closed() && self.pin.reject_foreign(&self.address, link.cluster()).is_ok()
        };
        self.connector.link(is_usable, silence, expires).await
    }

    /// Makes later requests open a new connection, if the current one is older than `age`.
    pub(super) fn retire_link(&self, age: Duration) {
        self.connector.retire(age);
    }

    /// Like [`Node::retire_link`], unless a survey has asked the node within `age`.
    pub(super) fn retire_unused_link(&self, age: Duration) {
        if self.surveyed_at.lock().is_none_or(|at| at.elapsed() > age) {
            self.retire_link(age);
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failed_at().is_some()
    }

    /// The time of the latest failure, unless its backoff has expired.
    pub(crate) fn failed_at(&self) -> Option<Instant> {
        self.failed.lock().filter(|failure| Instant::now() < failure.until).map(|failure| failure.at)
    }
}

fn left(expires: Instant) -> Duration {
    expires.saturating_duration_since(Instant::now())
}
