//! The connection to one node that all requests of a client share, and its set-up.
//!
//! Invariant: a set-up runs in a task of its own, and ends only if it fails or stalls. A request that stops waiting
//! leaves it running for the next one, so a set-up may take longer than any single attempt.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_protocol::forwarding::Hop;
use headwater_protocol::request::Request;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Epoch, Lsn};
use headwater_security::Identity;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::socket::{Progress, Step, Watchdog};
use crate::timing::Successor;
use crate::{ClientError, Connection, operation};

/// The timeout of one step of a set-up. It is short enough to leave an operation time to try other nodes.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// A write requests the log's end first if its last known value is older. Only writes after that value count toward the
/// expiry of its request id (I3).
const LOG_END_AGE_MAX: Duration = Duration::from_secs(1);

/// A connection, and the cluster id that the node reported on it. A node keeps its id for the life of a connection.
pub(crate) struct Link {
    pub(super) connection: Connection,
    opened: Instant,
    cluster: OnceLock<Uuid>,
    /// Set before `cluster`. It cannot change, because a node closes its connections when its role ends.
    rw_epoch: OnceLock<Epoch>,
    /// Makes concurrent requests share the status request for `cluster`.
    identifying: tokio::sync::Mutex<()>,
    /// The estimated round trip: the set-up's slowest step or the fastest status request since, whichever is shorter.
    round_trip: Mutex<Duration>,
    /// An LSN that the node's log has reached, and until when it counts as recent.
    log_end: Mutex<(Lsn, Instant)>,
}

impl Link {
    /// A recent LSN that precedes the record of any write that is sent from now on.
    pub(crate) async fn log_end(
        &self,
        is_forwarded: bool,
        successor: Successor<'_>,
        expires: Instant,
    ) -> Result<Lsn, ClientError> {
        let ((lsn, until), now) = (*self.log_end.lock(), Instant::now());
        if now < until {
            return Ok(lsn);
        }
        let left = expires.saturating_duration_since(now);
        let mut log_end = operation::commit::log_end();
        if is_forwarded {
            log_end.request = Request::Forwarded(Box::new((Hop::ToAnyNode, log_end.request)));
        }
        let (lsn, _) = Box::pin(self.connection.perform_until(log_end, left, successor)).await?;
        *self.log_end.lock() = (lsn, now + LOG_END_AGE_MAX);
        Ok(lsn)
    }

    /// Notes the LSN in the response to a request that `began` then.
    pub(super) fn observe(&self, lsn: Lsn, began: Instant) {
        let mut end = self.log_end.lock();
        if lsn > end.0 {
            *end = (lsn, end.1.max(began + LOG_END_AGE_MAX));
        }
    }

    pub(super) fn expire_log_end(&self) {
        self.log_end.lock().1 = Instant::now();
    }

    /// The node's cluster id, if it has reported one.
    pub(super) fn cluster(&self) -> Option<Uuid> {
        self.cluster.get().copied()
    }

    /// The node's epoch, if it has reported that it is the RW.
    pub(super) fn rw_epoch(&self) -> Option<Epoch> {
        self.rw_epoch.get().copied()
    }

    /// Requests the status. Waits for `silence`, or for two round trips if those take longer, but not beyond `expires`.
    pub(super) async fn report(
        &self,
        silence: Duration,
        expires: Instant,
    ) -> Result<NodeStatus, ClientError> {
        let (began, round_trip) = (Instant::now(), *self.round_trip.lock());
        let timeout = silence.max(2 * round_trip).min(expires.saturating_duration_since(began));
        let report = self.connection.status(timeout).await?;
        *self.round_trip.lock() = round_trip.min(began.elapsed());
        self.observe(report.positions.appended.unwrap_or_default(), began);
        if report.role == Role::Rw {
            self.rw_epoch.get_or_init(|| report.epoch);
        }
        if let Some(cluster) = report.cluster_id {
            self.cluster.get_or_init(|| cluster);
        }
        Ok(report)
    }

