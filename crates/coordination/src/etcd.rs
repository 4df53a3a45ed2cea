//! Questions to etcd: any of its endpoints, each within bounds.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::{Boottime, Error, Failure};

/// How long one endpoint may take at most, whatever the TTL: so that a long one does not make for a long wait before the
/// next endpoint is asked.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The first wait after a failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// One endpoint, and whether it was said that it fails.
struct Endpoint {
    address: String,
    state: Mutex<State>,
}

struct State {
    /// None after a failure: the next question is asked on a new connection, as the old one may be a dead end.
    client: Option<Client>,
    failing: bool,
}

/// An etcd, by its endpoints. One is asked as long as it answers; then the others, in turn.
pub(crate) struct Etcd {
    endpoints: Vec<Endpoint>,
    current: AtomicUsize,
    ttl: Duration,
}

impl Etcd {
    /// Contacts nobody.
    pub(crate) async fn new(endpoints: &[String], ttl: Duration) -> Result<Etcd, Error> {
        if endpoints.is_empty() {
            return Err(Error::Invalid("no endpoint of etcd is given".into()));
        }
        let mut etcd = Etcd { endpoints: Vec::new(), current: AtomicUsize::new(0), ttl };
        for address in endpoints {
            let client = etcd.client(address).await;
            let client =
                client.map_err(|error| Error::Invalid(format!("the endpoint {address}: {error}")))?;
            let state = Mutex::new(State { client: Some(client), failing: false });
            etcd.endpoints.push(Endpoint { address: address.clone(), state });
        }
        Ok(etcd)
    }

    /// A client of one endpoint, which connects when it is asked something. The library's own choice among several takes a
    /// dead one as often as a live one.
    async fn client(&self, address: &str) -> Result<Client, etcd_client::Error> {
        // A member that has lost the others must not be believed, nor leave a watch without news.
        let options = ConnectOptions::new().with_require_leader(true).with_connect_timeout(self.answer_max());
        Client::connect([address], Some(options)).await
    }

    /// What a lease is granted for: whole seconds, not less than the TTL.
    pub(crate) fn lease_seconds(&self) -> i64 {
        self.ttl.as_secs_f64().ceil() as i64
    }

    /// Until when something may be relied on that etcd has been asked at `sent` to keep for a TTL.
    pub(crate) fn valid_until(&self, sent: Boottime) -> Boottime {
        sent.plus(self.ttl - self.ttl / 8)
    }

    /// How often what must not be forgotten is said again: twice more before it is.
    pub(crate) fn refresh(&self) -> Duration {
        self.ttl / 3
    }

    /// How long one endpoint may take: two can be tried after a refresh was due.
    fn answer_max(&self) -> Duration {
        (self.ttl / 4).min(ANSWER_MAX)
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff { next: BACKOFF_MIN, max: self.ttl / 8 }
    }

    /// Asks each endpoint at most once, until one answers. A question may be carried out more than once.
    pub(crate) async fn call<T, F>(&self, ask: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let mut at = self.current.load(Ordering::Relaxed);
        let mut asked = 1;
        loop {
            let endpoint = &self.endpoints[at];
            match self.ask(endpoint, &ask).await {
                Ok(answer) => {
                    endpoint.answered();
                    self.current.store(at, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(source) => {
                    endpoint.failed(&source);
                    if asked == self.endpoints.len() {
                        return Err(Error::Unavailable { endpoint: endpoint.address.clone(), source });
                    }
                }
            }
            asked += 1;
            at = (at + 1) % self.endpoints.len();
        }
    }

    async fn ask<T, F>(&self, endpoint: &Endpoint, ask: impl Fn(Client) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let known = endpoint.state.lock().client.clone();
        let client = match known {
            Some(client) => client,
            None => {
                let client = self.client(&endpoint.address).await?;
                endpoint.state.lock().client.insert(client).clone()
            }
        };
        let answer_max = self.answer_max();
        match tokio::time::timeout(answer_max, ask(client)).await {
            Ok(answer) => Ok(answer?),
            Err(_) => Err(Failure::Timeout(answer_max)),
        }
    }
}

impl Endpoint {
    fn answered(&self) {
        if std::mem::take(&mut self.state.lock().failing) {
            info!(endpoint = self.address, "etcd answers again");
        }
    }

    fn failed(&self, failure: &Failure) {
        let mut state = self.state.lock();
        state.client = None;
        if !std::mem::replace(&mut state.failing, true) {
            warn!(endpoint = self.address, %failure, "etcd does not answer; it is tried on, and others where there are any");
        }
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
