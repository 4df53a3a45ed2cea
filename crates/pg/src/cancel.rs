//! Query cancellation: maps the key in a `CancelRequest` to its session.

use std::sync::Arc;

use dashmap::{DashMap, Entry};
use pgwire::messages::startup::SecretKey;
use tokio::sync::watch;
use uuid::Uuid;

use crate::error::{SqlError, sqlstate};

/// Whether the client has asked to cancel its session's current statement.
#[derive(Clone, Default)]
pub(crate) struct Cancel(watch::Sender<bool>);

impl Cancel {
    pub(crate) fn request(&self) {
        self.0.send_replace(true);
    }

    /// Discards a request whose statement has ended.
    pub(crate) fn forget(&self) {
        self.0.send_replace(false);
    }

    pub(crate) fn check(&self) -> Result<(), SqlError> {
        if *self.0.borrow() { Err(cancelled()) } else { Ok(()) }
    }

    /// Returns once there is a request.
    pub(crate) async fn requested(&self) {
        // It ends only by the value: the sender is `self`.
        let _ = self.0.subscribe().wait_for(|is_requested| *is_requested).await;
    }
}

pub(crate) fn cancelled() -> SqlError {
    SqlError::new(sqlstate::CANCELLED, "canceling statement due to user request")
}

/// The number of locks over the sessions. It is fixed, so that simulations do not depend on the CPU count.
const LOCKS: usize = 16;

/// The open sessions of one listener.
pub(crate) struct CancelRegistry {
    sessions: Arc<Sessions>,
}

/// Each session's secret key and cancellation signal, by session id.
type Sessions = DashMap<i32, (i32, Cancel)>;

/// Keeps a session registered until dropped.
pub(crate) struct Cancellable {
    pub(crate) cancel: Cancel,
    id: i32,
    sessions: Arc<Sessions>,
}

impl Default for CancelRegistry {
    fn default() -> CancelRegistry {
        CancelRegistry { sessions: Arc::new(DashMap::with_shard_amount(LOCKS)) }
    }
}

impl CancelRegistry {
    /// Registers a new session, and returns the id and secret key that cancel its statements.
    pub(crate) fn cancellable(&self) -> (i32, i32, Cancellable) {
        loop {
            let (number, secret) = Uuid::new_v4().as_u64_pair();
            // Both ranges of bits are random. Clients expect a positive process id.
            let (id, secret) = ((number >> 33) as i32, secret as i32);
            // The entry stays locked from the check to the insert, so no two sessions share an id.
            if id != 0
                && let Entry::Vacant(entry) = self.sessions.entry(id)
            {
                let cancel = Cancel::default();
                entry.insert((secret, cancel.clone()));
                return (id, secret, Cancellable { cancel, id, sessions: self.sessions.clone() });
            }
        }
    }

    /// Cancels the session's current statement, if the secret key matches.
    pub(crate) fn cancel(&self, id: i32, secret: &SecretKey) {
        // Cloned, so that the session's waker runs without the map's lock.
        let session = self.sessions.get(&id).map(|session| session.value().clone());
        if let Some((expected, cancel)) = session
            && secret.as_i32() == Some(expected)
        {
            cancel.request();
        }
    }
}

impl Drop for Cancellable {
    fn drop(&mut self) {
        self.sessions.remove(&self.id);
    }
}
