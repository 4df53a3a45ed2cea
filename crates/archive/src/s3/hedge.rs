//! Repeats a read that makes no progress, and takes the first response (A8).
//!
//! A bucket answers a small share of requests very late, and a new request takes another connection.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{FuturesUnordered, StreamExt};
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::timeouts::ProgressTimeouts;

/// How long no attempt may receive anything before the next starts. All start within a client's default deadline.
const DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(3)];

/// For the requests that a client waits for. It buffers each response.
#[derive(Debug)]
pub(crate) struct Hedging;

impl HttpConnector for Hedging {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Hedged { client: ProgressTimeouts.connect(options)?, delays: DELAYS }))
    }
}

#[derive(Debug)]
struct Hedged {
    client: HttpClient,
    delays: [Duration; 2],
}

impl Hedged {
    async fn attempt(
        &self,
        request: HttpRequest,
        progress: &Mutex<Instant>,
    ) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.client.execute(request).await?.into_parts();
        let (mut parts, mut bytes) = (body.bytes_stream(), Vec::new());
        loop {
            *progress.lock() = Instant::now();
            let Some(part) = parts.next().await else {
                return Ok(HttpResponse::from_parts(head, bytes.into()));
            };
            bytes.extend_from_slice(&part?);
        }
    }
}

#[async_trait]
impl HttpService for Hedged {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !request.method().is_safe() {
            return self.client.execute(request).await;
        }
        let progress = Mutex::new(Instant::now());
        let attempt = async |is_first: bool| match self.attempt(request.clone(), &progress).await {
            Ok(response) if response.status().is_success() => Ok(response),
            failure if is_first => failure,
            // A busy bucket may refuse the repetition, and still answer the first request.
            _ => std::future::pending().await,
        };
        let mut attempts = FuturesUnordered::new();
        for delay in self.delays {
            *progress.lock() = Instant::now();
            attempts.push(attempt(attempts.is_empty()));
            let due = || *progress.lock() + delay;
            while Instant::now() < due() {
                if let Ok(result) = timeout_at(due(), attempts.select_next_some()).await {
                    return result;
                }
            }
        }
        attempts.push(attempt(false));
        attempts.select_next_some().await
    }
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpRequestBody;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const RESPONSE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndata";

    #[tokio::test]
    async fn a8_a_read_is_repeated_if_its_headers_or_its_body_stall() {
        assert_succeeds([&RESPONSE[..RESPONSE.len() - 2], "", RESPONSE]).await;
    }

    #[tokio::test]
    async fn a8_a_refused_repetition_does_not_fail_the_read() {
        assert_succeeds([
            "",
            "HTTP/1.1 503 Slow Down\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            RESPONSE,
        ])
        .await;
    }

    /// Each attempt receives the next of `responses`, and then nothing.
    async fn assert_succeeds(responses: [&'static str; 3]) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let _server = tokio::spawn(async move {
            let mut open = Vec::new();
            for response in responses {
                let (mut socket, _) = listener.accept().await.unwrap();
                assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
                socket.write_all(response.as_bytes()).await.unwrap();
                open.push(socket);
            }
            open
        });
        let client = ProgressTimeouts.connect(&ClientOptions::new().with_allow_http(true)).unwrap();
        let response = Hedged { client, delays: [Duration::from_millis(50); 2] }.call(request).await.unwrap();
        assert_eq!(response.into_body().bytes().await.unwrap(), "data");
    }
}
