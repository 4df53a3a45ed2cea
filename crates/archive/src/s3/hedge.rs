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
        let mut attempts = FuturesUnordered::new();
        for delay in self.delays {
            *progress.lock() = Instant::now();
            attempts.push(self.attempt(request.clone(), &progress));
            let due = || *progress.lock() + delay;
            while Instant::now() < due() {
                if let Ok(result) = timeout_at(due(), attempts.select_next_some()).await {
                    return result;
                }
            }
        }
        attempts.push(self.attempt(request, &progress));
        attempts.select_next_some().await
    }
}

#[cfg(test)]
mod tests {
    use object_store::client::HttpRequestBody;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// The first attempt gets nothing, and the second half of its body.
    #[tokio::test]
    async fn a8_a_read_is_repeated_if_its_headers_or_its_body_stall() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let _server = tokio::spawn(async move {
            let (response, mut open) = ("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndata", Vec::new());
            for length in [0, response.len() - 2, response.len()] {
                let (mut socket, _) = listener.accept().await.unwrap();
                assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
                socket.write_all(&response.as_bytes()[..length]).await.unwrap();
                open.push(socket);
            }
            open
        });
        let client = ProgressTimeouts.connect(&ClientOptions::new().with_allow_http(true)).unwrap();
        let response = Hedged { client, delays: [Duration::from_millis(50); 2] }.call(request).await.unwrap();
        assert_eq!(response.into_body().bytes().await.unwrap(), "data");
    }
}
