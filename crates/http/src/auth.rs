//! HTTP authentication: accepts any of the node's users by name and secret, and caches successful checks.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONNECTION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_security::{Principal, Users};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::timeouts::SILENCE_MAX;

/// The size of the cache. Beyond it, the least recently used credentials are dropped.
const CACHED_MAX: usize = 1024;

/// The header of a 401 response.
pub(crate) const CHALLENGE: (HeaderName, &str) =
    (WWW_AUTHENTICATE, r#"Basic realm="Headwater", charset="UTF-8""#);

/// An unauthenticated connection gets one response, which has this header.
pub(crate) const CLOSE: (HeaderName, &str) = (CONNECTION, "close");

/// Checks credentials against the node's users.
pub(crate) struct Authenticator {
    users: Arc<Users>,
    /// The user and the last use of accepted credentials, by a keyed hash of them and of [`Users::generation`].
    cache: Mutex<HashMap<u64, (Arc<Principal>, Instant)>>,
    hasher: RandomState,
    /// Held while a secret is checked, so that unauthenticated clients occupy at most one thread.
    checking: Arc<tokio::sync::Mutex<()>>,
}

/// Why a request is not authenticated.
pub(crate) enum Rejection {
    /// The credentials are missing or wrong.
    Invalid,
    /// Too many other secrets were waiting to be checked.
    Busy,
}

/// The credentials of an authenticated request. A response that stays open renews them before each part.
#[derive(Clone)]
pub(crate) struct Login {
    authenticator: Arc<Authenticator>,
    authorization: HeaderValue,
    pub(crate) user: Arc<Principal>,
}

impl Authenticator {
    pub(crate) fn new(users: Arc<Users>) -> Authenticator {
        Authenticator { users, cache: Mutex::default(), hasher: RandomState::new(), checking: Arc::default() }
    }

    pub(crate) async fn login(self: &Arc<Self>, headers: &HeaderMap) -> Result<Login, Rejection> {
        let authorization = headers.get(AUTHORIZATION).ok_or(Rejection::Invalid)?.clone();
        Ok(Login { user: self.user(&authorization).await?, authenticator: self.clone(), authorization })
    }

    async fn user(&self, authorization: &HeaderValue) -> Result<Arc<Principal>, Rejection> {
        let key = self.hasher.hash_one((self.users.generation(), authorization));
        let cached = || {
            self.cache.lock().get_mut(&key).map(|(user, used)| {
                *used = Instant::now();
                user.clone()
            })
        };
        if let Some(user) = cached() {
            return Ok(user);
        }
        let (name, secret) = authorization.to_str().ok().and_then(credentials).ok_or(Rejection::Invalid)?;
        let turn =
            timeout(SILENCE_MAX, self.checking.clone().lock_owned()).await.map_err(|_| Rejection::Busy)?;
        // The same user's other requests may have been ahead in the queue.
        if let Some(user) = cached() {
            return Ok(user);
        }
        // The thread keeps the lock even if the client disconnects.
        let users = self.users.clone();
        let checked = tokio::task::spawn_blocking(move || (users.check(&name, &secret), turn));
        let (user, _turn) = checked.await.map_err(|_| Rejection::Busy)?;
        let (user, mut cache) = (Arc::new(user.map_err(|_| Rejection::Invalid)?), self.cache.lock());
        if cache.len() >= CACHED_MAX
            && let Some((&oldest, _)) = cache.iter().min_by_key(|(_, (_, used))| *used)
        {
            cache.remove(&oldest);
        }
        cache.insert(key, (user.clone(), Instant::now()));
        Ok(user)
    }
}

impl Login {
    /// The user's current permissions, if the node still accepts the credentials.
    pub(crate) async fn renew(&self) -> Result<Arc<Principal>, Rejection> {
        self.authenticator.user(&self.authorization).await
    }
}

/// Rejects a request without valid credentials, and adds a [`Login`] to any other. Every role may use these routes.
pub(crate) async fn check(
    State(authenticator): State<Arc<Authenticator>>,
    mut request: Request,
    next: Next,
) -> Response {
    let Ok(login) = authenticator.login(request.headers()).await else {
        let text = "authentication required: send a user name and secret\n";
        return (StatusCode::UNAUTHORIZED, [CHALLENGE, CLOSE], text).into_response();
    };
    request.extensions_mut().insert(login);
    next.run(request).await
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
