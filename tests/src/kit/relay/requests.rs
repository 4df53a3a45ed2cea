//! A relay for the client protocol that calls a hook for each request.

use std::io;
use std::sync::Arc;

use bytes::Buf;
use headwater_protocol::Error;
use headwater_protocol::frame::Outgoing;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{Mutex, oneshot};

use super::{Relay, pass_preambles};

// A frame has a 32-bit length, a kind, a 64-bit id and a body.
const KIND_AT: usize = 4;
const ID_AT: usize = 5;
const BODY_AT: usize = 13;

/// A request that has reached the relay, but not the node. The connection's later requests wait behind it.
pub struct HeldRequest {
    /// The request, without its request id.
    pub request: Request,
    frame: Vec<u8>,
    link: Arc<Link>,
}

/// The sending halves of one relayed connection.
struct Link {
    to_client: Mutex<OwnedWriteHalf>,
    to_node: Mutex<OwnedWriteHalf>,
    /// The frame id whose response goes to [`HeldRequest::execute`] instead of the client.
    withheld: Mutex<Option<(u64, oneshot::Sender<Vec<u8>>)>>,
}

impl HeldRequest {
    /// The kind of its frame.
    pub fn kind(&self) -> u8 {
        self.frame[KIND_AT]
    }

    /// Sends it to the node. Its responses reach the client.
    pub async fn forward(&self) -> io::Result<()> {
        self.link.to_node.lock().await.write_all(&self.frame).await
    }

    /// Sends it to the node, and returns the frame of the response. The client does not receive that frame.
    pub async fn execute(&self) -> io::Result<Vec<u8>> {
        let (sender, response) = oneshot::channel();
        *self.link.withheld.lock().await = Some((frame_id(&self.frame), sender));
        self.forward().await?;
        response.await.map_err(io::Error::other)
    }

    /// Sends a frame to the client.
    pub async fn respond(&self, frame: &[u8]) -> io::Result<()> {
        self.link.to_client.lock().await.write_all(frame).await
    }

    /// Responds with an error in place of the node.
    pub async fn refuse(&self, error: Error) -> io::Result<()> {
        let mut refusal = Outgoing::default();
        Response::Error(error).encode(frame_id(&self.frame), &mut refusal);
        self.respond(&refusal.copy_to_bytes(refusal.remaining())).await
    }

    /// Ends the client's connection, and keeps the node's open.
    pub async fn disconnect_client(&self) -> io::Result<()> {
        self.link.to_client.lock().await.shutdown().await
    }
}

impl Relay {
    /// Calls `hook` for each request to `node`. If the hook fails, both sides are disconnected.
    pub async fn with_hook<F>(
        node: &str,
        hook: impl Fn(HeldRequest) -> F + Clone + Send + Sync + 'static,
    ) -> Relay
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        Relay::start(node, move |client, node| carry(client, node, hook.clone())).await
    }
}

async fn carry<F: Future<Output = io::Result<()>>>(
    mut client: TcpStream,
    mut node: TcpStream,
    hook: impl Fn(HeldRequest) -> F,
) -> io::Result<()> {
    pass_preambles(&mut client, &mut node).await?;
    let (mut from_client, to_client) = client.into_split();
    let (mut from_node, to_node) = node.into_split();
    let link =
        Arc::new(Link { to_client: to_client.into(), to_node: to_node.into(), withheld: Mutex::default() });
    let requests = async {
        loop {
            let frame = read_frame(&mut from_client).await?;
            hook(HeldRequest { request: decode(&frame), frame, link: link.clone() }).await?;
        }
    };
    let responses = async {
        loop {
            let frame = read_frame(&mut from_node).await?;
            let withheld = link.withheld.lock().await.take_if(|(id, _)| *id == frame_id(&frame));
            match withheld {
                Some((_, hook)) => drop(hook.send(frame)),
                None => link.to_client.lock().await.write_all(&frame).await?,
            }
        }
    };
    tokio::select! {
        end = requests => end,
        end = responses => end,
    }
}

fn frame_id(frame: &[u8]) -> u64 {
    u64::from_le_bytes(frame[ID_AT..BODY_AT].try_into().unwrap())
}

fn decode(frame: &[u8]) -> Request {
    let body = frame[BODY_AT..].to_vec().into();
    match RequestFrame::decode(frame[KIND_AT], frame_id(frame), body).unwrap().request {
        Request::WithId(parts) => parts.1,
        request => request,
    }
}

/// Reads one frame of the client protocol or of the replication handshake, including its length.
pub async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32_le().await?;
    let mut frame = length.to_le_bytes().to_vec();
    frame.resize(KIND_AT + length as usize, 0);
    stream.read_exact(&mut frame[KIND_AT..]).await?;
    Ok(frame)
}
