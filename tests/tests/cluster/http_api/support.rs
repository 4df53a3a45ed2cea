//! One HTTP connection that never reconnects or retries, so that tests see what the node does with it.

use std::collections::HashMap;

use headwater_tests::cluster::{Node, PATIENCE};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::http::http_address;

pub(crate) const API: [(&str, &str); 2] = [("http-listen", "127.0.0.1:0"), ("http-api", "on")];

pub(crate) struct Http {
    pub(crate) socket: BufReader<TcpStream>,
    /// Sent with every request.
    headers: String,
    /// The received part of an event stream.
    events: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: HashMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    #[track_caller]
    fn json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{:.2000}", String::from_utf8_lossy(&self.body));
        serde_json::from_slice(&self.body).unwrap()
    }

    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        self.json(200)
    }

    /// Checks the shape that all errors have, and returns the error.
    #[track_caller]
    pub(crate) fn error(&self, status: u16, code: &str) -> Value {
        let error = self.json(status)["error"].take();
        assert_eq!(error["code"], code, "{error}");
        assert!(
            error["outcome_unknown"] == (status == 504) && error["retryable"] == (status == 503),
            "{error}"
        );
        error
    }
}

impl Http {
    pub(crate) async fn to(node: &Node) -> Http {
        Http::at(&http_address(node).await).await
    }

    pub(crate) async fn at(address: &str) -> Http {
        Http {
            socket: BufReader::new(TcpStream::connect(address).await.unwrap()),
            headers: String::new(),
            events: Vec::new(),
        }
    }

    pub(crate) fn user(self, name: &str, secret: &str) -> Http {
        Http { headers: format!("Authorization: Bearer {name}:{secret}\r\n"), ..self }
    }

    /// `request` is the method and the path below `/v1`, and then any headers, each after ` | `.
    pub(crate) async fn send(&mut self, request: &str, body: impl AsRef<[u8]>) {
        let (mut parts, body) = (request.split(" | "), body.as_ref());
        let mut head =
            format!("{} HTTP/1.1\r\n{}", parts.next().unwrap().replacen(' ', " /v1", 1), self.headers);
        head.extend(parts.flat_map(|header| [header, "\r\n"]));
        if !request.contains("Content-Length") && !request.contains("Transfer-Encoding") {
            head += &format!("Content-Length: {}\r\n", body.len());
        }
        self.socket.write_all(&[head.as_bytes(), b"\r\n", body].concat()).await.unwrap();
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(PATIENCE, self.socket.read_line(&mut line)).await.unwrap().unwrap();
        line.strip_suffix("\r\n").expect("the connection is open").into()
    }

    async fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        timeout(PATIENCE, self.socket.read_exact(&mut bytes)).await.unwrap().unwrap();
        bytes
    }

    pub(crate) async fn receive_head(&mut self) -> Response {
        let (status, mut headers) = (self.line().await[9..12].parse().unwrap(), HashMap::new());
        while let Some((name, value)) = self.line().await.split_once(": ") {
            headers.insert(name.to_lowercase(), value.into());
        }
        Response { status, headers, body: Vec::new() }
    }

    /// The body of a stream is left to [`Http::event`].
    pub(crate) async fn receive(&mut self) -> Response {
        let head = self.receive_head().await;
        Response {
            body: self.bytes(head.headers.get("content-length").map_or(0, |n| n.parse().unwrap())).await,
            ..head
        }
    }

    pub(crate) async fn call(&mut self, request: &str, body: impl AsRef<[u8]>) -> Response {
        self.send(request, body).await;
        self.receive().await
    }

    pub(crate) async fn get(&mut self, path: &str) -> Response {
        self.call(&format!("GET {path}"), "").await
    }

    pub(crate) async fn stream(mut self, path: &str) -> Http {
        let response = self.get(path).await;
        assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
        assert_eq!(response.headers["content-type"], "text/event-stream");
        self
    }

    /// The text of the next event or comment, or `None` at the end of the stream.
    pub(crate) async fn next(&mut self) -> Option<String> {
        let mut searched = 0;
        loop {
            if self.events[searched..].contains(&b'\n')
                && let Some(end) = self.events[searched..].windows(2).position(|pair| pair == b"\n\n")
            {
                let rest = self.events.split_off(searched + end + 2);
                return Some(String::from_utf8(std::mem::replace(&mut self.events, rest)).unwrap());
            }
            searched = self.events.len().saturating_sub(1);
            let size = usize::from_str_radix(&self.line().await, 16).unwrap();
            let chunk = self.bytes(size + 2).await;
            self.events.extend(Some(&chunk[..size]).filter(|_| size > 0)?);
        }
    }

    /// The id and the data of the next event, which must have this name.
    pub(crate) async fn event(&mut self, name: &str) -> (String, Value) {
        let event = timeout(PATIENCE, async {
            loop {
                match self.next().await.expect("the stream continues") {
                    comment if comment.starts_with(':') => {}
                    event => return event,
                }
            }
        });
        let event = event.await.unwrap();
        let field = |start| event.lines().find_map(|line| line.strip_prefix(start)).unwrap_or_default();
        assert_eq!(field("event: "), name, "{event}");
        (field("id: ").into(), serde_json::from_str(field("data: ")).unwrap())
    }

    /// The error that ends the stream next.
    pub(crate) async fn failure(&mut self) -> Value {
        let error = self.event("failure").await.1["error"].take();
        assert_eq!(self.next().await, None);
        error
    }
}
