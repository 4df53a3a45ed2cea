//! A session's requests to the node, with authorization, timeouts and cancellation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::Connection;
use headwater_node::{Call, Current, Stop};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Error, Lsn};
use headwater_security::{Identity, Principal};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::error::{SqlError, sqlstate};

/// How long the RW may take to say where its own door is.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);

/// What every session of a door asks.
pub(crate) struct Shared {
    pub(crate) current: Current,
    pub(crate) stop: Stop,
    /// Who the node is to others.
    pub(crate) identity: Identity,
    /// How long a request may take.
    pub(crate) deadline: Duration,
    /// The RW's native address, and where PostgreSQL's clients reach it, as far as was ever learnt.
    pub(crate) rw: Mutex<Option<(String, String)>>,
}

/// The node, and who asks it.
pub(crate) struct Node {
    pub(crate) shared: Arc<Shared>,
    pub(crate) principal: Principal,
    pub(crate) cancel: Cancel,
    /// How long a request may take, if the session says so.
    pub(crate) timeout: Option<Duration>,
    /// What the newest of all answers reflects.
    pub(crate) lsn: Lsn,
}

/// A client's word that he wants no answer any more to what his session is at.
#[derive(Clone, Default)]
pub(crate) struct Cancel(watch::Sender<bool>);

impl Cancel {
    pub(crate) fn say(&self) {
        self.0.send_replace(true);
    }

    /// It was about what is over.
    pub(crate) fn forget(&self) {
        self.0.send_replace(false);
    }

    /// Fails if he said so.
    pub(crate) fn check(&self) -> Result<(), SqlError> {
        if *self.0.borrow() { Err(cancelled()) } else { Ok(()) }
    }

    /// Returns when he does.
    async fn said(&self) {
        // It ends only by the value: the sender is `self`.
        let _ = self.0.subscribe().wait_for(|is_said| *is_said).await;
    }
}

impl Node {
    /// Executes a request with the user's permissions.
    pub(crate) async fn ask(&mut self, mut request: Request) -> Result<Response, SqlError> {
        self.principal.authorize(&mut request)?;
        self.ask_for_door(request).await
    }

    /// Executes a request without authorization, for the listener's own needs.
    ///
    /// A write is waited for whatever the client or the node wants meanwhile: it may have happened. It ends by its deadline.
    pub(crate) async fn ask_for_door(&mut self, request: Request) -> Result<Response, SqlError> {
        let is_write = matches!(
            request,
            Request::CompareAndSet { .. } | Request::Begin { .. } | Request::Truncate { .. }
        );
        let arrival = Instant::now();
        let patience = self.timeout.map_or(self.shared.deadline, |timeout| timeout.min(self.shared.deadline));
        let call = Call { request, arrival, deadline: arrival + patience };
        let answer = self.shared.current.ask(call);
        let response = if is_write {
            let response = answer.await;
            // It was about this one. What asks for more on its behalf must not fail, as if nothing had been written.
            self.cancel.forget();
            response
        } else {
            // Answers may be there at once, one after the other: then nobody waits below.
            self.cancel.check()?;
            tokio::select! {
                biased;
                response = answer => response,
                () = self.cancel.said() => return Err(cancelled()),
                () = self.shared.stop.stopped() => return Err(stopping()),
            }
        };
        match response {
            Response::Error(Error::NotWritable { rw }) => Err(self.not_writable(rw).await),
            // What the shard's state is: for a statement that is an outcome.
            outcome @ Response::Error(
                Error::UnknownShard | Error::CutAboveHead { .. } | Error::NotEmpty { .. },
            ) => Ok(outcome),
            Response::Error(error) => Err(error.into()),
            response => {
                self.lsn = self.lsn.max(reflected(&response));
                Ok(response)
            }
        }
    }

    /// What the node says of itself.
    pub(crate) async fn status(&mut self) -> Result<NodeStatus, SqlError> {
        match self.ask_for_door(Request::Status).await? {
            Response::Status(json) => serde_json::from_slice(&json).map_err(|error| {
                SqlError::new(sqlstate::CANNOT_CONNECT_NOW, format!("invalid node status: {error}"))
            }),
            other => unreachable!("unexpected response to a status request: {other:?}"),
        }
    }

    /// Says where writes go, as a PostgreSQL client needs it.
    async fn not_writable(&self, rw: String) -> SqlError {
        let error = SqlError::new(sqlstate::READ_ONLY, "cannot write on a read-only node");
        if rw.is_empty() {
            return error.hint("This node does not know the read-write node yet. Retry later.");
        }
        let known = self.shared.rw.lock().clone().filter(|(native, _)| *native == rw).map(|(_, pg)| pg);
        let pg = match known {
            Some(pg) => Some(pg),
            None => look_up(&rw, &self.shared.identity).await,
        };
        match pg {
            Some(pg) => {
                let hint = format!("The read-write node accepts PostgreSQL connections at {pg}.");
                *self.shared.rw.lock() = Some((rw, pg));
                error.hint(hint)
            }
            None => error.hint(format!("The read-write node is at {rw} (its native address).")),
        }
    }
}

async fn look_up(rw: &str, identity: &Identity) -> Option<String> {
    let connection = Connection::open_as(identity, rw, LOOK_UP_MAX).await.ok()?;
    connection.status(LOOK_UP_MAX).await.ok()?.doors.pg
}

fn reflected(response: &Response) -> Lsn {
    match response {
        Response::Head { reflects, .. }
        | Response::Scan { reflects, .. }
        | Response::Shards { reflects, .. } => reflects.lsn,
        Response::Committed { lsn, .. }
        | Response::Mismatch { lsn, .. }
        | Response::Truncated { lsn, .. } => *lsn,
        _ => Lsn::ZERO,
    }
}

fn cancelled() -> SqlError {
    SqlError::new(sqlstate::CANCELLED, "canceling statement due to user request")
}

pub(crate) fn stopping() -> SqlError {
    SqlError::new(sqlstate::STOPPING, "terminating connection due to administrator command")
}

#[cfg(test)]
mod tests {
    use headwater_protocol::{Seqno, ShardName};

    use super::*;

    #[tokio::test]
    async fn a_cancel_that_comes_during_a_write_is_over_with_it() {
        let shared = Shared {
            current: Current::default(),
            stop: Stop::default(),
            identity: Identity::default(),
            deadline: Duration::from_secs(10),
            rw: Mutex::default(),
        };
        let (shared, principal, cancel) = (Arc::new(shared), Principal::anybody(), Cancel::default());
        let mut node = Node { shared, principal, cancel, timeout: None, lsn: Lsn::ZERO };
        node.cancel.say();
        let write = Request::Truncate { shard: ShardName::new("s").unwrap(), cut: Seqno::ZERO, commit: None };
        // Nobody plays a role here.
        node.ask(write).await.unwrap_err();
        node.cancel.check().unwrap();
    }
}
