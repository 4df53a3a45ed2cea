//! The node's current role, for the endpoints that stay open across role changes.

use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use crossbeam::sync::{ShardedLock, ShardedLockReadGuard};
use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::status::{ElectionStatus, HealthStatus, NodeStatus};
use headwater_protocol::{Error, ShardName};
use headwater_shard_log::{AsyncLog, LogView, ShardLog};
use parking_lot::RwLock;
use tokio::sync::watch;

use super::gated::Gated;
use super::operation::Kind;
use crate::pace::outside_slice;
use crate::{Admitted, Counters, Gate, Handled, Operation, Origin, Reply, Service, Stop, WriteTarget};

/// How often a request checks for the next role. It adds to the duration of a failover.
const ROLE_POLL: Duration = Duration::from_millis(20);
/// How long a new role may reject reads before they fail. A new RW does so until an RO has confirmed its log.
const ROLE_START_MAX: Duration = Duration::from_secs(1);

/// A [`Service`] of any type.
trait Role: Send + Sync {
    fn start(&self, admitted: Admitted, origin: Origin<'_>) -> Handled;
    fn settle(&self);
    fn write_target(&self) -> Option<WriteTarget>;
    fn counters(&self) -> &Arc<Counters>;
    fn shard_log(&self) -> Option<&Arc<ShardLog>>;
    fn stop(&self) -> &Stop;
}

/// A service, and the signal that ends its role.
struct Running<S>(Gated<S>, Stop);

impl<S: Service> Role for Running<S> {
    fn start(&self, admitted: Admitted, origin: Origin<'_>) -> Handled {
        self.0.start(admitted, origin)
    }

    fn settle(&self) {
        self.0.settle(true);
    }

    fn write_target(&self) -> Option<WriteTarget> {
        S::write_target(&self.0.0)
    }

    fn counters(&self) -> &Arc<Counters> {
        S::counters(&self.0.0)
    }

    fn shard_log(&self) -> Option<&Arc<ShardLog>> {
        S::shard_log(&self.0.0)
    }

    fn stop(&self) -> &Stop {
        &self.1
    }
}

/// Adds what the node knows about etcd and elections to a status.
pub(crate) type FailoverProbe = Arc<dyn Fn(&mut HealthStatus) + Send + Sync>;

/// How many roles a node has begun.
#[derive(Clone, Copy, Default)]
enum Roles {
    #[default]
    None,
    One,
    /// When the latest began.
    Several(Instant),
}

/// A handle to the node's current role, for listeners that stay open across role changes.
#[derive(Clone, Default)]
pub struct Current {
    role: Arc<ShardedLock<Option<Arc<dyn Role>>>>,
    roles: Arc<RwLock<Roles>>,
    pub(crate) failover_probe: Arc<RwLock<Option<FailoverProbe>>>,
    pub(crate) election: Arc<RwLock<ElectionStatus>>,
    /// Signals the end of a role. Each [`Current::during_role`] holds a receiver.
    ended: watch::Sender<()>,
}

impl Current {
    /// Makes the status report `election`.
    pub fn set_election(&self, election: ElectionStatus) {
        *self.election.write() = election;
    }

