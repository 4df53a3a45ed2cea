//! A relay that injects one fault at an exact request.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_protocol::request::Request;
use tokio::sync::Notify;

use super::Relay;
use super::requests::HeldRequest;

/// Selects a request. The fault applies to the first that matches.
type Trigger = fn(&Request) -> bool;

/// What a [`FaultyRelay`] does.
#[derive(Clone, Copy)]
pub enum Fault {
    /// The node executes the request, and the connection closes instead of the response.
    LoseResponse(Trigger),
    /// The request waits for [`FaultyRelay::release`], even if its client is gone.
    Hold(Trigger),
    /// Like `Hold`, but the client's connection closes at once.
    Strand(Trigger),
}

/// Selects the requests that write.
pub fn is_write(request: &Request) -> bool {
    matches!(request, Request::Commit { .. } | Request::WriteShard { .. } | Request::CompareAndSet { .. })
}

#[derive(Default)]
struct Progress {
    is_triggered: AtomicBool,
    held: Notify,
    released: Notify,
    responded: Notify,
}

/// Forwards one request and its response at a time, so it cannot carry a watch.
pub struct FaultyRelay {
    relay: Relay,
    progress: Arc<Progress>,
}

impl FaultyRelay {
    /// Relays clients to `node`.
    pub async fn start(node: &str, fault: Fault) -> FaultyRelay {
        let progress = Arc::<Progress>::default();
        let shared = progress.clone();
        let relay = Relay::with_hook(node, move |held| pass(held, fault, shared.clone())).await;
        FaultyRelay { relay, progress }
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        self.relay.address()
    }

    /// Waits until it has received the request.
    pub async fn held(&self) {
        self.progress.held.notified().await;
    }

    /// Forwards the held request, and waits for the node's response.
    pub async fn release(&self) {
        self.progress.released.notify_one();
        self.progress.responded.notified().await;
    }
}

async fn pass(held: HeldRequest, fault: Fault, progress: Arc<Progress>) -> io::Result<()> {
    let (Fault::LoseResponse(trigger) | Fault::Hold(trigger) | Fault::Strand(trigger)) = fault;
    let is_hit = trigger(&held.request) && !progress.is_triggered.swap(true, Ordering::Relaxed);
    if !is_hit {
        return held.respond(&held.execute().await?).await;
    }
    progress.held.notify_one();
    match fault {
        Fault::LoseResponse(_) => {
            held.execute().await?;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Fault::Strand(_) => held.disconnect_client().await?,
        Fault::Hold(_) => {}
    }
    progress.released.notified().await;
    let response = held.execute().await?;
    progress.responded.notify_one();
    held.respond(&response).await
}
