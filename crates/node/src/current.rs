use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::Error;
use headwater_protocol::order::{Obeyed, Order};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::{NodeReport, NodeStatus};
use parking_lot::RwLock;

use crate::service::{Kind, traced};
use crate::{Answer, Call, Counters, Service};

/// A [`Service`] of whatever type.
struct Role {
    call: Box<dyn Fn(Call) -> Answer + Send + Sync>,
    settle: Box<dyn Fn() + Send + Sync>,
    counters: Arc<Counters>,
}

/// The node as it is now, whatever its role: what doors ask that stay open while roles follow one another.
#[derive(Clone, Default)]
pub struct Current(Arc<RwLock<Option<Arc<Role>>>>);

impl Current {
    /// Answers a request as [`Service::call`] does, and counts it like a native client's. Between two roles every request is refused, as by a node
    /// that stops.
    pub async fn ask(&self, call: Call) -> Response {
        let (kind, arrival) = (Kind::of(&call.request), call.arrival);
        let (answer, role) = match &*self.0.read() {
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

    /// The same for who asks now, and waits so long at most.
    pub async fn ask_now(&self, request: Request, patience: Duration) -> Response {
        let arrival = Instant::now();
        self.ask(Call { request, arrival, deadline: arrival + patience }).await
    }

    /// What the node says of itself; none while it has no role.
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

    /// Gives the node an order.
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
        if let Some(role) = &*self.0.read() {
            role.counters.turned_away();
        }
    }

    /// Whether the node has a role: it has read its log, and answers.
    pub fn is_serving(&self) -> bool {
        self.0.read().is_some()
    }

    pub(crate) fn begin<S: Service>(&self, service: Arc<S>) {
        let counters = service.counters().clone();
        let called = service.clone();
        let call = Box::new(move |call| called.call(call));
        *self.0.write() =
            Some(Arc::new(Role { call, settle: Box::new(move || service.settle(true)), counters }));
    }

    pub(crate) fn end(&self) {
        *self.0.write() = None;
    }
}
