//! The status page, and the server-sent events that update it.
//!
//! The page is one response without a framework, and its node polls the others. It therefore needs no build step,
//! no external host, one reachable node and only the viewer's own secret. The browser keeps the charts'
//! history, five minutes from when the page opens. History on the nodes would cost memory even when unused.
//!
//! The data browser in `page/` is a client of `/v1/`, so it has no access of its own.

use std::sync::{Arc, LazyLock};

use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::response::sse::{Event, Sse};
use axum::response::{Html, IntoResponse};
use axum::routing::get;
use axum::{Extension, Router};
use futures_util::stream::{self, Stream, StreamExt};
use headwater_node::Stop;
use uuid::Uuid;

use crate::auth::Login;
use crate::status_poller::StatusPoller;

/// These files form one JavaScript module, which also uses the helpers in `page.html`.
const DATA_SCRIPT: &str = concat!(
    include_str!("page/client.js"),
    include_str!("page/cells.js"),
    include_str!("page/tables.js"),
    include_str!("page/feed.js"),
    include_str!("page/views.js"),
);

static PAGE: LazyLock<String> = LazyLock::new(|| {
    include_str!("page.html")
        .replace("/* DATA STYLE */", include_str!("page/data.css"))
        .replace("<!-- DATA BROWSER -->", include_str!("page/data.html"))
        .replace("/* DATA SCRIPT */", DATA_SCRIPT)
});

pub(crate) fn routes(poller: Arc<StatusPoller>, stop: Stop) -> Router {
    let events = async move |login: Option<Extension<Login>>| {
        Sse::new(events(&poller, login.map(|login| login.0), stop.clone()))
    };
    Router::new().route("/", get(page)).route("/events", get(events))
}

/// Runs what is written in it and nothing else, and asks nobody but this node.
async fn page() -> impl IntoResponse {
    let nonce = Uuid::new_v4().simple().to_string();
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let headers = [
        (CONTENT_SECURITY_POLICY, policy),
        (CACHE_CONTROL, "no-store".into()),
        (REFERRER_POLICY, "no-referrer".into()),
        (X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
    ];
    (headers, Html(PAGE.replace("NONCE", &nonce)))
}

/// The cluster's status, until the client leaves, its credentials are revoked or the node stops.
fn events(
    poller: &StatusPoller,
    login: Option<Login>,
    stop: Stop,
) -> impl Stream<Item = Result<Event, !>> + use<> {
    let seen = stream::unfold((poller.watch(), login), async |(mut seen, login)| {
        loop {
            seen.changed().await.ok()?;
            if let Some(login) = &login
                && login.renew().await.is_err()
            {
                return None;
            }
            let json = seen.borrow_and_update().clone();
            if !json.is_empty() {
                return Some((Ok(Event::default().data(&*json)), (seen, login)));
            }
        }
    });
    seen.take_until(async move { stop.stopped().await })
}
