use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard};
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::formats::WithFormats;
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::status::{NodeReport, NodeStatus};
use headwater_protocol::{Error, Lsn};
use headwater_shard_log::ShardLog;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::memory::Account;
use crate::operation::Kind;
use crate::pace::outside_slice;
use crate::service::{busy_log, traced};
use crate::{Counters, Handled, Operation, Origin, Reply, Service, WriteTarget};

/// A [`Service`] of any type.
trait Role: Send + Sync {
    fn handle(&self, operation: Operation, origin: Origin<'_>) -> Handled;
    fn settle(&self);
    fn write_target(&self) -> Option<WriteTarget>;
    fn epoch_ids_since(&self) -> Option<Lsn>;
    fn counters(&self) -> &Arc<Counters>;
    fn shard_log(&self) -> Option<&Arc<ShardLog>>;
}

impl<S: Service> Role for Arc<S> {
    fn handle(&self, operation: Operation, origin: Origin<'_>) -> Handled {
        S::handle(self, operation, origin)
    }

    fn settle(&self) {
        S::settle(self, true);
    }

    fn write_target(&self) -> Option<WriteTarget> {
        S::write_target(self)
    }

    fn epoch_ids_since(&self) -> Option<Lsn> {
        S::epoch_ids_since(self)
    }

    fn counters(&self) -> &Arc<Counters> {
        S::counters(self)
    }

    fn shard_log(&self) -> Option<&Arc<ShardLog>> {
        S::shard_log(self)
    }
}

/// Returns why requests to etcd fail, if they do.
pub(crate) type EtcdProbe = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// A handle to the node's current role, for listeners that stay open across role changes.
#[derive(Clone, Default)]
pub struct Current {
    role: Arc<ShardedLock<Option<Arc<dyn Role>>>>,
    etcd: Arc<RwLock<Option<EtcdProbe>>>,
    /// Signals the end of a role. Each [`Current::during_role`] holds a receiver.
    ended: watch::Sender<()>,
}

impl Current {
    /// Makes later roles report the result of `probe` as their etcd error.
    pub fn set_etcd_probe(&self, probe: impl Fn() -> Option<String> + Send + Sync + 'static) {
        *self.etcd.write() = Some(Arc::new(probe));
    }

    fn role(&self) -> ShardedLockReadGuard<'_, Option<Arc<dyn Role>>> {
        self.role.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn etcd_probe(&self) -> Option<EtcdProbe> {
        self.etcd.read().clone()
    }

    /// Executes and counts an authorized request. Between two roles, it fails with [`Error::Stopping`].
    pub async fn call(&self, operation: Operation, origin: Origin<'_>) -> Reply {
        let kind = operation.kind();
        let busy = self.role().as_ref().and_then(|role| busy_log(role.shard_log(), &operation));
        if let Some(log) = busy {
            Box::pin(log.ready()).await;
        }
        let (handled, role) = match &*self.role() {
            Some(role) => match traced(kind, || role.handle(operation, origin)) {
                // Counted under the read lock: cloning `role` would make all threads contend for its reference count.
                Handled::Now(reply) if kind == Kind::Read => {
                    role.counters().record_outcome(kind, origin.arrival, reply.error());
                    return reply;
                }
                handled => (handled, role.clone()),
            },
            None => return Error::Stopping.into(),
        };
        let handled = handled.prepared().await;
        if kind == Kind::Write {
            // The role lock is released by now, so a slow flush in `settle` cannot block `end`.
            outside_slice(|| role.settle());
        }
        let counters = role.counters().clone();
        // A reference to the role keeps its log open, so do not hold one while waiting: the role may end meanwhile.
        drop(role);
        let reply = handled.reply().await;
        counters.record_outcome(kind, origin.arrival, reply.error());
        reply
    }

    /// Runs `work`, but drops it and returns [`Error::Stopping`] when the role ends. All its requests thus see one
    /// role's state. The next role waits for that, so the future must never be left unpolled.
    pub async fn during_role<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        // `end` clears the role under the write lock before it signals. A receiver that subscribes under the read lock,
        // while the role is set, therefore gets the signal.
        let mut ended = self.role().as_ref().map(|_| self.ended.subscribe()).ok_or(Error::Stopping)?;
        tokio::select! {
            biased;
            _ = ended.changed() => Err(Error::Stopping),
            done = work => Ok(done),
        }
    }

