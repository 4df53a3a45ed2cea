//! Query cancellation: maps the key in a `CancelRequest` to its session.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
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

/// The open sessions of one listener.
#[derive(Default)]
pub(crate) struct CancelRegistry {
    sessions: Arc<Sessions>,
}

/// Each session's secret key and cancellation signal, by session id.
type Sessions = Mutex<HashMap<i32, (i32, Cancel)>>;

/// Keeps a session registered until dropped.
pub(crate) struct Cancellable {
    pub(crate) cancel: Cancel,
    id: i32,
    sessions: Arc<Sessions>,
}

impl CancelRegistry {
    /// A new session's number and secret, under which it can be cancelled.
    pub(crate) fn cancellable(&self) -> (i32, i32, Cancellable) {
        let cancel = Cancel::default();
        let mut sessions = self.sessions.lock();
        let (id, secret) = loop {
            let (number, secret) = Uuid::new_v4().as_u64_pair();
            // Both have random low halves; a process's number is positive.
            let (id, secret) = ((number >> 33) as i32, secret as i32);
            if id != 0 && !sessions.contains_key(&id) {
                break (id, secret);
            }
        };
        sessions.insert(id, (secret, cancel.clone()));
        (id, secret, Cancellable { cancel, id, sessions: self.sessions.clone() })
    }

    /// Ends what a session is at, if the secret is its own.
    pub(crate) fn cancel(&self, id: i32, secret: &SecretKey) {
        if let Some((expected, cancel)) = self.sessions.lock().get(&id)
            && secret.as_i32() == Some(*expected)
        {
            cancel.request();
        }
    }
}

impl Drop for Cancellable {
    fn drop(&mut self) {
        self.sessions.lock().remove(&self.id);
    }
}
