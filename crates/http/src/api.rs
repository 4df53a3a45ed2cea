//! The data API under `/v1/`. It turns each request into operations of the node's current role (C1).
//!
//! [`routes::all`] lists the handlers. Their argument and result types both parse and encode the messages and generate
//! the OpenAPI document, so the two cannot differ.

mod browser;
mod call;
mod error;
mod events;
mod idempotency;
mod input;
mod openapi;
mod output;
mod precondition;
mod query;
mod route;
mod routes;

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::EXPECT;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use headwater_forward::Forwarder;
use headwater_node::memory::{Account, Memory};
use headwater_node::{ConnectionPermits, Current, Host, Stop, pace};
use hyper::body::Incoming;

use crate::auth::{Authenticator, Login};
use crate::connection::Peer;
pub(crate) use error::ApiError;
pub(crate) use idempotency::has_key;
use route::Route;

const LINGER_MAX: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, ApiError>;

/// The settings of the data API.
#[non_exhaustive]
pub struct ApiOptions {
    entry_bytes_max: usize,
    hosts: Vec<String>,
}

impl ApiOptions {
    /// `hosts` are the names of `http_hosts`.
    pub fn new<'a>(entry_bytes_max: usize, hosts: impl Iterator<Item = &'a str>) -> ApiOptions {
        ApiOptions { entry_bytes_max, hosts: hosts.map(String::from).collect() }
    }
}

/// What all API requests of a node share.
pub(crate) struct Api {
    options: ApiOptions,
    routes: Vec<Route>,
    authenticator: Option<Arc<Authenticator>>,
    current: Current,
    places: ConnectionPermits,
    memory: Memory,
    stop: Stop,
    forwarder: Forwarder,
    /// The time limit of a request that sets none.
    pub(crate) timeout: Duration,
}

/// The sender of an admitted request.
pub(crate) struct Caller {
    /// `None` only if authentication is off.
    login: Option<Login>,
    account: Account,
    peer: Arc<Peer>,
}

impl Api {
    pub(crate) fn new(
        mut options: ApiOptions,
        host: &Host,
        authenticator: Option<Arc<Authenticator>>,
    ) -> Api {
        let own = host.doors.http.iter().chain([&host.address]);
        options.hosts.extend(own.map(|address| browser::without_port(address).to_owned()));
        Api {
            options,
            routes: routes::all(),
            authenticator,
            current: host.current.clone(),
            places: host.places.clone(),
            memory: host.memory().clone(),
            stop: host.stop.clone(),
            forwarder: Forwarder::new(host),
            timeout: host.common.deadline,
        }
    }

    /// Checks who sent a request, and makes its connection a session.
    pub(crate) async fn admit(&self, headers: &HeaderMap, peer: &Arc<Peer>) -> Result<Caller> {
        browser::check_origin(headers).map_err(ApiError::denied)?;
        let login = match &self.authenticator {
            Some(authenticator) => Some(authenticator.login(headers).await?),
            None => {
                browser::check_host(headers, &self.options.hosts).map(|()| None).map_err(ApiError::denied)?
            }
        };
        let account = peer.start_session(&self.places, &self.memory).await?;
        Ok(Caller { login, account, peer: peer.clone() })
    }

    pub(crate) async fn respond(self: &Arc<Self>, request: Request<Incoming>, caller: Caller) -> Response {
        // Requests may be pipelined.
        pace().await;
        let has_key = has_key(&request);
        let (head, mut body) = request.into_parts();
        let awaits_response = head.headers.contains_key(EXPECT);
        match route::dispatch(self, caller, head, &mut body).await {
            Ok(response) => response,
            Err(error) => {
                if !awaits_response && error.status() != StatusCode::REQUEST_TIMEOUT {
                    input::discard(&mut body).await;
                }
                error.of_request(has_key).into_response()
            }
        }
    }
}

/// Reads the body of a request that was not admitted, for a short time, so that its client sees the error.
pub(crate) async fn linger(mut request: Request<Incoming>) {
    if !request.headers().contains_key(EXPECT) {
        let _ = tokio::time::timeout(LINGER_MAX, input::discard(request.body_mut())).await;
    }
}
