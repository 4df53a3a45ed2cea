//! A relay between clients and one node that injects a fault at an exact request.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headwater_protocol::frame::OPENING_BYTES;
use headwater_protocol::request::Request as V1;
use headwater_protocol::v2::{Request, RequestFrame};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};

/// Selects a request. The fault applies to the first that matches.
type Trigger = fn(&Request) -> bool;

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    /// The node executes the request, and the connection closes instead of the response.
    LoseResponse(Trigger),
    /// The request waits for [`Relay::release`], even if its client is gone.
    Hold(Trigger),
    /// Like `Hold`, but the client's connection closes at once.
    Strand(Trigger),
    /// The node appears to support only protocol version 3.
    Protocol3,
    /// The node appears to support only protocol version 1.
    OldProtocol,
}

pub(crate) fn is_write(request: &Request) -> bool {
    matches!(
        request,
        Request::Commit { .. } | Request::WriteShard { .. } | Request::V1(V1::CompareAndSet { .. })
    )
}

#[derive(Default)]
struct Progress {
    is_triggered: AtomicBool,
    held: Notify,
    released: Notify,
    responded: Notify,
}

pub(crate) struct Relay {
    pub(crate) address: String,
    progress: Arc<Progress>,
    task: JoinHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Relay {
    pub(crate) async fn start(node: &str, fault: Fault) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let progress = Arc::<Progress>::default();
        let (node, shared) = (node.to_owned(), progress.clone());
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let client = listener.accept().await.unwrap().0;
                connections.spawn(relay(client, node.clone(), fault, shared.clone()));
            }
        });
        Relay { address, progress, task }
    }

    /// Waits until it has received the request.
    pub(crate) async fn held(&self) {
        self.progress.held.notified().await;
    }

    /// Forwards the held request, and waits for the node's response.
    pub(crate) async fn release(&self) {
        self.progress.released.notify_one();
        self.progress.responded.notified().await;
    }
}

/// Forwards one request and its response at a time, so it cannot carry a watch.
async fn relay(mut client: TcpStream, node: String, fault: Fault, progress: Arc<Progress>) -> io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    let mut preamble = [0; OPENING_BYTES];
    client.read_exact(&mut preamble).await?;
    match fault {
        Fault::OldProtocol => preamble[8] = 1,
        Fault::Protocol3 => preamble[8] = 3,
        _ => {}
    }
    node.write_all(&preamble).await?;
    node.read_exact(&mut preamble).await?;
    client.write_all(&preamble).await?;
    loop {
        let frame = read_frame(&mut client).await?;
        let request = RequestFrame::decode(frame[4], 0, frame[13..].to_vec().into()).unwrap().request;
        let request = if let Request::WithId(parts) = request { parts.1 } else { request };
        let is_hit = match fault {
            Fault::LoseResponse(trigger) | Fault::Hold(trigger) | Fault::Strand(trigger) => {
                trigger(&request) && !progress.is_triggered.swap(true, Ordering::Relaxed)
            }
            // As version 0.1.0 does.
            Fault::OldProtocol
                if RequestFrame::is_new(frame[4]) || matches!(request, Request::WithMeta(_)) =>
            {
                return Ok(());
            }
            Fault::Protocol3 if (20..64).contains(&frame[4]) => return Ok(()),
            Fault::OldProtocol | Fault::Protocol3 => false,
        };
        if is_hit {
            progress.held.notify_one();
        }
        if is_hit && matches!(fault, Fault::Strand(_)) {
            client.shutdown().await?;
        }
        if is_hit && matches!(fault, Fault::Hold(_) | Fault::Strand(_)) {
            progress.released.notified().await;
        }
        node.write_all(&frame).await?;
        let response = read_frame(&mut node).await?;
        match fault {
            Fault::LoseResponse(_) if is_hit => return Ok(()),
            Fault::Hold(_) | Fault::Strand(_) if is_hit => progress.responded.notify_one(),
            _ => {}
        }
        client.write_all(&response).await?;
    }
}

pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32_le().await?;
    let mut frame = length.to_le_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}
