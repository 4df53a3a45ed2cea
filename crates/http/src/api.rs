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
mod response;
mod route;
mod routes;
mod schemas;
mod state;

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::EXPECT;
use axum::http::{Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use headwater_node::{Host, pace};
use hyper::body::Incoming;

use crate::auth::{Authenticator, CLOSE};
use crate::peer::Peer;
pub(crate) use error::ApiError;
use route::Route;
pub use state::ApiOptions;
use state::ApiState;

const LINGER_MAX: Duration = Duration::from_secs(2);

/// The routes, and the state that their handlers use.
pub(crate) struct Api {
    routes: Vec<Route>,
    state: Arc<ApiState>,
}

impl Api {
    pub(crate) fn new(options: ApiOptions, host: &Host, authenticator: Option<Arc<Authenticator>>) -> Api {
        Api { routes: routes::all(), state: Arc::new(ApiState::new(options, host, authenticator)) }
    }

    /// The time limit of a request that sets none.
    pub(crate) fn timeout(&self) -> Duration {
        self.state.timeout
    }

    pub(crate) async fn respond(&self, request: Request<Incoming>, peer: &Arc<Peer>) -> Response {
        let origin = browser::allowed_origin(request.headers(), &self.state.options.origins).cloned();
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

    async fn execute(&self, request: Request<Incoming>, peer: &Arc<Peer>) -> Response {
        let has_key = idempotency::has_key(&request);
        let is_event_source = request.method() == Method::GET
            && events::is_event_source(request.headers())
            && self.routes.iter().any(|route| route.streams_at(request.uri().path()));
        let failed = |error: ApiError| match error.status() {
            // An `EventSource` gives up at any error status, but reconnects when a stream ends.
            StatusCode::SERVICE_UNAVAILABLE if is_event_source => events::failed(error),
            _ => error.of_request(has_key).into_response(),
        };
        let caller = match self.state.admit(request.headers(), peer).await {
            Ok(caller) => caller,
            Err(error) => return Box::pin(refuse(request, failed(error))).await,
        };
        // Requests may be pipelined.
        pace().await;
        let (head, mut body) = request.into_parts();
        let awaits_response = head.headers.contains_key(EXPECT);
        match route::dispatch(&self.routes, &self.state, caller, head, &mut body).await {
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
