//! Query cancellation: maps the key in a `CancelRequest` to its session.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pgwire::messages::startup::SecretKey;
use uuid::Uuid;

use crate::node::Cancel;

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
            cancel.say();
        }
    }
}

impl Drop for Cancellable {
    fn drop(&mut self) {
        self.sessions.lock().remove(&self.id);
    }
}
