//! Requests to an etcd cluster: endpoint failover and timing.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Client, Txn, TxnResponse};
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::access::Access;
use crate::endpoint::Endpoint;
use crate::error::Cause;
use crate::{Boottime, Error, Failure};

/// Caps the wait for one endpoint, so that a long TTL does not delay trying the next.
const HEDGE_DELAY_MAX: Duration = Duration::from_secs(2);
/// The pause before a member that has no leader is asked again.
const ELECTION_POLL: Duration = Duration::from_millis(100);
/// The first wait after a failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Uses one endpoint until it fails or is slow, then the others as well.
pub(crate) struct Etcd {
    pub(crate) endpoints: Vec<Endpoint>,
    current: AtomicUsize,
    disruptions: AtomicUsize,
    ttl: Duration,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    /// The latest error, and the time from which a success clears it.
    failure: Option<(String, Instant)>,
    /// The last success.
    responded: Option<Instant>,
}

impl Etcd {
    /// Does not contact etcd.
    pub(crate) async fn new(access: Access, ttl: Duration) -> Result<Etcd, Error> {
        // A renewal takes two round trips, so a slower response would be of no use.
        let (access, timeout) = (Arc::new(access), ttl / 2);
        let mut endpoints = Vec::new();
        for (number, address) in (1..).zip(&access.addresses) {
            let endpoint = Endpoint::new(address.clone(), access.clone(), timeout).await;
            endpoints.push(endpoint.map_err(|error| Error::Invalid(format!("endpoint {number}: {error}")))?);
        }
        Ok(Etcd {
            endpoints,
            current: AtomicUsize::new(0),
            disruptions: AtomicUsize::new(0),
            health: Mutex::default(),
            ttl,
        })
    }

    /// The TTL in whole seconds, rounded up.
    fn lease_seconds(&self) -> i64 {
        self.ttl.as_secs_f64().ceil() as i64
    }

    /// The holder's local expiry time for a grant or renewal that it sent at `sent`. TTL / 8 is the safety margin.
    pub(crate) fn valid_until(&self, sent: Boottime) -> Boottime {
        sent.plus(self.ttl - self.ttl / 8)
    }

    /// The interval between keep-alives of an announcement, and between reads of a watched key.
    pub(crate) fn refresh(&self) -> Duration {
        self.ttl / 3
    }

    /// The interval between renewals of the leader lease. The etcd outage that the holder survives is this much
    /// shorter.
    pub(crate) fn renewal_interval(&self) -> Duration {
        self.ttl / 20
    }

    /// Stays short: etcd may recover just before the leader lease expires.
    pub(crate) fn renewal_backoff(&self) -> Backoff {
        Backoff { next: BACKOFF_MIN, max: (self.ttl / 50).max(BACKOFF_MIN) }
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff { next: BACKOFF_MIN, max: self.ttl / 8 }
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.health.lock().failure.as_ref().map(|(error, _)| error.clone())
    }

    /// Counts failures and changes of the endpoint. While it is unchanged, all requests use one working connection.
    pub(crate) fn disruptions(&self) -> usize {
        self.disruptions.load(Ordering::Relaxed)
    }

