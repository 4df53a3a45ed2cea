//! HTTP clients that never reconnect or retry, so that tests see what the node does with each connection.

use std::collections::HashMap;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::PATIENCE;

/// Sends a GET request for any path, and returns the status and the body. `header` is empty or ends with CRLF.
pub async fn http_get(address: &str, path: &str, header: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{header}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// The status page's stream of reports.
pub struct EventStream(Lines<BufReader<TcpStream>>);

impl EventStream {
    /// Requests `/events`. `header` is empty or ends with CRLF.
    pub async fn open(address: &str, header: &str) -> EventStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("GET /events HTTP/1.0\r\n{header}\r\n").as_bytes()).await.unwrap();
        EventStream(BufReader::new(stream).lines())
    }

    /// The data of the next event, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<String> {
        loop {
            if let Some(data) = self.0.next_line().await.unwrap()?.strip_prefix("data:") {
                return Some(data.into());
            }
        }
    }
}

/// One connection to the data API.
pub struct Http {
    /// For a test that sends or reads raw bytes.
    pub socket: BufReader<TcpStream>,
    /// Sent with every request.
    headers: String,
    /// The received part of an event stream.
    events: Vec<u8>,
}

/// A response of the data API.
#[derive(Debug)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: HashMap<String, String>,
    /// The body.
    pub body: Vec<u8>,
}

impl HttpResponse {
    #[track_caller]
    fn json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{:.2000}", String::from_utf8_lossy(&self.body));
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Asserts the status 200, and returns the JSON body.
    #[track_caller]
    pub fn ok(&self) -> Value {
        self.json(200)
    }

    /// Checks the shape that all errors have, and returns the error.
    #[track_caller]
    pub fn error(&self, status: u16, code: &str) -> Value {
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
    /// Connects to this address.
    pub async fn at(address: &str) -> Http {
        Http {
            socket: BufReader::new(TcpStream::connect(address).await.unwrap()),
            headers: String::new(),
            events: Vec::new(),
        }
    }

    /// Authenticates each later request as this user.
    pub fn user(self, name: &str, secret: &str) -> Http {
        Http { headers: format!("Authorization: Bearer {name}:{secret}\r\n"), ..self }
    }

    /// `request` is the method and the path below `/v1`, and then any headers, each after ` | `.
    pub async fn send(&mut self, request: &str, body: impl AsRef<[u8]>) {
        let mut parts = request.split(" | ");
        let body = body.as_ref();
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

    /// Receives a response's status and headers, and leaves its body unread.
    pub async fn receive_head(&mut self) -> HttpResponse {
        let status = self.line().await[9..12].parse().unwrap();
        let mut headers = HashMap::new();
        while let Some((name, value)) = self.line().await.split_once(": ") {
            headers.insert(name.to_lowercase(), value.into());
        }
        HttpResponse { status, headers, body: Vec::new() }
    }

    /// Receives a response. The body of a stream is left to [`Http::event`].
    pub async fn receive(&mut self) -> HttpResponse {
        let head = self.receive_head().await;
        HttpResponse {
            body: self.bytes(head.headers.get("content-length").map_or(0, |n| n.parse().unwrap())).await,
            ..head
        }
    }

    /// Sends a request as [`Http::send`] does, and receives its response.
    pub async fn call(&mut self, request: &str, body: impl AsRef<[u8]>) -> HttpResponse {
        self.send(request, body).await;
        self.receive().await
    }

    /// Gets a path below `/v1`.
    pub async fn get(&mut self, path: &str) -> HttpResponse {
        self.call(&format!("GET {path}"), "").await
    }

    /// Opens the event stream at a path below `/v1`.
    pub async fn stream(mut self, path: &str) -> Http {
        let response = self.get(path).await;
        assert_eq!(response.status, 200, "{}", String::from_utf8_lossy(&response.body));
        assert_eq!(response.headers["content-type"], "text/event-stream");
        self
    }

    /// The text of the next event or comment, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<String> {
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
            self.events.extend((size > 0).then_some(&chunk[..size])?);
        }
    }

    /// The id and the data of the next event, which must have this name.
    pub async fn event(&mut self, name: &str) -> (String, Value) {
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
    pub async fn failure(&mut self) -> Value {
        let error = self.event("failure").await.1["error"].take();
        assert_eq!(self.next().await, None);
        error
    }
}
