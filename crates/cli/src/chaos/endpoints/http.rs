//! A client of the HTTP API. It classifies outcomes as `docs/guides/http.md` tells users to.

use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_client::{Cas, ClientError, Head, Scan, Truncated};
use headwater_harness::load::endpoint::Endpoint;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, ErrorKind, Lsn, Seqno, Served, ShardName};
use headwater_security::NODE;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use uuid::Uuid;

use super::listener::{Listener, NODE_TIMEOUT_MS, Result, TIMEOUT};

const RESEND_INTERVAL: Duration = Duration::from_millis(100);

type Request = hyper::Request<Full<Bytes>>;
/// Converts a response's status and body. Returns `None` if they are no result of the request.
type Parse<T> = fn(u16, &Value) -> Option<T>;

pub(super) struct Client {
    listener: Listener,
    connection: Option<SendRequest<Full<Bytes>>>,
    /// Whether the latest write had an `Idempotency-Key`. Every second one does.
    has_key: bool,
}

impl Endpoint for Client {
    async fn compare_and_set(
        &mut self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: &Bytes,
    ) -> Result<Cas> {
        let request = self.request("POST", &format!("shards/{shard}?"));
        let request = match expected {
            Some(head) => request.header("if-match", format!("\"{head}\"")),
            None => request.header("if-none-match", "*"),
        };
        let parse: Parse<_> = |status, body| match status {
            200 => Some(Cas::Committed(seqno(&body["seqno"])?, lsn(body)?)),
            412 => Some(Cas::Mismatch { head: seqno(&body["error"]["head"]), lsn: lsn(&body["error"])? }),
            _ => None,
        };
        self.write(request, data.clone(), parse).await
    }

    async fn truncate(&mut self, shard: &ShardName, cut: Seqno) -> Result<Truncated> {
        let parse: Parse<_> =
            |_, body| Some(Truncated { removed: body["removed"].as_u64()?, lsn: lsn(body)? });
        self.write(self.request("DELETE", &format!("entries/{shard}?cut={cut}&")), Bytes::new(), parse).await
    }

    async fn head(&mut self, shard: &ShardName) -> Result<Head> {
        let parse: Parse<_> = |status, body| match status {
            200 => Some(Head { entry: Some(entry(&body["entry"])?), reflects: reflects(body)? }),
            404 => Some(Head { entry: None, reflects: reflects(&body["error"])? }),
            _ => None,
        };
        self.read(&format!("shards/{shard}?"), parse).await
    }

    async fn scan(&mut self, shard: &ShardName, from: Seqno) -> Result<Scan> {
        let parse: Parse<_> = |_, body| {
            let entries = body["entries"].as_array()?.iter().map(entry).collect::<Option<_>>()?;
            Some(Scan { entries, more: body["more"].as_bool()?, reflects: reflects(body)? })
        };
        self.read(&format!("entries/{shard}?from={from}&"), parse).await
    }
}

impl Client {
    pub(super) fn new(listener: Listener) -> Client {
        Client { listener, connection: None, has_key: false }
    }

    /// `route` ends with `?` or `&`.
    fn request(&self, method: &str, route: &str) -> Builder {
        let request = Builder::new().method(method).uri(format!("/v1/{route}timeout_ms={NODE_TIMEOUT_MS}"));
        let request = request.header("host", self.listener.address.to_string());
        let Some(credentials) = &self.listener.credentials else { return request };
        request.header("authorization", format!("Bearer {NODE}:{}", credentials.secret))
    }

    async fn read<T>(&mut self, route: &str, parse: Parse<T>) -> Result<T> {
        self.call(self.request("GET", route).body(Full::default()).expect("the request is valid"), parse)
            .await
    }

    /// With a key, resends a write whose outcome is unknown.
    async fn write<T>(&mut self, mut request: Builder, body: Bytes, parse: Parse<T>) -> Result<T> {
        self.has_key = !self.has_key;
        if self.has_key {
            request = request.header("idempotency-key", Uuid::new_v4().to_string());
        }
        let request = request.body(Full::new(body)).expect("the request is valid");
        let (began, mut unknown) = (Instant::now(), None);
        loop {
            let error = match self.call(request.clone(), parse).await {
                result @ (Ok(_) | Err(ClientError::Malformed { .. })) => return result,
                // A transient error says nothing about an earlier attempt.
                Err(error) => unknown.unwrap_or(error),
            };
            if !self.has_key || error.kind() == ErrorKind::Determinate || began.elapsed() > TIMEOUT {
                return Err(error);
            }
            unknown = Some(error);
            tokio::time::sleep(RESEND_INTERVAL).await;
        }
    }

    async fn call<T>(&mut self, request: Request, parse: Parse<T>) -> Result<T> {
        let (status, text) = self.send(request).await?;
        let body: Value = serde_json::from_slice(&text).unwrap_or_default();
        parse(status, &body).ok_or_else(|| {
            let why = format!("{status} {}", String::from_utf8_lossy(&text).trim());
            match (status, body["error"]["outcome_unknown"].as_bool()) {
                (408 | 503 | 504 | 507, Some(true)) => self.listener.unknown(why),
                (408 | 503 | 507, Some(false)) => self.listener.refused(why),
                _ => self.listener.unexpected(why),
            }
        })
    }

    /// Sends the request at most once.
    async fn send(&mut self, request: Request) -> Result<(u16, Bytes)> {
        let listener = &self.listener;
        let mut connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => listener.in_time(connect(listener)).await.map_err(|error| listener.unwritten(error))?,
        };
        let exchange = async {
            connection.ready().await?;
            let response = connection.send_request(request).await?;
            Ok((response.status().as_u16(), response.collect().await?.to_bytes()))
        };
        let classify = |error: hyper::Error| {
            if error.is_parse() { listener.unexpected(error) } else { listener.unknown(error) }
        };
        let response = listener.in_time(async { exchange.await.map_err(classify) }).await?;
        self.connection = Some(connection);
        Ok(response)
    }
}

async fn connect(listener: &Listener) -> Result<SendRequest<Full<Bytes>>> {
    let stream = async { listener.secure(listener.connect().await?).await };
    let stream = TokioIo::new(stream.await.map_err(|error| listener.broken(&error))?);
    let (sender, connection) = handshake(stream).await.map_err(|error| listener.broken(&error))?;
    tokio::spawn(connection);
    Ok(sender)
}

fn seqno(number: &Value) -> Option<Seqno> {
    Seqno::new(number.as_u64()?).ok()
}

fn lsn(object: &Value) -> Option<Lsn> {
    object["lsn"].as_u64().map(Lsn::new)
}

/// The checker uses only the LSN.
fn reflects(object: &Value) -> Option<Reflects> {
    Some(Reflects { lsn: lsn(object)?, served: Served::Waited })
}

/// The load writes only text.
fn entry(object: &Value) -> Option<Entry> {
    Some(Entry { seqno: seqno(&object["seqno"])?, data: object["data"].as_str()?.to_owned().into() })
}
