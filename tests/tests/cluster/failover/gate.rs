//! A proxy in front of one node that passes all clients, and decides how far each RO gets.

use std::io;
use std::sync::Arc;

use headwater_protocol::frame::{OPENING_BYTES, REPLICATION, opening};
use headwater_protocol::replication::ToRw;
use headwater_tests::kit::{Relay, read_frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional, sink};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// What new replication connections get.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admits {
    Everything,
    Nothing,
    /// The handshake, but none of the log.
    Handshakes,
    /// The same, once, and only for the RO with this name.
    OneHandshake(&'static str),
}

pub(super) struct Gate {
    relay: Relay,
    admits: Arc<watch::Sender<Admits>>,
}

impl Gate {
    pub(super) async fn start(node: &str) -> Gate {
        let admits = Arc::new(watch::Sender::new(Admits::Everything));
        let shared = admits.clone();
        let relay = Relay::start(node, move |near, far| carry(near, far, shared.clone())).await;
        Gate { relay, admits }
    }

    pub(super) fn address(&self) -> &str {
        self.relay.address()
    }

    pub(super) fn set(&self, admits: Admits) {
        self.admits.send_replace(admits);
    }
}

async fn carry(
    mut near: TcpStream,
    mut far: TcpStream,
    admits: Arc<watch::Sender<Admits>>,
) -> io::Result<()> {
    let mut preamble = [0; OPENING_BYTES];
    near.read_exact(&mut preamble).await?;
    far.write_all(&preamble).await?;
    let mode = *admits.borrow();
    if mode != Admits::Everything && preamble[..8] == opening(REPLICATION)[..8] {
        far.read_exact(&mut preamble).await?;
        near.write_all(&preamble).await?;
        let first = read_frame(&mut near).await?;
        let hello = match serde_json::from_slice(&first[4..])? {
            ToRw::Hello(hello) => Some(hello),
            _ => None,
        };
        match (&hello, mode) {
            (None, _) | (_, Admits::Handshakes) => {}
            (Some(hello), Admits::OneHandshake(name)) if hello.name == name => {
                _ = admits.send_replace(Admits::Nothing)
            }
            _ => return Ok(()),
        }
        far.write_all(&first).await?;
        if hello.is_some() {
            // The welcome, the request to attach, and its response. The log follows on this connection.
            near.write_all(&read_frame(&mut far).await?).await?;
            far.write_all(&read_frame(&mut near).await?).await?;
            near.write_all(&read_frame(&mut far).await?).await?;
            let mut discarded = sink();
            let ((mut from_ro, _to_ro), (mut from_rw, mut to_rw)) = (near.split(), far.split());
            return tokio::select! {
                end = copy(&mut from_rw, &mut discarded) => end.map(drop),
                end = copy(&mut from_ro, &mut to_rw) => end.map(drop),
            };
        }
    }
    copy_bidirectional(&mut near, &mut far).await.map(drop)
}
