//! The task behind a view. It keeps a stream open on some node, and outlasts any outage.

use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::{NodeStatus, Role};
use tokio::runtime::Handle;
use tokio::sync::RwLock;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::changes::Changes;
use super::heads::Heads;
use super::shared::{AnyState, Shared};
use super::{Local, ViewError};
use crate::watch::failover::{Failover, Resumable, applied};
use crate::watch::subscription::{Received, Subscription};
use crate::{Client, ClientError};

const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The time between surveys while an RO with a valid lease serves the view. Each survey costs the RW a status.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);
/// How long a view that has fallen back to the RW stays there before it tries the ROs again. It doubles each time.
const RW_STAY_MIN: Duration = Duration::from_secs(2);
const RW_STAY_MAX: Duration = Duration::from_secs(120);

pub(super) enum Input {
    Changes(Changes),
    Heads,
}

/// A view's task. Dropping it stops the view.
pub(super) struct Running {
    pub(super) shared: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Running {
    pub(super) fn start(
        client: &Client,
        prefix: &str,
        state: AnyState,
        input: Input,
        local: Local,
    ) -> Running {
        let (client, state, (status, updated)) =
            (client.clone(), Arc::new(RwLock::new(state)), Default::default());
        let (prefix, runtime) = (prefix.into(), Handle::current());
        let shared = Arc::new(Shared { client, prefix, local, runtime, state, status, updated });
        let follower = Follower { shared: shared.clone(), input, rw_stay: RW_STAY_MIN };
        Running { shared, task: tokio::spawn(Box::pin(follower.run())) }
    }

    /// Returns false in a forked child, where it does nothing.
    pub(super) fn stop(&self) -> bool {
        let is_own = self.shared.check_process().is_ok();
        if is_own {
            self.shared.fail(ViewError::Closed);
            self.task.abort();
        }
        is_own
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop();
    }
}

struct Follower {
    shared: Arc<Shared>,
    input: Input,
    rw_stay: Duration,
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.shared.fail(ViewError::Closed);
    }
}

impl Follower {
    async fn run(mut self) {
        self.shared.client.nodes().shuffle_readers();
        while let Err(error) = Failover::run(self.shared.client.clone(), false, &mut self).await {
            if !error.is_node_failure() || !self.shared.status.lock().has_opened {
                return self.fail(error.into());
            }
            // A secret can become valid again, and a cluster can return, so neither stops the view.
            let refusal = match error {
                ClientError::NotAdmitted { .. } => Some(error),
                _ => replacement(&self.shared.client).await,
            };
            if refusal.is_some() {
                self.shared.update(|status| status.refusal = refusal);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn fail(&self, error: ViewError) {
        warn!(prefix = self.shared.prefix, %error, "view stopped");
        self.shared.fail(error);
    }

    /// Follows one stream. Returns `Ok` if the state must be rebuilt.
    async fn follow_stream(&mut self, failover: &mut Failover, address: &str) -> Result<(), ViewError> {
        let shared = &*self.shared;
        let (subscription, report) = failover.open(address).await?;
        let start = match &mut self.input {
            Input::Changes(changes) => Some(changes.start(shared).await?.into()),
            Input::Heads => None,
        };
        let consistency = shared.status.lock().progress.start_level(applied(&report), Instant::now());
        subscription.send_feed(Request::View { prefix: shared.prefix.clone(), start, consistency }).await?;
        shared.status.lock().sender = Some(subscription.sync_sender());
        let (rw_stay, opened) = (&mut self.rw_stay, Instant::now());
        let mut stream = Stream {
            subscription,
            shared,
            failover,
            address,
            opened,
            rw_stay,
            peeked: None,
            has_changes: false,
        };
        let result = match &mut self.input {
            Input::Changes(changes) => changes.follow(&mut stream, shared).await,
            Input::Heads => Heads::default().follow(&mut stream, shared).await,
        };
        let has_changes = stream.has_changes;
        if has_changes || shared.status.lock().progress.has_mark() {
            failover.node_lost(opened, has_changes);
        }
        result
    }
}

/// V8: the error for reads if only nodes of another cluster respond at the client's addresses.
async fn replacement(client: &Client) -> Option<ClientError> {
    let reports = client.status().await;
    let has_own_node =
        reports.iter().any(|(_, report)| report.as_ref().is_ok_and(|node| node.cluster_id.is_some()));
    let other = reports.iter().find(|(_, report)| matches!(report, Err(ClientError::OtherCluster { .. })));
    other.filter(|_| !has_own_node).map(|(address, _)| ClientError::cluster_replaced(address))
}

impl Resumable for Follower {
    async fn follow_node(&mut self, failover: &mut Failover, address: &str) -> Result<(), ClientError> {
        loop {
            let result = self.follow_stream(failover, address).await;
            let mut status = self.shared.status.lock();
            status.progress.end_stream();
            status.sender = None;
            match result {
                Ok(()) => status.progress.reset(),
                Err(ViewError::Client(error)) => {
                    status.interruption = Some((Instant::now(), error.clone()));
                    return Err(error);
                }
                Err(error) => {
                    drop(status);
                    self.fail(error);
                    return Ok(());
                }
            }
        }
    }
}

/// One node's responses, for as long as the view should stay on it.
pub(super) struct Stream<'a> {
    pub(super) subscription: Subscription,
    /// Whether it has advanced the view's position.
    pub(super) has_changes: bool,
    shared: &'a Shared,
    failover: &'a Failover,
    address: &'a str,
    opened: Instant,
    rw_stay: &'a mut Duration,
    peeked: Option<Result<Received, ClientError>>,
}

impl Stream<'_> {
    pub(super) async fn next(&mut self) -> Result<Response, ClientError> {
        loop {
            let received = match self.peeked.take() {
                Some(received) => received,
                None => self.subscription.receive().await,
            };
            match received? {
                Received::Status(report) => self.probed(&report)?,
                Received::Response(response) => return Ok(response),
            }
        }
    }

    /// Consumes the next response if it has arrived, and `take` accepts it.
    pub(super) fn take_if(&mut self, take: impl FnOnce(&mut Response) -> bool) -> bool {
        self.peeked = self.peeked.take().or_else(|| self.subscription.try_receive());
        self.peeked
            .take_if(|next| if let Ok(Received::Response(next)) = next { take(next) } else { false })
            .is_some()
    }

    pub(super) fn unexpected(&self) -> ViewError {
        self.subscription.malformed("it is not part of a view").into()
    }

    fn probed(&mut self, report: &NodeStatus) -> Result<(), ClientError> {
        let client = &self.shared.client;
        if report.upstream.as_ref().is_some_and(|upstream| upstream.lease_ms > 0) {
            client.nodes().refresh_after(SURVEY_INTERVAL);
            return self.failover.check(self.address, report);
        }
        if report.role == Role::Rw
            && client.prefers_replicas()
            && self.shared.status.lock().progress.has_mark()
            && self.opened.elapsed() > *self.rw_stay
            && client.readers().first().is_some_and(|first| first != self.address)
        {
            *self.rw_stay = RW_STAY_MAX.min(*self.rw_stay * 2);
            return Err(self.subscription.lost("the view moves from the RW to an RO".into()));
        }
        self.failover.probed(self.address, report)
    }
}
