//! HTTP authentication: accepts any of the node's users by name and secret, and caches successful checks.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_security::Users;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::connection::{LEAVE, SILENCE_MAX};

/// How long somebody is known without being checked again.
const KNOWN_FOR: Duration = Duration::from_secs(60);
const KNOWN_MAX: usize = 1024;

/// Whom the node lets in, and whom it did lately.
pub(crate) struct Visitors {
    users: Arc<Users>,
    /// By a hash of name and secret, whose key this process has drawn; until when.
    known: Mutex<HashMap<u64, Instant>>,
    hasher: RandomState,
    /// Held while a secret is checked, which takes a thread some ms of computing: strangers get one.
    checking: Arc<tokio::sync::Mutex<()>>,
}

impl Visitors {
    pub(crate) fn new(users: Arc<Users>) -> Visitors {
        Visitors { users, known: Mutex::default(), hasher: RandomState::new(), checking: Default::default() }
    }

    async fn admits(&self, name: String, secret: String) -> bool {
        let visitor = self.hasher.hash_one((self.users.generation(), &name, &secret));
        let is_known = || self.known.lock().get(&visitor).is_some_and(|until| Instant::now() < *until);
        if is_known() {
            return true;
        }
        let Ok(turn) = timeout(SILENCE_MAX, self.checking.clone().lock_owned()).await else { return false };
        // The same user's other streams may have been ahead in the queue.
        if is_known() {
            return true;
        }
        let users = self.users.clone();
        let checked = tokio::task::spawn_blocking(move || {
            // Also if whoever asked has hung up.
            let _turn = turn;
            users.check(&name, &secret)
        });
        let checked = checked.await;
        let is_right = matches!(checked, Ok(Ok(_)));
        if is_right {
            let (mut known, now) = (self.known.lock(), Instant::now());
            known.retain(|_, until| now < *until);
            if known.len() < KNOWN_MAX {
                known.insert(visitor, now + KNOWN_FOR);
            }
        }
        is_right
    }
}

/// The credentials of an authenticated request. A response that stays open checks them before each part.
#[derive(Clone)]
pub(crate) struct Login {
    visitors: Arc<Visitors>,
    name: String,
    secret: String,
    /// The [`Users::generation`] before the last successful check.
    generation: Option<u64>,
}

impl Login {
    /// Whether the node accepts the credentials now. Every role may use every route.
    pub(crate) async fn is_valid(&mut self) -> bool {
        let generation = Some(self.visitors.users.generation());
        if self.generation != generation && self.visitors.admits(self.name.clone(), self.secret.clone()).await
        {
            self.generation = generation;
        }
        self.generation == generation
    }
}

/// Rejects a request without valid credentials, and adds a [`Login`] to any other.
pub(crate) async fn check(
    State(visitors): State<Arc<Visitors>>,
    mut request: Request,
    next: Next,
) -> Response {
    let given = request.headers().get(AUTHORIZATION).and_then(|value| credentials(value.to_str().ok()?));
    if let Some((name, secret)) = given {
        let mut login = Login { visitors, name, secret, generation: None };
        if login.is_valid().await {
            request.extensions_mut().insert(login);
            return next.run(request).await;
        }
    }
    let ask = [(WWW_AUTHENTICATE, r#"Basic realm="Headwater", charset="UTF-8""#), LEAVE];
    (StatusCode::UNAUTHORIZED, ask, "authentication required: send a user name and secret\n").into_response()
}

/// Name and secret, from `Basic` (in base64) or `Bearer` (as they are).
fn credentials(authorization: &str) -> Option<(String, String)> {
    let (scheme, said) = authorization.split_once(' ')?;
    let said = match scheme.to_ascii_lowercase().as_str() {
        "basic" => String::from_utf8(STANDARD.decode(said.trim()).ok()?).ok()?,
        "bearer" => said.trim().to_owned(),
        _ => return None,
    };
    let (name, secret) = said.split_once(':')?;
    Some((name.into(), secret.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_secret_are_taken_from_either_scheme() {
        let ann = Some(("ann".to_owned(), "se:same".to_owned()));
        for (header, said) in [
            ("Basic YW5uOnNlOnNhbWU=", ann.clone()),
            ("bearer ann:se:same", ann),
            ("Basic ann:sesame", None),
            ("Basic YW5u", None),
            ("Bearer ann", None),
            ("Digest ann:sesame", None),
            ("", None),
        ] {
            assert_eq!(credentials(header), said, "{header}");
        }
    }
}
