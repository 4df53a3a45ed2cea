//! Sends a write to the RW, directly or through an RO, and retries it for as long as that is safe.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use headwater_protocol::request::Request;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::response::Response;
use headwater_protocol::{Error, ErrorKind};
use tokio::time::Instant;

use crate::nodes::Route;
use crate::operation::Operation;
use crate::operation::identified::{Call, Identified};
use crate::operation::message::Message;
use crate::timing::Retries;
use crate::{Client, ClientError};

/// The longest pause of a write that waits for an RW. It adds to the duration of a failover.
const RW_POLL_MAX: Duration = Duration::from_millis(150);

impl Client {
    /// Executes a write at most once, and retries it also after an unknown outcome.
    pub(crate) async fn write_once<T>(
        &self,
        operation: Operation<T>,
        expires: Instant,
    ) -> Result<T, ClientError> {
        Ok(self.write_or_repeat(operation, expires).await?.0)
    }

    /// Like [`Client::write_once`]. Also returns whether an earlier attempt with the caller's id had the result.
    pub(crate) async fn write_or_repeat<T>(
        &self,
        Operation { request, parse }: Operation<T>,
        expires: Instant,
    ) -> Result<(T, bool), ClientError> {
        let in_flight_write = request.is_write();
        let (response, repeated) = match self.send_attempts(request, expires).await? {
            Response::Recorded { repeated, response } => (*response, repeated && self.request_id.is_some()),
            plain => (plain, false),
        };
        if let Some(error) = response.error() {
            return Err(error.clone().into());
        }
        Ok((parse(response).ok_or_else(|| self.mismatched(in_flight_write))?, repeated))
    }

    /// Sends attempts with one request id until one has a result.
    async fn send_attempts(&self, request: Request, expires: Instant) -> Result<Response, ClientError> {
        let mut call = Call::new(self.id_for(&request));
        let (mut retries, mut unknown) = (Retries::until(expires), None);
        loop {
            let attempt = || Operation {
                request: Identified::new(&call, request.clone(), self.author.as_deref()),
                parse: Some,
            };
            let error = match self.write(attempt, expires).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let may_retry = match &error {
                ClientError::Refused(Error::IdExpired) => return Err(error),
                // A new RW has no ROs at first.
                ClientError::Refused(Error::TooFewReplicas { .. }) => unknown.is_some(),
                error => error.kind() == ErrorKind::Indeterminate && call.retry(),
            };
            // I2: once an attempt may have committed, only a recorded result says more.
            let first = unknown.take().unwrap_or(error);
            retries.shorten_to(RW_POLL_MAX);
            if !may_retry || !retries.pause().await {
                return Err(first);
            }
            unknown = Some(first);
            self.nodes.resent.fetch_add(1, Relaxed);
        }
    }

    /// How often this client and its clones have resent a write of unknown outcome.
    #[doc(hidden)]
    pub fn resent_writes(&self) -> u64 {
        self.nodes.resent.load(Relaxed)
    }

    fn id_for(&self, request: &Request) -> Option<RequestId> {
        match &self.request_id {
            _ if !request.is_write() => None,
            Some(id) => Some(RequestId::clone(id)),
            // A write that is bound to one RW cannot be retried on its successor.
            None => self.epoch.is_none().then(|| self.nodes.generate_id()),
        }
    }

    /// Sends one attempt of another client to the RW, for a node that forwards it. That client does the retrying.
    #[doc(hidden)]
    pub async fn relay(&self, request: Request) -> Result<Response, ClientError> {
        // The request has its own id, if any.
        let call = Call::new(None);
        let operation =
            Operation { request: Identified::new(&call, request, self.author.as_deref()), parse: Some };
        let rw = self.nodes.rw().ok_or_else(|| self.no_node())?;
        Ok(rw.perform(&self.nodes, operation, None, self.expiry()).await?.0)
    }

    /// The error for a response of the RW that does not fit its request.
    pub(crate) fn mismatched(&self, in_flight_write: bool) -> ClientError {
        let address = self.nodes.rw().map_or_else(|| "the RW".into(), |rw| rw.address.clone());
        ClientError::Malformed { address, why: "it belongs to another request".into(), in_flight_write }
    }

    /// Sends a request to the RW, and retries it while it certainly had no effect.
    pub(crate) async fn write<T, R: Message>(
        &self,
        operation: impl Fn() -> Operation<T, R>,
        expires: Instant,
    ) -> Result<T, ClientError> {
        let mut retries = Retries::until(expires);
        let mut hint_followed = false;
        let mut previous_error = None;
        // An RW that failed recently may be superseded. Check first, because a write may time out there.
        if let Some(failed_at) = self.nodes.route().and_then(|route| route.node.failed_at()) {
            self.nodes.survey_since(failed_at, expires).await;
        }
        self.nodes.refresh();
        loop {
            let began = Instant::now();
            let mut operation = operation();
            let route = self.nodes.route();
            let is_forwarded = route.as_ref().is_some_and(|route| route.is_forwarded);
            if is_forwarded {
                operation.request.request_forwarding();
                self.nodes.recheck_rw();
            }
            let result = match route {
                Some(Route { node, .. }) => node.perform(&self.nodes, operation, self.epoch, expires).await,
                None => Err(self.no_node()),
            };
            let error = match result {
                Ok((value, lsn)) => {
                    self.session.observe(lsn.unwrap_or_default());
                    return Ok(value);
                }
                // The deadline interrupted this attempt before it sent anything, so the previous error says more.
                Err(
                    error @ (ClientError::Timeout { in_flight_write: false, .. }
                    | ClientError::Unreachable { .. }),
                ) if Instant::now() >= expires => return Err(previous_error.unwrap_or(error)),
                Err(error) => error,
            };
            match &error {
                ClientError::Refused(Error::NotWritable { .. }) if self.epoch.is_some() => {
                    // The last survey may have found only a superseded RW, and the caller is about to retry.
                    self.nodes.refresh_after(RW_POLL_MAX);
                    return Err(error);
                }
                ClientError::Refused(Error::NotWritable { rw })
                    if !rw.is_empty() && !hint_followed && !is_forwarded =>
                {
                    hint_followed = true;
                    self.nodes.follow_hint(rw);
                    continue;
                }
                error if !is_write_retryable(error) => return Err(error.clone()),
                _ => {}
            }
            let is_overloaded = matches!(error, ClientError::Refused(Error::Overloaded(_)));
            if !is_overloaded {
                retries.shorten_to(RW_POLL_MAX);
            }
            if !retries.pause().await {
                return Err(error);
            }
            if !is_overloaded {
                self.nodes.survey_since(began, expires).await;
            }
            if Instant::now() >= expires {
                // Return this error rather than the timeout of another attempt.
                return Err(error);
            }
            previous_error = Some(error);
        }
    }
}

/// Whether the failed write certainly did not commit, and a retry may succeed soon.
fn is_write_retryable(error: &ClientError) -> bool {
    match error {
        // These last until an operator acts, so the caller should know at once.
        ClientError::Refused(Error::DiskFull | Error::MemoryQuota(_) | Error::TooFewReplicas { .. }) => false,
        ClientError::Refused(Error::NotWritable { .. })
        | ClientError::NotHeadwater { .. }
        | ClientError::OtherVersion { .. }
        | ClientError::OtherCluster { .. } => true,
        error => error.is_transient() && error.kind() == ErrorKind::Determinate,
    }
}
