//! Confirmations: prove without a clock that this RW had no successor when a request arrived (E7).
//!
//! A lease does not prove that if the RW's virtual machine is paused together with its clock. So the RW reads a word that each
//! voter clears before it promises:
//!
//! ```text
//! RW       request arrives   reads the word -->                 responds, once k voters have confirmed
//! voter                                       still follows     clears the word, and promises
//! next RW                                                                                      serves
//! ```
//!
//! Every promotion quorum includes one of those *k* voters. Clock readings only order this host's events: a read of the word
//! confirms all requests that arrived before it was sent, as a fetch does on an RO (R1).
//!
//! A voter's echo of a heartbeat confirms likewise, so a voter whose word cannot be read gets a heartbeat at once.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_node::lease_clock_us;
use headwater_protocol::regions::{following, progress, region};
use headwater_rdma::{LinkError, READ_POLL_MAX, Read, ReadPolling, Transport, collect_requests};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout_at};

use crate::replication::replicas::{Replica, Replicas};

/// A voter whose last answer was not needed is asked only if the others take this long.
const SPARE_DELAY: Duration = Duration::from_millis(1);
/// An echo rings no doorbell, so a request that waits for one checks this often.
const ECHO_POLL: Duration = Duration::from_millis(1);
/// The resolution of an [`Instant`].
const TICK: Duration = Duration::from_nanos(1);

/// Which requests the voters have confirmed this RW for.
pub(crate) struct Confirmations {
    /// How many voters must confirm. It is 0 with `local`, and if the RW trusts its clock.
    needed: usize,
    replicas: Arc<Replicas>,
    /// See [`Confirmations::are_immediate`].
    are_immediate: AtomicBool,
    /// When the epoch started. The quorum lease confirms that instant.
    started: Instant,
    /// The latest arrival for which a request has waited.
    wanted: watch::Sender<Instant>,
    /// Enough voters have confirmed the requests that arrived before this instant. It only rises.
    confirmed: watch::Sender<Instant>,
}

impl Confirmations {
    pub(crate) fn new(needed: u8, replicas: Arc<Replicas>) -> Confirmations {
        let started = Instant::now();
        let wanted = watch::Sender::new(started);
        let confirmed = watch::Sender::new(started);
        let are_immediate = AtomicBool::new(needed == 0);
        Confirmations { needed: needed.into(), replicas, are_immediate, started, wanted, confirmed }
    }

    /// Whether enough voters have confirmed this RW since `arrival`. Those on this host are asked now.
    #[inline]
    pub(crate) fn hold(&self, arrival: Instant) -> bool {
        self.needed == 0 || self.hold_over_shm() || self.cover(arrival)
    }

    /// Whether the last check needed no round trip. This only predicts the next one, and confirms nothing.
    #[inline]
    pub(crate) fn are_immediate(&self) -> bool {
        self.are_immediate.load(Ordering::Relaxed)
    }

    #[inline]
    fn hold_over_shm(&self) -> bool {
        let follow = self.replicas.follow_over_shm(self.needed);
        // Stored only if it changes, so that the sessions' threads can share its cache line.
        if follow != self.are_immediate() {
            self.are_immediate.store(follow, Ordering::Relaxed);
        }
        follow
    }

    fn cover(&self, arrival: Instant) -> bool {
        *self.confirmed.borrow() > arrival
    }

    /// Asks the voters, and waits until they have confirmed this RW since `arrival`, or until `deadline`.
    pub(crate) async fn obtain(&self, arrival: Instant, deadline: Instant) {
        // Subscribed first, because the voters are asked only while there is a subscriber.
        let mut confirmed = self.confirmed.subscribe();
        raise(&self.wanted, arrival.max(self.started + TICK));
        // The caller checks the result itself, together with the other conditions.
        let _ = timeout_at(deadline.into(), confirmed.wait_for(|confirmed| *confirmed > arrival)).await;
    }

    /// Records that `voter` still followed this RW at some time after `sent`.
    pub(crate) fn record(&self, voter: &Replica, sent: Instant) {
        voter.confirm(sent);
        if let Some(confirmed) = self.replicas.quorum_confirmed_at(self.needed) {
            raise(&self.confirmed, confirmed);
        }
    }

