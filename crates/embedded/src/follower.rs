//! The follower thread: finds the RW, copies its state, and streams its log.
//!
//! An embedded replica is not a member, so it has nothing to preserve. It drops its unapplied records with each link,
//! and its whole state if the RW cannot continue it.

use std::io::{self, BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use headwater_attach::{AttachError, Attached, Peer, attach_to_rw, request_copy};
use headwater_protocol::replication::{ReplicationPosition, SILENT_LEASES, Welcome};
use headwater_protocol::{Epoch, EpochStart, LastRecord, Lsn};
use headwater_rdma::Region;
use headwater_replica::{
    Applier, ApplyError, Backoff, Held, LinkEnd, LogStream, Positions, ReplicaState, SeedAddresses, Switcher,
    TransportStatus, Upstream,
};
use headwater_shard_log::copy;
use headwater_shard_log::copy::Copied;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::OpenError;
use crate::executor::Executor;
use crate::shared::Shared;

const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// The longest pause before another copy, after one was discarded.
const COPY_RETRY_MAX: Duration = Duration::from_secs(60);
/// How long a drop waits for the thread. One that waits for an unresponsive node ends at its own timeout.
const STOP_MAX: Duration = Duration::from_secs(1);

/// The region on whose doorbell the thread may sleep.
type Doorbell = Arc<Mutex<Option<Arc<Region>>>>;

/// The running thread. Dropping it releases the read lease, closes the link and frees the state.
pub(crate) struct Follower {
    shared: Arc<Shared>,
    doorbell: Doorbell,
    thread: Option<JoinHandle<()>>,
    ended: Mutex<Receiver<()>>,
}

impl Follower {
    pub(crate) fn start(
        shared: Arc<Shared>,
        peer: Peer,
        seeds: SeedAddresses,
        discovered: watch::Receiver<Vec<String>>,
        executor: Executor,
    ) -> io::Result<Follower> {
        let (doorbell, (running, ended)) = (Doorbell::default(), channel());
        let driver = Driver {
            shared: shared.clone(),
            doorbell: doorbell.clone(),
            peer,
            seeds,
            discovered,
            executor,
            copy: None,
            switcher: Switcher::default(),
        };
        let thread = thread::Builder::new().name("headwater-follow".into()).spawn(move || {
            driver.run();
            drop(running);
        })?;
        Ok(Follower { shared, doorbell, thread: Some(thread), ended: Mutex::new(ended) })
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        self.doorbell.lock().iter().for_each(|region| region.ring());
        thread.thread().unpark();
        if self.ended.get_mut().recv_timeout(STOP_MAX) != Err(RecvTimeoutError::Timeout) {
            let _ = thread.join();
        }
    }
}

/// The state, and its position in the log.
#[derive(Clone)]
struct StateCopy {
    state: Arc<ReplicaState>,
    applied: LastRecord,
    consistency_point: Lsn,
    /// The epoch of the RW that sent it.
    source: Option<EpochStart>,
}

struct Driver {
    shared: Arc<Shared>,
    doorbell: Doorbell,
    peer: Peer,
    seeds: SeedAddresses,
    discovered: watch::Receiver<Vec<String>>,
    executor: Executor,
    copy: Option<StateCopy>,
    switcher: Switcher,
}

impl Driver {
    fn run(mut self) {
        let (mut retry, mut copy_retry) =
            (Backoff::new(RETRY_MIN, RETRY_MAX), Backoff::new(RETRY_MAX, COPY_RETRY_MAX));
        while !self.shared.is_stopped() {
            let copies = self.shared.copies.load(Ordering::Relaxed);
            let failure = match self.attach() {
                Ok((attached, copy)) => {
                    let began = Instant::now();
                    let Err(failure) = self.stream(attached, copy) else { continue };
                    for (backoff, stable) in [(&mut retry, RETRY_MAX), (&mut copy_retry, COPY_RETRY_MAX)] {
                        if began.elapsed() > stable {
                            backoff.reset();
                        }
                    }
                    failure
                }
                Err(failure) => failure,
            };
            let previous = self.shared.failure.lock().replace(failure.clone());
            if self.shared.is_stopped() {
                break;
            }
            if previous.as_ref() != Some(&failure) {
                warn!(error = %failure, "embedded replica detached; reads go to a node");
            }
            // Copies cost the RW far more than handshakes.
            let has_wasted_copy = self.copy.is_none() && self.shared.copies.load(Ordering::Relaxed) > copies;
            let backoff = if has_wasted_copy { &mut copy_retry } else { &mut retry };
            let until = Instant::now() + Backoff::jittered(backoff.advance());
            while !self.shared.is_stopped()
                && let Some(left) =
                    until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
            {
                thread::park_timeout(left);
            }
        }
        self.set_copy(None);
    }

    fn set_copy(&mut self, copy: Option<StateCopy>) {
        self.shared.state.store(copy.as_ref().map(|copy| copy.state.clone()));
        self.copy = copy;
    }

    fn attach(&mut self) -> Result<(Attached, StateCopy), OpenError> {
        self.peer.at_least =
            self.peer.at_least.max(Epoch::new(self.shared.latest_epoch.load(Ordering::Relaxed)));
        let switch = self.switcher.take_switch(&self.peer);
        let (standby, _superseded) = switch.map(|switch| (switch.standby, switch.superseded)).unzip();
        let copy = self.copy.clone().map_or_else(|| self.fetch_copy(), Ok)?;
        let (stand, options) =
            (ReplicationPosition { applied: copy.applied, received: copy.applied }, &self.shared.options);
        let attached = attach_to_rw(&self.peer, stand, None, options.transport, options.rdma_tos, standby);
        let attached = attached.map_err(|error| self.rejected(&error))?;
        self.learn(&attached.welcome);
        // E1 checks only the applied records, and an inconsistent copy has later changes.
        if copy.applied.lsn < copy.consistency_point && copy.source.as_ref() != attached.welcome.epoch() {
            self.set_copy(None);
            return Err(OpenError::unavailable("the RW changed while the replica was catching up"));
        }
        Ok((attached, copy))
    }

    fn fetch_copy(&mut self) -> Result<StateCopy, OpenError> {
        let requested = request_copy(&self.peer, &self.shared.selection);
        let (welcome, applied, stream) = requested.map_err(|error| self.rejected(&error))?;
        self.learn(&welcome);
        let memory_max = self.shared.options.memory_bytes_max;
        self.shared.copies.fetch_add(1, Ordering::Relaxed);
        let download = Download { stream, shared: &self.shared };
        let copied = copy::read(&mut BufReader::with_capacity(64 << 10, download), memory_max);
        let Copied { log, consistency_point, unreadable } = copied.map_err(|error| match error.kind() {
            io::ErrorKind::QuotaExceeded => OpenError::TooLarge(memory_max),
            _ => OpenError::Unavailable(format!("cannot copy the state from {}: {error}", self.peer.rw)),
        })?;
        if unreadable > 0 {
            warn!(entries = unreadable, "embedded replica lacks entries that the RW cannot read");
        }
        let positions = Positions::new(applied.lsn, applied.lsn, consistency_point);
        let state = Arc::new(ReplicaState::new(Arc::new(log), positions));
        let copy = StateCopy { state, applied, consistency_point, source: welcome.epoch().copied() };
        self.set_copy(Some(copy.clone()));
        Ok(copy)
    }

    fn learn(&mut self, welcome: &Welcome) {
        self.peer.at_least = welcome.history.epoch();
        self.seeds.learn(welcome.members.clone());
    }

    /// Prepares the attempt after a failed handshake.
    fn rejected(&mut self, error: &AttachError) -> OpenError {
        let why = match error {
            AttachError::Refused { address, message, .. } => {
                format!("{address} rejected this replica: {message}")
            }
            error => error.to_string(),
        };
        if error.is_divergence() || error.is_too_far_back() {
            self.set_copy(None);
            return OpenError::Unavailable(why);
        }
        match error.rw().filter(|rw| *rw != self.peer.rw) {
            Some(rw) => self.peer.rw = rw.into(),
            None => self.try_next_seed(),
        }
        let failure = self.shared.failure.lock().clone();
        match failure {
            // A redirect would hide why the RW has failed.
            Some(failure) if error.rw().is_some() => failure,
            _ if error.is_denied() => OpenError::Denied(why),
            _ if error.is_final() => OpenError::Refused(why),
            _ => OpenError::Unavailable(why),
        }
    }

    fn try_next_seed(&mut self) {
        if self.discovered.has_changed().unwrap_or(false) {
            let own = (self.peer.hello.node, self.peer.hello.address.clone());
            let addresses = self.discovered.borrow_and_update().clone();
            self.seeds = SeedAddresses::new(addresses, self.seeds.members().clone(), own);
        }
        self.peer.rw = self.seeds.next_address().unwrap_or_default();
    }

    /// Follows one link to its end. Fails with the reason, unless the replica switches to a standby link.
    fn stream(&mut self, attached: Attached, copy: StateCopy) -> Result<(), OpenError> {
        let (shared, state) = (self.shared.clone(), copy.state.clone());
        let held = Held { applied: copy.applied, ..Held::default() };
        let (stand, memory_max) = (held.position(), shared.options.memory_bytes_max);
        let applier = Applier::for_link(&attached, held, copy.consistency_point, None);
        let applier = applier.with_memory(memory_max).with_selection(shared.selection.clone());
        let upstream = Upstream::open(&attached, applier, shared.options.read_lease);
        let Attached { log_region, welcome, why, link, .. } = &attached;
        info!(rw = %welcome.address, transport = %link.transport(), %why, "embedded replica attached");
        *self.doorbell.lock() = Some(log_region.clone());
        shared.rw.lock().clone_from(&welcome.address);
        *shared.failure.lock() = None;
        let fetcher = self.executor.spawn({
            let (state, upstream) = (state.clone(), upstream.clone());
            async move { state.fetch_for(&upstream).await }
        });
        state.set_upstream(Some(upstream.clone()));

        // A superseded RW may keep its links open, and no promotion tells this replica to leave.
        let mut valid_at = Instant::now();
        let leaves = || {
            if upstream.lease_left_us() > 0 {
                valid_at = Instant::now();
            }
            let is_superseded = shared.latest_epoch.load(Ordering::Relaxed) > welcome.history.epoch().get();
            is_superseded || shared.is_stopped() || valid_at.elapsed() > welcome.lease() * SILENT_LEASES
        };
        let mut stream =
            LogStream::new(&state, &upstream, log_region, stand, welcome.ring_bytes, welcome.lease())
                .with_busy_poll(shared.options.busy_poll);
        let report = |status: TransportStatus| *shared.transport_reason.lock() = status.why;
        let end = self.switcher.stream(&mut stream, &self.peer, &attached, leaves, report);

        let (held, _, failed) = upstream.pipeline.close();
        state.set_upstream(None);
        let end = failed.map_or(end, LinkEnd::Apply);
        self.switcher.close_link(&**link, &end);
        self.executor.cancel(fetcher);
        *self.doorbell.lock() = None;
        let is_usable =
            !matches!(end, LinkEnd::Apply(ApplyError::TooSmall(_) | ApplyError::Violation { .. }));
        self.set_copy(is_usable.then_some(StateCopy { applied: held.applied, ..copy }));
        Err(match end {
            LinkEnd::BetterTransport => return Ok(()),
            LinkEnd::Apply(ApplyError::TooSmall(_)) => OpenError::TooLarge(memory_max),
            LinkEnd::Stopping | LinkEnd::Silent => {
                self.try_next_seed();
                OpenError::unavailable("the RW is superseded, or has not renewed the replica's lease")
            }
            end => OpenError::unavailable(end),
        })
    }
}

/// Reports a copy's progress, and ends it when the replica is dropped.
struct Download<'a, R> {
    stream: R,
    shared: &'a Shared,
}

impl<R: Read> Read for Download<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.shared.is_stopped() {
            return Err(io::Error::other("the replica was dropped"));
        }
        let read = self.stream.read(buffer)?;
        self.shared.copied_bytes.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}
