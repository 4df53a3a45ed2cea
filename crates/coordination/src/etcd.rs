//! Requests to an etcd cluster: endpoint failover and timing.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::Client;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::access::Access;
use crate::endpoint::Endpoint;
use crate::{Boottime, Error};

/// Caps the request timeout, so that a long TTL does not delay trying the next endpoint.
const TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// The first wait after a failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Uses one endpoint until it fails, then the others in turn.
pub(crate) struct Etcd {
    endpoints: Vec<Endpoint>,
    current: AtomicUsize,
    ttl: Duration,
    /// The latest error, and the time from which a success clears it.
    failure: Mutex<Option<(String, Instant)>>,
}

impl Etcd {
    /// Does not contact etcd.
    pub(crate) async fn new(access: Access, ttl: Duration) -> Result<Etcd, Error> {
        let (access, timeout) = (Arc::new(access), (ttl / 4).min(TIMEOUT_MAX));
        let mut endpoints = Vec::new();
        for (number, address) in (1..).zip(&access.addresses) {
            let endpoint = Endpoint::new(address.clone(), access.clone(), timeout).await;
            endpoints.push(endpoint.map_err(|error| Error::Invalid(format!("endpoint {number}: {error}")))?);
        }
        Ok(Etcd { endpoints, current: AtomicUsize::new(0), failure: Mutex::default(), ttl })
    }

    /// What a lease is granted for: whole seconds, not less than the TTL.
    pub(crate) fn lease_seconds(&self) -> i64 {
        self.ttl.as_secs_f64().ceil() as i64
    }

    /// Until when something may be relied on that etcd has been asked at `sent` to keep for a TTL.
    pub(crate) fn valid_until(&self, sent: Boottime) -> Boottime {
        sent.plus(self.ttl - self.ttl / 8)
    }

    /// The interval between keep-alives of an announcement, and between reads of a watched key.
    pub(crate) fn refresh(&self) -> Duration {
        self.ttl / 3
    }

    /// The interval between renewals of the leader lease. It comes off the etcd outage that the holder survives.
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
        self.failure.lock().as_ref().map(|(error, _)| error.clone())
    }

    /// Tries each endpoint until one responds. A request may be executed more than once.
    pub(crate) async fn call<T, F>(&self, request: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let first = self.current.load(Ordering::Relaxed);
        let mut at = first;
        loop {
            let (endpoint, next) = (&self.endpoints[at], (at + 1) % self.endpoints.len());
            match endpoint.call(&request).await {
                Ok(response) => {
                    self.current.store(at, Ordering::Relaxed);
                    self.failure.lock().take_if(|(_, until)| *until <= Instant::now());
                    return Ok(response);
                }
                // A rejection must not be hidden behind the error of a member that is down.
                Err(source) if next == first || source.cause().remedy().is_some() => {
                    self.current.store(next, Ordering::Relaxed);
                    // Reads succeed while etcd rejects writes, so a rejection outlasts them.
                    let hold = if source.cause().remedy().is_some() { self.ttl } else { Duration::ZERO };
                    let error = Error::Unavailable { endpoint: endpoint.address.clone(), source };
                    *self.failure.lock() = Some((error.to_string(), Instant::now() + hold));
                    return Err(error);
                }
                Err(_) => at = next,
            }
        }
    }
}

/// Renews a lease. Returns false if etcd does not know it.
pub(crate) async fn keep_alive(client: &Client, lease: i64) -> Result<bool, etcd_client::Error> {
    match client.lease_client().keep_alive(lease).await {
        Ok(_) => Ok(true),
        Err(etcd_client::Error::LeaseKeepAliveError(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits between tries: longer each time, and not the same on every node.
pub(crate) struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    pub(crate) fn reset(&mut self) {
        self.next = BACKOFF_MIN;
    }

    /// How long to wait before the next try: half to whole of twice the last, up to a bound.
    pub(crate) fn delay(&mut self) -> Duration {
        let whole = self.next;
        self.next = (whole * 2).min(self.max);
        // The standard library's only source of chance: a hasher's key.
        let chance = RandomState::new().hash_one(()) as u32;
        whole / 2 + (whole / 2).mul_f64(f64::from(chance) / f64::from(u32::MAX))
    }
}

/// A task that ends with its owner.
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
            failure: Mutex::default(),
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
