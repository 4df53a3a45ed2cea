//! The data API under `/v1/`. It turns each request into operations of the node's current role (C1).
//!
//! [`routes::all`] lists the handlers. Their argument and result types both parse and encode the messages and generate
//! the OpenAPI document, so the two cannot differ.

mod browser;
mod call;
mod chunks;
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
use axum::http::{HeaderMap, Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use headwater_forward::Forwarder;
use headwater_node::memory::{Account, Memory};
use headwater_node::{ConnectionPermits, Current, Host, Stop, pace};
use hyper::body::Incoming;

use crate::auth::{Authenticator, Login};
use crate::connection::{CLOSE, Peer};
pub(crate) use error::ApiError;
use route::Route;

const LINGER_MAX: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, ApiError>;

/// The settings of the data API.
#[non_exhaustive]
pub struct ApiOptions {
    entry_bytes_max: usize,
    hosts: Vec<String>,
    origins: Vec<String>,
}

impl ApiOptions {
    /// `hosts` are the names of `http_hosts`.
    pub fn new<'a>(entry_bytes_max: usize, hosts: impl Iterator<Item = &'a str>) -> ApiOptions {
        ApiOptions { entry_bytes_max, hosts: hosts.map(String::from).collect(), origins: Vec::new() }
    }

    /// Lets the web pages of `http_origins` use the API.
    pub fn with_origins<'a>(self, origins: impl Iterator<Item = &'a str>) -> ApiOptions {
        ApiOptions { origins: origins.map(String::from).collect(), ..self }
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
    async fn admit(&self, headers: &HeaderMap, peer: &Arc<Peer>) -> Result<Caller> {
        browser::check_origin(headers, &self.options.origins).map_err(ApiError::denied)?;
        let login = match &self.authenticator {
            Some(authenticator) => Some(authenticator.login(headers).await?),
            None => {
                browser::check_host(headers, &self.options.hosts).map(|()| None).map_err(ApiError::denied)?
            }
        };
        let account = peer.start_session(&self.places, &self.memory).await?;
        Ok(Caller { login, account, peer: peer.clone() })
    }

    pub(crate) async fn respond(self: &Arc<Self>, request: Request<Incoming>, peer: &Arc<Peer>) -> Response {
        let origin = browser::allowed_origin(request.headers(), &self.options.origins).cloned();
        let mut response = if origin.is_some() && request.method() == Method::OPTIONS {
            // A preflight has no credentials, so it must not keep a new connection open.
            (peer.account().is_none().then_some([CLOSE]), browser::preflight(request.headers()))
                .into_response()
        } else {
            self.execute(request, peer).await
        };
        if let Some(origin) = origin {
            browser::share_with(origin, response.headers_mut());
        }
        response
    }

    async fn execute(self: &Arc<Self>, request: Request<Incoming>, peer: &Arc<Peer>) -> Response {
        let has_key = idempotency::has_key(&request);
        let is_event_source = request.method() == Method::GET
            && events::is_event_source(request.headers())
            && self.routes.iter().any(|route| route.streams_at(request.uri().path()));
        let failed = |error: ApiError| match error.status() {
            // An `EventSource` gives up at any error status, but reconnects when a stream ends.
            StatusCode::SERVICE_UNAVAILABLE if is_event_source => events::failed(error),
            _ => error.of_request(has_key).into_response(),
        };
        let caller = match self.admit(request.headers(), peer).await {
            Ok(caller) => caller,
            Err(error) => return Box::pin(refuse(request, failed(error))).await,
        };
        // Requests may be pipelined.
        pace().await;
        let (head, mut body) = request.into_parts();
        let awaits_response = head.headers.contains_key(EXPECT);
        match route::dispatch(self, caller, head, &mut body).await {
            Ok(response) => response,
            Err(error) => {
                if !awaits_response && error.status() != StatusCode::REQUEST_TIMEOUT {
                    input::discard(&mut body).await;
                }
                failed(error)
            }
        }
    }
}

/// Ends the connection of a request that was not admitted. It reads the body for a short time, so that the client sees
/// the response.
pub(crate) async fn refuse(mut request: Request<Incoming>, response: Response) -> Response {
    if !request.headers().contains_key(EXPECT) {
        let _ = tokio::time::timeout(LINGER_MAX, input::discard(request.body_mut())).await;
    }
    ([CLOSE], response).into_response()
}