    /// Requests the cluster id, unless it is known.
    pub(super) async fn identify(&self, expires: Instant) -> Result<(), ClientError> {
        if self.cluster().is_some() {
            return Ok(());
        }
        let _guard =
            timeout_at(expires, self.identifying.lock()).await.map_err(|_| ClientError::Unreachable {
                address: self.connection.address().into(),
                why: "the first status request timed out".into(),
            })?;
        if self.cluster().is_none() {
            self.report(STEP_TIMEOUT, expires).await?;
        }
        Ok(())
    }
}

/// Opens the link to one node, and opens it again when needed.
pub(super) struct Connector {
    address: String,
    identity: Identity,
    latest: Mutex<Option<SetUp>>,
}

#[derive(Clone)]
struct SetUp {
    steps: watch::Receiver<Step>,
    /// `None` while the set-up runs.
    outcome: watch::Receiver<Option<Result<Arc<Link>, ClientError>>>,
}

impl Connector {
    pub(super) fn new(address: &str, identity: &Identity) -> Connector {
        Connector { address: address.into(), identity: identity.clone(), latest: Mutex::default() }
    }

    /// The current link if it is usable, or else a new one. Waits while the set-up progresses at least once per
    /// `silence`.
    pub(super) async fn link(
        &self,
        is_usable: impl Fn(&Link) -> bool,
        silence: Duration,
        expires: Instant,
    ) -> Result<Arc<Link>, ClientError> {
        let (mut watchdog, mut is_retry) = (None, false);
        loop {
            let (mut set_up, began_earlier) = {
                let mut latest = self.latest.lock();
                let running = match &*latest {
                    None => None,
                    Some(set_up) => match &*set_up.outcome.borrow() {
                        Some(Ok(link)) if is_usable(link) => return Ok(link.clone()),
                        Some(_) => None,
                        // The channel closes without an outcome if the task's runtime shuts down.
                        None => set_up.outcome.has_changed().is_ok().then(|| set_up.clone()),
                    },
                };
                match running {
                    Some(set_up) => (set_up, !is_retry),
                    None => (latest.insert(self.spawn_set_up()).clone(), false),
                }
            };
            let outcome = async { set_up.outcome.wait_for(Option::is_some).await.ok()?.clone() };
            let watchdog = watchdog.get_or_insert_with(|| Watchdog::new(silence, expires));
            let outcome = watchdog.guard(&self.address, set_up.steps, outcome).await?.unwrap_or_else(|| {
                let why = "its tokio runtime has shut down".into();
                Err(ClientError::Unreachable { address: self.address.clone(), why })
            });
            // The failure of a set-up that began before this call may be outdated.
            if outcome.is_ok() || !began_earlier {
                return outcome;
            }
            is_retry = true;
        }
    }

    /// Forgets the link if it is older than `age`. It closes when its requests in flight have ended.
    pub(super) fn retire(&self, age: Duration) {
        self.latest.lock().take_if(
            |set_up| matches!(&*set_up.outcome.borrow(), Some(Ok(link)) if link.opened.elapsed() > age),
        );
    }

    fn spawn_set_up(&self) -> SetUp {
        let (address, identity) = (self.address.clone(), self.identity.clone());
        let (progress, (done, outcome)) = (Progress::default(), watch::channel(None));
        let steps = progress.subscribe();
        tokio::spawn(async move {
            let opened = tokio::select! {
                biased;
                () = done.closed() => return,
                opened = Connection::establish(&identity, &address, None, STEP_TIMEOUT, progress) => opened,
            };
            done.send_replace(Some(opened.map(|(connection, round_trip)| {
                Arc::new(Link {
                    connection,
                    opened: Instant::now(),
                    cluster: OnceLock::new(),
                    rw_epoch: OnceLock::new(),
                    identifying: Default::default(),
                    round_trip: Mutex::new(round_trip),
                    log_end: Mutex::new((Lsn::ZERO, Instant::now())),
                })
            })));
        });
        SetUp { steps, outcome }
    }
}
