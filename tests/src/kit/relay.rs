//! Relays that pass a test's connections on, so that it can see or change their content.
//!
//! To stall, cut or delay connections without reading them, use the harness's `Proxy` or `DelayProxy`.

pub(super) mod faults;
pub(super) mod interleave;
pub(super) mod requests;
pub(super) mod s3;

use std::io;
use std::sync::Arc;

use headwater_protocol::frame::OPENING_BYTES;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// A listener on a free loopback port. Dropping it closes the listener and its connections.
#[must_use = "dropping a relay closes it"]
pub struct Relay {
    address: String,
    task: JoinHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Relay {
    /// Calls `serve` for each connection. An error only ends that connection.
    pub async fn serve<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> Relay
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (client, _) = listener.accept().await.unwrap();
                connections.spawn(serve(client));
                while connections.try_join_next().is_some() {}
            }
        });
        Relay { address, task }
    }

    /// Connects to `upstream` for each client, and calls `carry` with the client's and the upstream's socket.
    pub async fn start<F>(
        upstream: &str,
        carry: impl Fn(TcpStream, TcpStream) -> F + Send + Sync + 'static,
    ) -> Relay
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let upstream = upstream.to_owned();
        let carry = Arc::new(carry);
        Relay::serve(move |client| {
            let connected = TcpStream::connect(upstream.clone());
            let carry = carry.clone();
            async move {
                let upstream = connected.await?;
                client.set_nodelay(true)?;
                upstream.set_nodelay(true)?;
                carry(client, upstream).await
            }
        })
        .await
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The port of its address.
    pub fn port(&self) -> u16 {
        self.address.rsplit_once(':').unwrap().1.parse().unwrap()
    }
}

/// Passes the client's preamble on, and then the node's.
async fn pass_preambles(client: &mut TcpStream, node: &mut TcpStream) -> io::Result<()> {
    let mut preamble = [0; OPENING_BYTES];
    client.read_exact(&mut preamble).await?;
    node.write_all(&preamble).await?;
    node.read_exact(&mut preamble).await?;
    client.write_all(&preamble).await
}
