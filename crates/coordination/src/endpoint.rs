//! The connection to one etcd member.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::Failure;
use crate::access::Access;
use crate::error::Cause;

/// How often a persistent rejection is logged.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Each member has its own client: the library's balancer picks a dead member as often as a live one.
pub(crate) struct Endpoint {
    pub(crate) address: String,
    access: Arc<Access>,
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    client: Option<Client>,
    unavailable: bool,
    /// The last rejection logged. A success does not clear it, because reads succeed while writes are rejected.
    rejection: Option<(Cause, Instant)>,
}

impl Endpoint {
    /// Validates the address and the TLS files without contacting etcd.
    pub(crate) async fn new(
        address: String,
        access: Arc<Access>,
        timeout: Duration,
    ) -> Result<Endpoint, Failure> {
        let endpoint = Endpoint { address, access, timeout, state: Mutex::default() };
        endpoint.open(endpoint.options()?).await?;
        Ok(endpoint)
    }

    /// Sends a request. If the token has expired, authenticates and sends it once more.
    pub(crate) async fn call<T, F>(&self, request: impl Fn(Client) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let send = || async { self.bounded(request(self.client().await?)).await };
        let mut result = send().await;
        if result.as_ref().is_err_and(|failure| failure.cause() == Cause::Unauthenticated) {
            self.state.lock().client = None;
            result = send().await;
        }
        match &result {
            Ok(_) => self.succeeded(),
            Err(failure) => self.failed(failure),
        }
        result
    }

    async fn client(&self) -> Result<Client, Failure> {
        if let Some(client) = self.state.lock().client.clone() {
            return Ok(client);
        }
        let client = self.connect().await?;
        Ok(self.state.lock().client.get_or_insert(client).clone())
    }

    async fn connect(&self) -> Result<Client, Failure> {
        let options = self.options()?;
        if let Some((user, password)) = self.access.credentials().map_err(etcd_client::Error::InvalidArgs)? {
            match self.open(options.clone().with_user(user, password)).await {
                // Nodes must get their credentials before authentication can be enabled without an outage.
                Err(failure) if failure.cause() == Cause::AuthDisabled => {
                    warn!(
                        endpoint = self.address,
                        "etcd has authentication disabled; connecting anonymously"
                    );
                }
                result => return result,
            }
        }
        self.open(options).await
    }

    fn options(&self) -> Result<ConnectOptions, Failure> {
        // A member without a leader must fail requests and watches instead of leaving them pending.
        let options = ConnectOptions::new().with_require_leader(true).with_connect_timeout(self.timeout);
        Ok(match self.access.tls().map_err(etcd_client::Error::InvalidArgs)? {
            Some(tls) => {
                // The library would keep the brackets of an IPv6 address in the server name.
                let ipv6 = self.address.strip_prefix('[').and_then(|rest| rest.split_once(']'));
                options.with_tls(if let Some((host, _)) = ipv6 { tls.domain_name(host) } else { tls })
            }
            None => options,
        })
    }

    /// Connects lazily, unless `options` has credentials.
    async fn open(&self, options: ConnectOptions) -> Result<Client, Failure> {
        self.bounded(Client::connect([&self.address], Some(options))).await
    }

    async fn bounded<T>(
        &self,
        request: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, Failure> {
        Ok(tokio::time::timeout(self.timeout, request)
            .await
            .map_err(|_| Failure::Timeout(self.timeout))??)
    }

    fn succeeded(&self) {
        if std::mem::take(&mut self.state.lock().unavailable) {
            info!(endpoint = self.address, "etcd endpoint available again");
        }
    }

    fn failed(&self, failure: &Failure) {
        let (mut state, cause) = (self.state.lock(), failure.cause());
        // In these two cases the connection and its token are known to work.
        if !matches!(cause, Cause::Election | Cause::NoSpace) {
            state.client = None;
        }
        if cause.remedy().is_none() {
            if !std::mem::replace(&mut state.unavailable, true) {
                warn!(endpoint = self.address, %failure, "etcd endpoint unavailable; retrying");
            }
        } else if state
            .rejection
            .is_none_or(|(last, at)| last != cause || at.elapsed() > REJECTION_LOG_INTERVAL)
        {
            state.rejection = Some((cause, Instant::now()));
            error!(endpoint = self.address, %failure, "etcd rejected a request");
        }
    }
}
