//! Runs a client through a relay, so that a test can act before each of its requests.

use std::io;

use headwater_protocol::Error;
use headwater_protocol::request::Request;
use tokio::sync::{mpsc, oneshot};

use super::Relay;
use super::requests::HeldRequest;

/// What the relay does with a request.
pub enum Action {
    /// Sends it to the node.
    Forward,
    /// Closes the connection.
    Disconnect,
    /// Responds with the error in place of the node.
    Refuse(Error),
}

/// Sends a request to the test, which replies with an action. Each connection has at most one in the channel.
type ToTest = mpsc::UnboundedSender<(Request, oneshot::Sender<Action>)>;

/// Runs `client` with the relay's address. Holds each request to `node` until `before` returns.
pub async fn interleave<T>(
    node: &str,
    client: impl AsyncFnOnce(&str) -> T,
    mut before: impl AsyncFnMut(Request) -> Action,
) -> T {
    let plain = |request| if let Request::WithMeta(plain) = request { *plain } else { request };
    interleave_with_meta(node, client, async |request| before(plain(request)).await).await
}

/// Like [`interleave`], but `before` also sees whether metadata is requested.
pub async fn interleave_with_meta<T>(
    node: &str,
    client: impl AsyncFnOnce(&str) -> T,
    mut before: impl AsyncFnMut(Request) -> Action,
) -> T {
    let (to_test, mut requests) = mpsc::unbounded_channel();
    let relay = Relay::with_hook(node, move |held| pass(held, to_test.clone())).await;
    let mut client = std::pin::pin!(client(relay.address()));
    loop {
        tokio::select! {
            result = &mut client => return result,
            Some((request, action)) = requests.recv() => drop(action.send(before(request).await)),
        }
    }
}

async fn pass(held: HeldRequest, to_test: ToTest) -> io::Result<()> {
    let (sender, action) = oneshot::channel();
    let _ = to_test.send((held.request.clone(), sender));
    match action.await.unwrap_or(Action::Disconnect) {
        Action::Forward => held.forward().await,
        Action::Disconnect => Err(io::ErrorKind::ConnectionAborted.into()),
        Action::Refuse(error) => held.refuse(error).await,
    }
}
