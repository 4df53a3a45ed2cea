//! A node's HTTP listener: `/metrics` for Prometheus, the probes `/livez` and `/readyz`, the status page at `/`,
//! and the optional data API under `/v1/`, which `docs/guides/http.md` describes.
//!
//! It stays open across role changes, queries the node through [`Current`](headwater_node::Current) like any
//! client, and keeps no counters of its own. It polls other nodes only while the status page has a viewer.
//! Text from nodes is never rendered as markup.
//!
//! # Access
//!
//! With authentication, every path except the probes requires a user of any role, and an unauthenticated
//! connection gets one response. With a certificate, plain HTTP is served only to the node's own host.
//!
//! A connection is closed if its TLS handshake, or the wait for a request, takes 5 seconds. Their number is limited,
//! and a new one sheds the oldest, so idle connections cannot block probes. They count toward
//! `connections_max`, with 32 more permits reserved for this listener.
//!
//! At its first authenticated API request, a connection becomes a session like a native client's: it moves to the
//! session threads, is charged for its memory, and may stay idle.

mod api;
mod auth;
mod connection;
mod health;
mod metrics;
mod node;
mod page;
mod peer;
mod status_poller;
mod timeouts;

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::FutureExt;
use headwater_node::{Host, accept};
use tokio::net::TcpListener;

use crate::api::Api;
pub use crate::api::ApiOptions;
use crate::auth::{Authenticator, CLOSE};
use crate::connection::Connections;
use crate::node::Node;
use crate::status_poller::StatusPoller;

/// Keeps unauthenticated clients of this listener from taking all connection permits.
const CONNECTIONS_MAX: usize = 256;
/// The same with the API, whose clients open whole pools before their first requests.
const CONNECTIONS_WITH_API_MAX: usize = 1024;
/// Reserved permits, so that a node at `connections_max` still responds to probes.
const PLACES_KEPT: usize = 32;

/// Serves HTTP until the process shuts down.
pub fn listen(
    listener: TcpListener,
    host: &Host,
    api: Option<ApiOptions>,
) -> impl Future<Output = ()> + Send + use<> {
    let node = Node {
        current: host.current.clone(),
        address: host.address.clone(),
        identity: host.identity.clone(),
        stop: host.stop.clone(),
    };
    let authenticator = host.guard.users.clone().map(Authenticator::new).map(Arc::new);
    let most = if api.is_some() { CONNECTIONS_WITH_API_MAX } else { CONNECTIONS_MAX };
    let api = api.map(|options| Api::new(options, host, authenticator.clone()));
    let poller = Arc::new(StatusPoller::default());
    let routes = routes(node.clone(), poller.clone(), authenticator);
    let (certificate, sessions) = (host.guard.certificate.as_ref(), host.runtime.handle().clone());
    let connections = Connections::new(routes, api, certificate, sessions, node.stop.clone());
    let places = host.places.clone();
    // Boxed, so that the endpoint is compiled in this crate, with its optimization level, and not in the caller's.
    async move {
        let serve = |stream, peer, place| connections.clone().serve(stream, peer, place);
        let accepting = accept(listener, &places, Some(most), PLACES_KEPT, &node.stop, |_| {}, serve);
        tokio::join!(accepting, poller.run(&node));
        connections.sessions_ended().await;
    }
    .boxed()
}

fn routes(node: Node, poller: Arc<StatusPoller>, authenticator: Option<Arc<Authenticator>>) -> Router {
    let mut inside = Router::new()
        .route("/metrics", get(metrics))
        .with_state(node.clone())
        .merge(page::routes(poller, node.stop.clone()));
    if let Some(authenticator) = authenticator {
        inside = inside.route_layer(from_fn_with_state(authenticator, auth::check));
    }
    Router::new()
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(health::ready))
        .fallback(async || StatusCode::NOT_FOUND)
        .layer(map_response(async |answer: Response| ([CLOSE], answer)))
        .with_state(node)
        .merge(inside)
}

async fn metrics(State(node): State<Node>) -> impl IntoResponse {
    ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], metrics::text(node.status().await.as_ref()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use headwater_node::{Current, Stop};
    use headwater_security::{Identity, Users};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    /// Serves one client of a node that knows its users.
    async fn client() -> TcpStream {
        let dir = tempfile::tempdir().unwrap();
        let secret = dir.path().join("secret");
        fs::write(&secret, "0123456789abcdef").unwrap();
        let authenticator = Authenticator::new(Arc::new(Users::open(None, &secret).unwrap()));
        let node = Node {
            current: Current::default(),
            address: String::new(),
            identity: Identity::default(),
            stop: Stop::default(),
        };
        let routes = routes(node, Arc::default(), Some(Arc::new(authenticator)));
        let connections =
            Connections::new(routes, None, None, tokio::runtime::Handle::current(), Stop::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, peer) = listener.accept().await.unwrap();
        let place = Arc::new(tokio::sync::Semaphore::new(1)).try_acquire_owned().unwrap();
        tokio::spawn(connections.serve(stream, peer, place));
        client
    }

    #[tokio::test]
    async fn only_authenticated_connections_are_kept_alive() {
        for (asked, status) in [
            ("GET /livez", "200"),
            ("POST /livez", "405"),
            ("GET /readyz", "503"),
            ("GET /metrics", "401"),
            ("GET /nothing", "404"),
        ] {
            let mut client = client().await;
            let asked = format!("{asked} HTTP/1.1\r\nHost: n\r\n\r\n");
            client.write_all(asked.repeat(2).as_bytes()).await.unwrap();
            let mut answer = Vec::new();
            // What is closed over a second request may be reset.
            let _ = client.read_to_end(&mut answer).await;
            let answer = String::from_utf8(answer).unwrap();
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{asked}: {answer}");
            assert!(
                answer.contains("connection: close") && answer.matches("HTTP/1.1").count() == 1,
                "{answer}"
            );
        }
        let mut client = client().await;
        let asked = "GET /metrics HTTP/1.1\r\nHost: n\r\nAuthorization: Bearer node:0123456789abcdef\r\n\r\n";
        client.write_all(asked.repeat(2).as_bytes()).await.unwrap();
        let mut answers = Vec::new();
        while String::from_utf8_lossy(&answers).matches("HTTP/1.1 200").count() < 2 {
            assert!(client.read_buf(&mut answers).await.unwrap() > 0, "{answers:?}");
        }
    }
}