    /// Starts an authorized watch or feed. It keeps the role's log open, so use it only [during
    /// it](Current::during_role).
    pub fn stream(&self, operation: Operation, origin: Origin<'_>) -> BoxStream<'static, Reply> {
        match self.role().as_ref().map_or(Error::Stopping.into(), |role| role.handle(operation, origin)) {
            Handled::Stream(replies) => replies,
            refused => stream::once(refused.reply()).boxed(),
        }
    }

    /// Which node executes writes, if the current role knows one.
    pub fn write_target(&self) -> Option<WriteTarget> {
        self.role().as_ref()?.write_target()
    }

    /// The LSN from which the epochs of the current role's log have ids (E6).
    pub fn epoch_ids_since(&self) -> Option<Lsn> {
        self.role().as_ref()?.epoch_ids_since()
    }

    /// Counts an error that did not come from [`Current::call`], and returns it.
    pub fn count(&self, error: Error) -> Error {
        if let Some(role) = &*self.role() {
            role.counters().record_error(&error);
        }
        error
    }

    /// Like [`Current::call`], for the node's own request that arrives now.
    pub async fn call_now(&self, operation: Operation, timeout: Duration) -> Reply {
        let now = Instant::now();
        self.call(operation, Origin::new(now, now + timeout, &Account::unbounded())).await
    }

    /// The node's status; none while it has no role.
    pub async fn status(&self, timeout: Duration) -> Option<NodeStatus> {
        Some(self.report(timeout).await?.status)
    }

    /// The node's complete status, including read leases; none while it has no role.
    pub async fn report(&self, timeout: Duration) -> Option<NodeReport> {
        match self.call_now(Operation::Status, timeout).await {
            Reply::Status(json) => NodeReport::from_json(&json).ok(),
            _ => None,
        }
    }

    /// Executes a control command.
    pub async fn order(&self, order: &Order, timeout: Duration) -> Result<(), Error> {
        self.execute(order, timeout).await.map(drop)
    }

    /// Executes a control command and returns its acknowledgement.
    pub async fn execute(&self, order: &Order, timeout: Duration) -> Result<Obeyed, Error> {
        self.execute_extended(&order.clone().into(), timeout).await
    }

    /// The same for a command with the fields that the exhaustive [`Order`] lacks.
    pub async fn execute_extended(
        &self,
        order: &WithFormats<Order>,
        timeout: Duration,
    ) -> Result<Obeyed, Error> {
        let order = serde_json::to_vec(order).map_err(|error| Error::InvalidArgument(error.to_string()))?;
        match self.call_now(Operation::Command(order.into()), timeout).await {
            Reply::Error(error) => Err(error),
            Reply::Acknowledged(json) => {
                serde_json::from_slice(&json).map_err(|error| Error::Unknown(error.to_string()))
            }
            other => Err(Error::Unknown(format!("unexpected response to a control command: {other:?}"))),
        }
    }

    /// Counts a rejected connection, if the node has a role.
    pub(crate) fn count_rejected_connection(&self) {
        if let Some(role) = &*self.role() {
            role.counters().count_rejected_connection();
        }
    }

    /// The state of the current role. Reading it directly gives no consistency guarantee.
    pub fn shard_log(&self) -> Option<Arc<ShardLog>> {
        self.role().as_ref()?.shard_log().cloned()
    }

    /// Whether the node has recovered its log and is serving in a role.
    pub fn is_serving(&self) -> bool {
        self.role().is_some()
    }

    pub(crate) fn begin<S: Service>(&self, service: Arc<S>) {
        *self.role.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(service));
    }

    /// Clears the role, and waits until every [`Current::during_role`] has dropped its work.
    pub(crate) async fn end(&self) {
        *self.role.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.ended.send_replace(());
        self.ended.closed().await;
    }
}
