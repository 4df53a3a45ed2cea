//! A proxy in front of the S3 server. It records uploads, and injects faults.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use headwater_tests::s3::S3;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone)]
pub(crate) struct Put {
    pub(crate) path: String,
    pub(crate) body_bytes: usize,
    pub(crate) request: Vec<u8>,
}

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    Status(u16),
    NoResponse,
}

type Rule = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

#[derive(Default)]
struct State {
    puts: Vec<Put>,
    rule: Option<Rule>,
    bytes_per_second: Option<u32>,
}

pub(crate) struct S3Proxy {
    pub(crate) address: String,
    state: Arc<Mutex<State>>,
}

impl S3Proxy {
    pub(crate) async fn start(server: &S3) -> S3Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = S3Proxy { address: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let (server, state) = (server.address().to_owned(), proxy.state.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, server.clone(), state.clone()));
            }
        });
        proxy
    }

    pub(crate) fn uploads(&self, suffix: &str) -> Vec<Put> {
        self.state.lock().unwrap().puts.iter().filter(|put| put.path.ends_with(suffix)).cloned().collect()
    }

    /// `rule` sees the first 8 KiB of each request.
    pub(crate) fn inject(&self, rule: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        self.state.lock().unwrap().rule = Some(Box::new(rule));
    }

    /// Limits each direction of each connection.
    pub(crate) fn throttle(&self, bytes_per_second: u32) {
        self.state.lock().unwrap().bytes_per_second = Some(bytes_per_second);
    }
}

async fn serve(mut client: TcpStream, server: String, state: Arc<Mutex<State>>) -> io::Result<()> {
    let (responses, to_server) = TcpStream::connect(server).await?.into_split();
    client.set_nodelay(true)?;
    let (requests, to_client) = client.split();
    let fault = tokio::select! {
        ended = copy(responses, to_client, &state) => return ended,
        fault = forward(requests, to_server, &state) => fault?,
    };
    let Fault::Status(status) = fault else { return std::future::pending().await };
    let body = format!("<Error><RequestId>{}</RequestId></Error>", client.peer_addr()?.port());
    let head = format!("HTTP/1.1 {status} Error\r\nconnection: close\r\ncontent-length: {}", body.len());
    client.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await
}

/// Forwards requests until one has a fault.
async fn forward(
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    state: &Mutex<State>,
) -> io::Result<Fault> {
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
