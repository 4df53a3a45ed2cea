//! A proxy in front of the S3 server. It records uploads, and injects faults.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::Relay;
use crate::s3::S3;

/// An upload that has reached the proxy.
#[derive(Clone)]
pub struct Put {
    /// The path and query of its URL.
    pub path: String,
    /// The length of its body.
    pub body_bytes: usize,
    /// The whole request.
    pub request: Vec<u8>,
}

/// What the proxy does instead of forwarding a request.
#[derive(Clone, Copy)]
pub enum S3Fault {
    /// Responds with this status code.
    Status(u16),
    /// Keeps the connection open, and never responds.
    NoResponse,
}

type Rule = Box<dyn FnMut(&str) -> Option<S3Fault> + Send>;

#[derive(Default)]
struct State {
    puts: Vec<Put>,
    rule: Option<Rule>,
    bytes_per_second: Option<u32>,
}

/// A running proxy. Dropping it closes its connections.
pub struct S3Proxy {
    relay: Relay,
    state: Arc<Mutex<State>>,
}

impl S3Proxy {
    /// Listens on a free loopback port.
    pub async fn start(server: &S3) -> S3Proxy {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let relay =
            Relay::start(server.address(), move |client, server| serve(client, server, shared.clone()));
        S3Proxy { relay: relay.await, state }
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        self.relay.address()
    }

    /// The uploads so far whose paths end with `suffix`.
    pub fn uploads(&self, suffix: &str) -> Vec<Put> {
        self.state.lock().unwrap().puts.iter().filter(|put| put.path.ends_with(suffix)).cloned().collect()
    }

    /// Sets the rule that selects the faults. It sees the first 8 KiB of each request.
    pub fn inject(&self, rule: impl FnMut(&str) -> Option<S3Fault> + Send + 'static) {
        self.state.lock().unwrap().rule = Some(Box::new(rule));
    }

    /// Limits each direction of each connection.
    pub fn throttle(&self, bytes_per_second: u32) {
        self.state.lock().unwrap().bytes_per_second = Some(bytes_per_second);
    }
}

async fn serve(mut client: TcpStream, server: TcpStream, state: Arc<Mutex<State>>) -> io::Result<()> {
    let (responses, to_server) = server.into_split();
    let (requests, to_client) = client.split();
    let fault = tokio::select! {
        ended = copy(responses, to_client, &state) => return ended,
        fault = forward(requests, to_server, &state) => fault?,
    };
    let S3Fault::Status(status) = fault else { return std::future::pending().await };
    let body = format!("<Error><RequestId>{}</RequestId></Error>", client.peer_addr()?.port());
    let head = format!("HTTP/1.1 {status} Error\r\nconnection: close\r\ncontent-length: {}", body.len());
    client.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await
}

/// Forwards requests until one has a fault.
async fn forward(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    state: &Mutex<State>,
) -> io::Result<S3Fault> {
    let mut from = BufReader::new(from);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if from.read_line(&mut head).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let body_bytes: usize = length.map_or(0, |length| length.parse().unwrap());
        let mut request = head.clone().into_bytes();
        copy((&mut from).take(body_bytes as u64), &mut request, state).await?;
        {
            let mut state = state.lock().unwrap();
            if let Some((path, _)) = head.strip_prefix("PUT ").and_then(|rest| rest.split_once(' ')) {
                state.puts.push(Put { path: path.into(), body_bytes, request: request.clone() });
            }
            let text = String::from_utf8_lossy(&request[..request.len().min(8 << 10)]);
            if let Some(fault) = state.rule.as_mut().and_then(|rule| rule(&text)) {
                return Ok(fault);
            }
        }
        to.write_all(&request).await?;
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    state: &Mutex<State>,
) -> io::Result<()> {
    let mut buffer = vec![0; 32 << 10];
    while let bytes @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..bytes]).await?;
        let rate = state.lock().unwrap().bytes_per_second;
        if let Some(rate) = rate {
            tokio::time::sleep(Duration::from_secs(bytes as u64) / rate).await;
        }
    }
    Ok(())
}