    fn role(&self) -> ShardedLockReadGuard<'_, Option<Arc<dyn Role>>> {
        self.role.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Gate::admit`], and counts a refusal.
    pub async fn admit(&self, gate: &Gate, operation: Operation) -> Result<Admitted, Error> {
        gate.admit(operation).await.map_err(|error| self.count(error))
    }

    /// Executes and counts a request. Between two roles, it fails with [`Error::Stopping`]. So does a read that is
    /// waiting when its role stops.
    pub async fn serve(&self, admitted: Admitted, origin: Origin<'_>) -> Reply {
        let kind = admitted.operation().kind();
        let (handled, role) = match &*self.role() {
            Some(role) => match role.start(admitted, origin) {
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
        let (counters, stop) = (role.counters().clone(), (kind == Kind::Read).then(|| role.stop().clone()));
        // A reference to the role keeps its log open, so do not hold one while waiting: the role may end meanwhile.
        drop(role);
        let reply = match stop {
            Some(stop) => tokio::select! {
                biased;
                reply = handled.reply() => reply,
                () = stop.stopped() => Error::Stopping.into(),
            },
            None => handled.reply().await,
        };
        counters.record_outcome(kind, origin.arrival, reply.error());
        reply
    }

    /// Admits and executes a request that writes nothing. If the role changes, the next one executes it, unless the
    /// deadline or `stop` comes first.
    pub async fn call_across_roles(
        &self,
        gate: &Gate,
        operation: impl Fn() -> Operation,
        origin: Origin<'_>,
        stop: &Stop,
    ) -> Reply {
        loop {
            let reply = match self.admit(gate, operation()).await {
                Ok(admitted) => self.serve(admitted, origin).await,
                Err(error) => return error.into(),
            };
            if !reply.error().is_some_and(|error| self.is_role_change(error))
                || stop.is_stopped()
                || Instant::now() + ROLE_POLL >= origin.deadline
            {
                return reply;
            }
            tokio::time::sleep(ROLE_POLL).await;
        }
    }

    fn is_role_change(&self, error: &Error) -> bool {
        match (error, *self.roles.read()) {
            (Error::Stopping, Roles::One | Roles::Several(_)) => true,
            (Error::ReplicaBehind { .. } | Error::HistoryUnreadable { .. }, Roles::Several(began)) => {
                began.elapsed() < ROLE_START_MAX
            }
            _ => false,
        }
    }

    /// The signal that ends the current role. Process shutdown triggers it too.
    pub fn role_stop(&self) -> Option<Stop> {
        self.role().as_ref().map(|role| role.stop().clone())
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

    /// Starts a watch or feed. It keeps the role's log open, so use it only [during
    /// it](Current::during_role).
    pub fn open(&self, admitted: Admitted, origin: Origin<'_>) -> BoxStream<'static, Reply> {
        match self.role().as_ref().map_or(Error::Stopping.into(), |role| role.start(admitted, origin)) {
            Handled::Stream(replies) => replies,
            refused => stream::once(refused.reply()).boxed(),
        }
    }

    /// Which node executes writes, if the current role knows one.
    pub fn write_target(&self) -> Option<WriteTarget> {
        self.role().as_ref()?.write_target()
    }

    /// Counts an error that did not come from [`Current::admit`] or [`Current::serve`], and returns it.
    pub fn count(&self, error: Error) -> Error {
        if let Some(role) = &*self.role() {
            role.counters().record_error(&error);
        }
        error
    }

    /// Executes a request of the node itself, which has full access.
    pub async fn call_internal(&self, operation: Operation, timeout: Duration) -> Reply {
        let (gate, now) = (Gate::internal(), Instant::now());
        match self.admit(&gate, operation).await {
            Ok(admitted) => self.serve(admitted, Origin::new(now, now + timeout, gate.account())).await,
            Err(error) => error.into(),
        }
    }

    /// The node's status; none while it has no role.
    pub async fn status(&self, timeout: Duration) -> Option<NodeStatus> {
        match self.call_internal(Operation::Status, timeout).await {
            Reply::Status(json) => NodeStatus::from_json(&json).ok(),
            _ => None,
        }
    }

    /// Executes a control command and returns its acknowledgement.
    pub async fn execute(&self, order: &Order, timeout: Duration) -> Result<Obeyed, Error> {
        let order = serde_json::to_vec(order).map_err(|error| Error::InvalidArgument(error.to_string()))?;
        match self.call_internal(Operation::Command(order.into()), timeout).await {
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
    pub fn log(&self) -> Option<AsyncLog> {
        self.with_log(|log| log.clone().into())
    }

    /// Reads one shard of [`Current::log`], unless a long commit is changing it.
    pub fn try_view<R>(
        &self,
        shard: &ShardName,
        read: impl FnOnce(LogView<'_, &ShardName>) -> R,
    ) -> Option<R> {
        self.with_log(|log| log.try_view(shard).map(read))?
    }

    /// Does not contend for the log's reference count.
    pub(crate) fn with_log<R>(&self, read: impl FnOnce(&Arc<ShardLog>) -> R) -> Option<R> {
        self.role().as_ref()?.shard_log().map(read)
    }

    /// Whether the node has recovered its log and is serving in a role.
    pub fn is_serving(&self) -> bool {
        self.role().is_some()
    }

    pub(crate) fn begin<S: Service>(&self, service: Arc<S>, stop: Stop) {
        let is_first = matches!(*self.roles.read(), Roles::None);
        *self.roles.write() = if is_first { Roles::One } else { Roles::Several(Instant::now()) };
        *self.role.write().unwrap_or_else(PoisonError::into_inner) =
            Some(Arc::new(Running(Gated::new(service), stop)));
    }

    /// Clears the role, and waits until every [`Current::during_role`] has dropped its work.
    pub(crate) async fn end(&self) {
        *self.role.write().unwrap_or_else(PoisonError::into_inner) = None;
        self.ended.send_replace(());
        self.ended.closed().await;
    }

    /// Makes later roles pass their health through `probe`, which adds what the node knows about etcd and elections.
    pub fn set_failover_probe(&self, probe: impl Fn(&mut HealthStatus) + Send + Sync + 'static) {
        *self.failover_probe.write() = Some(Arc::new(probe));
    }
}

#[cfg(test)]
mod tests;