    fn select(&self, endpoint: usize) {
        if self.current.swap(endpoint, Ordering::Relaxed) != endpoint {
            self.disruptions.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends a request of one round trip, and returns the first response. Whenever an endpoint fails or is slow, the
    /// next one gets the request too. A request may therefore be executed more than once.
    pub(crate) async fn call<T, F>(&self, request: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let (began, first, count) =
            (Instant::now(), self.current.load(Ordering::Relaxed), self.endpoints.len());
        let hedge_delay = (self.ttl / 10).min(HEDGE_DELAY_MAX);
        let (mut pending, mut failures, request) = (FuturesUnordered::new(), Vec::new(), &request);
        let send = |at: usize, delay: Option<Duration>| async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            (at, self.endpoints[at].call(request).await)
        };
        let mut sent = 0;
        loop {
            if sent < count {
                let at = (first + sent) % count;
                // Later requests start here, and do not wait for the endpoint that was slow or failed. But one that has
                // responded meanwhile is the better choice.
                if self.health.lock().responded <= Some(began) {
                    self.select(at);
                }
                pending.push(send(at, None));
                sent += 1;
            }
            let (at, result) = tokio::select! {
                biased;
                Some(response) = pending.next() => response,
                () = tokio::time::sleep(hedge_delay), if sent < count => continue,
            };
            if result.is_err() {
                self.disruptions.fetch_add(1, Ordering::Relaxed);
            }
            match result {
                Ok(response) => {
                    self.select(at);
                    let (mut health, now) = (self.health.lock(), Instant::now());
                    health.responded = Some(now);
                    health.failure.take_if(|(_, until)| *until <= now);
                    return Ok(response);
                }
                // A rejection must not be hidden behind the error of a member that is down.
                Err(source) if source.cause().remedy().is_some() => {
                    self.select((at + 1) % count);
                    let error = self.error(at, source);
                    // Reads succeed while etcd rejects writes, so no success clears this failure for one TTL.
                    self.health.lock().failure = Some((error.to_string(), Instant::now() + self.ttl));
                    return Err(error);
                }
                Err(source) => {
                    // If etcd has lost its leader, the survivors recover long before the request to that leader times out.
                    if source.cause() == Cause::Election {
                        pending.push(send(at, Some(ELECTION_POLL)));
                    }
                    failures.retain(|(failed, _)| *failed != at);
                    failures.push((at, source));
                }
            }
            if failures.len() == count {
                return Err(self.unavailable(failures, began));
            }
        }
    }

    /// Records every endpoint's failure, and returns the most informative: that of a member that responded.
    fn unavailable(&self, mut failures: Vec<(usize, Failure)>, began: Instant) -> Error {
        failures.sort_by_key(|(at, failure)| (failure.cause() == Cause::Other, *at));
        let mut errors = Vec::from_iter(failures.into_iter().map(|(at, source)| self.error(at, source)));
        let mut health = self.health.lock();
        if health.responded < Some(began) {
            let all = Vec::from_iter(errors.iter().map(Error::to_string)).join("; ");
            health.failure = Some((all, Instant::now()));
        }
        errors.swap_remove(0)
    }

    fn error(&self, at: usize, source: Failure) -> Error {
        Error::Unavailable { endpoint: self.endpoints[at].address.clone(), source }
    }

    pub(crate) async fn txn(&self, txn: Txn) -> Result<TxnResponse, Error> {
        self.call(|client: Client| {
            let txn = txn.clone();
            async move { client.kv_client().txn(txn).await }
        })
        .await
    }

    /// Grants a lease. Returns when the request was sent, and the lease.
    pub(crate) async fn grant(&self) -> Result<(Boottime, i64), Error> {
        let seconds = self.lease_seconds();
        self.call(|client: Client| async move {
            let sent = Boottime::now();
            Ok((sent, client.lease_client().grant(seconds, None).await?.id()))
        })
        .await
    }

    /// Renews a lease. Returns when the request was sent, or `None` if etcd does not know the lease.
    pub(crate) async fn keep_alive(&self, lease: i64) -> Result<Option<Boottime>, Error> {
        let ttl = self.ttl;
        self.call(|client: Client| async move {
            let sent = Boottime::now();
            match client.lease_client().keep_alive(lease).await {
                Ok((requests, mut responses)) => {
                    // etcd counts a cancelled stream as a failed request, so this one is closed and read to its end.
                    drop(requests);
                    tokio::spawn(tokio::time::timeout(ttl, async move { responses.message().await }));
                    Ok(Some(sent))
                }
                Err(etcd_client::Error::LeaseKeepAliveError(_)) => Ok(None),
                Err(error) => Err(error),
            }
        })
        .await
    }
}

/// Exponential backoff with jitter.
pub(crate) struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) fn reset(&mut self) {
        self.next = BACKOFF_MIN;
    }

    /// The next delay: a random 50 to 100% of a ceiling that doubles with each call, up to `max`.
    pub(crate) fn delay(&mut self) -> Duration {
        let ceiling = self.next;
        self.next = (ceiling * 2).min(self.max);
        // A hasher's random key provides jitter without another dependency.
        let random = RandomState::new().hash_one(()) as u32;
        ceiling / 2 + (ceiling / 2).mul_f64(f64::from(random) / f64::from(u32::MAX))
    }
}

/// A task that is aborted when this is dropped.
pub(crate) struct Task(pub(crate) JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The worst case: etcd's leader dies just before a renewal, and the last retry just misses its successor.
    #[test]
    fn the_default_lease_outlasts_two_etcd_election_rounds() {
        let longest_round = Duration::from_secs(2);
        let etcd = Etcd {
            endpoints: Vec::new(),
            current: AtomicUsize::new(0),
            disruptions: AtomicUsize::new(0),
            health: Mutex::default(),
            ttl: crate::DEFAULT_TTL,
        };
        let renewed = Boottime::now();
        let next = renewed.plus(etcd.renewal_interval() + longest_round * 2 + etcd.renewal_backoff().max);
        assert!(next < etcd.valid_until(renewed));
    }

    #[test]
    fn waits_grow_to_a_bound_and_differ() {
        let max = Duration::from_secs(1);
        let mut backoff = Backoff { next: BACKOFF_MIN, max };
        let delays: Vec<Duration> = (0..40).map(|_| backoff.delay()).collect();
        assert!(delays[0] >= BACKOFF_MIN / 2 && delays[0] <= BACKOFF_MIN);
        let late = &delays[10..];
        assert!(late.iter().all(|delay| (max / 2..=max).contains(delay)), "{late:?}");
        assert!(late.iter().any(|delay| *delay != late[0]), "no jitter: {late:?}");
        backoff.reset();
        assert!(backoff.delay() <= BACKOFF_MIN);
    }
}