    /// Asks `voter` whenever a request waits, until its link fails. Runs on the sessions' runtime, so that a read needs no
    /// other thread.
    pub(crate) async fn ask(self: Arc<Self>, voter: Weak<Replica>) {
        if self.needed == 0 {
            return;
        }
        // This task must not be the last owner of another kind of link, because dropping that joins its threads.
        let tcp = voter.upgrade().map(|voter| voter.link.clone());
        let tcp = tcp.filter(|link| link.transport() == Transport::Tcp);
        let receiver = tcp.as_deref().and_then(|link| link.take_receiver());
        // A verbs link polls its completion queue itself.
        let polling = receiver.is_some().then(ReadPolling::default);
        tokio::select! {
            biased;
            _ = receiver.unwrap_or_else(|| pending().boxed()) => {}
            _ = self.ask_on_demand(&voter, polling) => {}
        }
    }

    /// Has one read in flight at most, so a frozen voter costs nothing. Returns once its link has closed.
    async fn ask_on_demand(&self, voter: &Weak<Replica>, mut polling: Option<ReadPolling>) -> Option<!> {
        let mut wanted = self.wanted.subscribe();
        // This voter has nothing to add for earlier arrivals.
        let mut unanswered = self.started + TICK;
        let mut is_spare = false;
        // Whether several requests waited for the last answer. A lone caller should not wait for others.
        let mut is_shared = false;
        loop {
            let arrival = *wanted.wait_for(|arrival| *arrival >= unanswered).await.ok()?;
            unanswered = arrival + TICK;
            if is_spare {
                sleep(SPARE_DELAY).await;
            }
            if self.cover(arrival) {
                continue;
            }
            if is_shared {
                collect_requests(|| self.confirmed.receiver_count()).await;
            }
            let sent = Instant::now();
            // A shipment from a segment can hold the link while it waits for the disk.
            let word = if voter.upgrade()?.is_fed_from_segments() {
                None
            } else {
                let read = voter.upgrade()?.link.read(region::FOLLOWING, following::IS_FOLLOWING);
                Some(response(read, sent, polling.as_mut()).await)
            };
            let is_following = match word {
                Some(Ok(word)) => word != 0,
                Some(Err(LinkError::Closed { .. })) => return None,
                None | Some(Err(_)) => self.echoes_heartbeat(voter, arrival).await?,
            };
            is_shared = self.confirmed.receiver_count() > 1;
            is_spare = !is_following || self.cover(arrival);
            if is_following {
                self.record(&*voter.upgrade()?, sent);
                unanswered = sent;
            } else if self.confirmed.receiver_count() > 0 {
                // The voter may be about to start streaming, so ask again while a request waits.
                unanswered = arrival;
            }
        }
    }

    /// Has a heartbeat sent now. Returns whether `voter` echoes it while the request of `arrival` still needs that.
    async fn echoes_heartbeat(&self, voter: &Weak<Replica>, arrival: Instant) -> Option<bool> {
        let now_us = lease_clock_us();
        self.replicas.schedule.request_heartbeats(now_us);
        while !self.cover(arrival) && self.confirmed.receiver_count() > 0 {
            sleep(ECHO_POLL).await;
            // On a coarse clock, a heartbeat with an equal reading may have preceded the request.
            if voter.upgrade()?.word(progress::CLOCK_ECHO) > now_us {
                return Some(true);
            }
        }
        Some(false)
    }
}

/// Waits for the result of `read`. On a fast link, the thread stays awake meanwhile.
async fn response(
    mut read: Read,
    sent: Instant,
    polling: Option<&mut ReadPolling>,
) -> Result<u64, LinkError> {
    if let Some(polling) = polling
        && polling.sent()
    {
        while sent.elapsed() < READ_POLL_MAX {
            tokio::select! {
                biased;
                result = &mut read => {
                    polling.succeeded();
                    return result;
                }
                // Tokio checks the sockets without blocking before it resumes a task that has yielded.
                () = yield_now() => {}
            }
        }
        polling.timed_out();
    }
    read.await
}

/// Raises `latest` to `to`, and wakes its waiters if that changes it.
fn raise(latest: &watch::Sender<Instant>, to: Instant) {
    latest.send_if_modified(|latest| {
        let is_later = to > *latest;
        *latest = to.max(*latest);
        is_later
    });
}

#[cfg(test)]
mod tests;
