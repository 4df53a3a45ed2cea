//! HTTP timeouts that allow for slow links.
//!
//! The store's own timeout bounds a whole request. S3 takes no part below 5 MiB, so on a slow link no checkpoint
//! could ever be uploaded.
//!
//! A download fails when no data arrives. The client does not show an upload's progress, but its TCP user timeout
//! ends one that stalls. That leaves a server that takes the data and never responds, so an upload also has a
//! deadline that follows its size and the speed of the previous one.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// An upload may take one more timeout for each such part of it: by default, it needs 4.3 KiB/s.
const UNIT_BYTES: usize = 128 << 10;

/// Takes the option `read_timeout`, or else `timeout`, as the longest time without progress.
#[derive(Debug)]
pub(crate) struct ProgressTimeouts;

impl HttpConnector for ProgressTimeouts {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let Some(timeout) = options.get_config_value(&ClientConfigKey::Timeout) else {
            return ReqwestConnector::default().connect(options);
        };
        let timeout = options.get_config_value(&ClientConfigKey::ReadTimeout).unwrap_or(timeout);
        let timeout = humantime::parse_duration(&timeout).map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: format!("invalid timeout {timeout:?}: {error}").into(),
        })?;
        let connect =
            |options: ClientOptions| ReqwestConnector::default().connect(&options.with_timeout_disabled());
        // The read timeout starts with the request, so it does not suit an upload.
        let uploads = connect(options.clone().with_read_timeout_disabled())?;
        let others = connect(options.clone().with_read_timeout(timeout))?;
        Ok(HttpClient::new(Clients { uploads, others, timeout, per_unit: Mutex::new(timeout) }))
    }
}

#[derive(Debug)]
struct Clients {
    uploads: HttpClient,
    others: HttpClient,
    timeout: Duration,
    /// The time allowed for [`UNIT_BYTES`]; at most `timeout`.
    per_unit: Mutex<Duration>,
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let units = (request.body().content_length() / UNIT_BYTES) as u32;
        if units == 0 {
            return self.others.execute(request).await;
        }
        let (began, limit) =
            (Instant::now(), self.per_unit.lock().saturating_mul(units).saturating_add(self.timeout));
        let upload = timeout(limit, async {
            let (head, body) = self.uploads.execute(request).await?.into_parts();
            Ok(HttpResponse::from_parts(head, body.bytes().await?.into()))
        });
        let late = |_| Err(HttpError::new(HttpErrorKind::Timeout, io::Error::other("the upload timed out")));
        let response = upload.await.unwrap_or_else(late);
        // The next upload may share the link with others.
        *self.per_unit.lock() = match &response {
            Ok(response) if response.status().is_success() => (began.elapsed() * 4 / units).min(self.timeout),
            _ => self.timeout,
        };
        response
    }
}
