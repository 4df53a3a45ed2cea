use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::{NodeReport, NodeStatus};
use headwater_protocol::{Error, v2};
use parking_lot::RwLock;

use crate::service::{Kind, traced, traced_v2};
use crate::{Answer, AnswerV2, Call, Counters, Service};

/// A [`Service`] of whatever type.
struct Role {
    call: Box<dyn Fn(Call) -> Answer + Send + Sync>,
    call_v2: Box<dyn Fn(v2::Request, Instant, Instant) -> AnswerV2 + Send + Sync>,
    settle: Box<dyn Fn() + Send + Sync>,
    counters: Arc<Counters>,
}

/// Returns why requests to etcd fail, if they do.
pub(crate) type EtcdProbe = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// A handle to the node's current role, for listeners that stay open across role changes.
#[derive(Clone, Default)]
pub struct Current {
    role: Arc<RwLock<Option<Arc<Role>>>>,
    etcd: Arc<RwLock<Option<EtcdProbe>>>,
}

impl Current {
    /// Makes later roles report the result of `probe` as their etcd error.
    pub fn set_etcd_probe(&self, probe: impl Fn() -> Option<String> + Send + Sync + 'static) {
        *self.etcd.write() = Some(Arc::new(probe));
    }

    pub(crate) fn etcd_probe(&self) -> Option<EtcdProbe> {
        self.etcd.read().clone()
    }

    /// Executes and counts a request like a native client's. Between two roles, it fails with [`Error::Stopping`].
    pub async fn ask(&self, call: Call) -> Response {
        let (kind, arrival) = (Kind::of(&call.request), call.arrival);
        let (answer, role) = match &*self.role.read() {
            Some(role) => (traced(call, &role.call), role.clone()),
            None => return Response::Error(Error::Stopping),
        };
        // Without the lock, which whoever ends the role wants: this may take as long as the disk does.
        (role.settle)();
        let counters = role.counters.clone();
        // It has the log open, and may have ended before the answer is there.
        drop(role);
        let response = answer.response().await;
        counters.answered(kind, arrival, &response);
        response
    }

    /// Like [`Current::ask`], for a request of any protocol version.
    pub async fn ask_v2(&self, request: v2::Request, arrival: Instant, deadline: Instant) -> v2::Response {
        if let v2::Request::V1(request) = request {
            return self.ask(Call { request, arrival, deadline }).await.into();
        }
        let kind = Kind::of_v2(&request);
        let (answer, role) = match &*self.role.read() {
            Some(role) => (traced_v2(kind, || (role.call_v2)(request, arrival, deadline)), role.clone()),
            None => return Error::Stopping.into(),
        };
        (role.settle)();
        let counters = role.counters.clone();
        drop(role);
        let response = answer.response().await;
        counters.ended(kind, arrival, response.error());
        response
    }

    /// Like [`Current::ask`], for a request that arrives now and times out after `patience`.
    pub async fn ask_now(&self, request: Request, patience: Duration) -> Response {
        let arrival = Instant::now();
        self.ask(Call { request, arrival, deadline: arrival + patience }).await
    }

    /// The node's status; none while it has no role.
    pub async fn status(&self, patience: Duration) -> Option<NodeStatus> {
        Some(self.report(patience).await?.status)
    }

    /// The node's complete status, including read leases; none while it has no role.
    pub async fn report(&self, patience: Duration) -> Option<NodeReport> {
        match self.ask_now(Request::Status, patience).await {
            Response::Status(json) => serde_json::from_slice(&json).ok(),
            _ => None,
        }
    }

    /// Executes a control command.
    pub async fn order(&self, order: &Order, patience: Duration) -> Result<(), Error> {
        self.execute(order, patience).await.map(drop)
    }

    /// Executes a control command and returns its acknowledgement.
    pub async fn execute(&self, order: &Order, patience: Duration) -> Result<Obeyed, Error> {
        let order = serde_json::to_vec(order).map_err(|error| Error::InvalidArgument(error.to_string()))?;
        match self.ask_now(Request::Order(order.into()), patience).await {
            Response::Error(error) => Err(error),
            Response::Obeyed(json) => {
                serde_json::from_slice(&json).map_err(|error| Error::Unknown(error.to_string()))
            }
            other => Err(Error::Unknown(format!("unexpected response to a control command: {other:?}"))),
        }
    }

    /// Counts a connection that is turned away as there are too many.
    pub(crate) fn turned_away(&self) {
        if let Some(role) = &*self.role.read() {
            role.counters.turned_away();
        }
    }

    /// Whether the node has recovered its log and is serving in a role.
    pub fn is_serving(&self) -> bool {
        self.role.read().is_some()
    }

    pub(crate) fn begin<S: Service>(&self, service: Arc<S>) {
        let counters = service.counters().clone();
        let called = service.clone();
        let call = Box::new(move |call| called.call(call));
        let called = service.clone();
        let call_v2 = Box::new(move |request, arrival, deadline| called.call_v2(request, arrival, deadline));
        *self.role.write() =
            Some(Arc::new(Role { call, call_v2, settle: Box::new(move || service.settle(true)), counters }));
    }

    pub(crate) fn end(&self) {
        *self.role.write() = None;
    }
}
