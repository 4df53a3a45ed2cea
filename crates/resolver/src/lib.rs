//! Host name lookups that outlive their caller. Internal to Headwater.
//!
//! A lookup can take longer than a connection attempt may: each dead name server adds 5 s by default. If every attempt
//! started its own lookup, none would ever succeed.
//!
//! # Invariants
//!
//! - A name has at most one running lookup, on a thread of its own. Callers share it, and cannot cancel it.
//! - Every call starts or joins a lookup, and gets its result, even a failure, if it ends within 100 ms.
//! - After that time, a call returns the name's last known addresses, if any. They may be outdated, so a refused
//!   connection does not prove that the named node is down.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// How long a lookup may run before callers use the last known addresses.
const GRACE: Duration = Duration::from_millis(100);

/// At this many names, those without a running lookup are dropped.
const NAMES_MAX: usize = 1024;

static SYSTEM: Resolver = Resolver::new(GRACE);

/// The addresses of `host:port`. The caller sets the timeout: dropping the future leaves the lookup running for the next call.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => SYSTEM.start(address, query_system)?.wait().await,
    }
}

/// Like [`resolve`], but blocks. For a name without known addresses, only the system's timeout applies.
pub fn resolve_blocking(address: &str) -> io::Result<Vec<SocketAddr>> {
    match address.parse() {
        Ok(literal) => Ok(vec![literal]),
        Err(_) => SYSTEM.start(address, query_system)?.wait_blocking(),
    }
}

fn query_system(address: &str) -> io::Result<Vec<SocketAddr>> {
    address.to_socket_addrs().map(Vec::from_iter)
}

struct Resolver {
    grace: Duration,
    /// Each name's latest lookup.
    lookups: Mutex<BTreeMap<String, Arc<Lookup>>>,
}

impl Resolver {
    const fn new(grace: Duration) -> Resolver {
        Resolver { grace, lookups: Mutex::new(BTreeMap::new()) }
    }

    /// The name's running lookup, or a new one.
    fn start(
        &self,
        address: &str,
        query: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Arc<Lookup>> {
        let mut lookups = self.lookups.lock();
        let last_known = match lookups.get(address).filter(|latest| latest.process == std::process::id()) {
            None => None,
            Some(latest) => match latest.result() {
                None => return Ok(latest.clone()),
                Some(result) => result.ok().or_else(|| latest.last_known.clone()),
            },
        };
        let lookup = Arc::new(Lookup {
            process: std::process::id(),
            last_known,
            grace_ends: Instant::now() + self.grace,
            result: Mutex::new(None),
            threads: Condvar::new(),
            tasks: Notify::new(),
        });
        let (running, name) = (lookup.clone(), address.to_owned());
        thread::Builder::new().name("resolver".into()).spawn(move || running.finish(query(&name)))?;
        if lookups.len() >= NAMES_MAX {
            lookups.retain(|_, lookup| lookup.result.lock().is_none());
        }
        lookups.insert(address.to_owned(), lookup.clone());
        Ok(lookup)
    }
}

struct Lookup {
    /// A forked child lacks the thread of its parent's lookup.
    process: u32,
    /// The result of the name's last successful lookup.
    last_known: Option<Vec<SocketAddr>>,
    grace_ends: Instant,
    /// Set once, before the waiting `threads` and `tasks` are notified.
    result: Mutex<Option<io::Result<Vec<SocketAddr>>>>,
    threads: Condvar,
    tasks: Notify,
}

impl Lookup {
    fn finish(&self, result: io::Result<Vec<SocketAddr>>) {
        *self.result.lock() = Some(result);
        self.threads.notify_all();
        self.tasks.notify_waiters();
    }

    fn result(&self) -> Option<io::Result<Vec<SocketAddr>>> {
        let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
        Some(self.result.lock().as_ref()?.as_ref().cloned().map_err(copy))
    }

    /// The result, or else the last known addresses. The caller has waited until one of them exists.
    fn best(&self) -> io::Result<Vec<SocketAddr>> {
        self.result().or_else(|| self.last_known.clone().map(Ok)).expect("the caller waited")
    }

    async fn wait(&self) -> io::Result<Vec<SocketAddr>> {
        // Created before the check, so that it cannot miss the notification.
        let finished = self.tasks.notified();
        if self.result.lock().is_none() {
            match self.last_known {
                Some(_) => timeout_at(self.grace_ends.into(), finished).await.unwrap_or(()),
                None => finished.await,
            }
        }
        self.best()
    }

    fn wait_blocking(&self) -> io::Result<Vec<SocketAddr>> {
        let mut result = self.result.lock();
        if self.last_known.is_some() {
            self.threads.wait_while_until(&mut result, |result| result.is_none(), self.grace_ends);
        } else {
            self.threads.wait_while(&mut result, |result| result.is_none());
        }
        drop(result);
        self.best()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use tokio::time::timeout;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn at(port: u16) -> Vec<SocketAddr> {
        vec![([127, 0, 0, 1], port).into()]
    }

    /// Starts or joins a lookup. A new one runs until the test sends its result.
    fn start(resolver: &Resolver) -> (Arc<Lookup>, Sender<io::Result<Vec<SocketAddr>>>) {
        let (sender, receiver) = channel();
        let query = move |_: &str| receiver.recv().unwrap_or_else(|_| Err(io::Error::other("abandoned")));
        (resolver.start("node:1", query).unwrap(), sender)
    }

    /// Waits for the lookup's own result, ignoring the last known addresses.
    fn join(lookup: &Lookup) {
        lookup.threads.wait_while(&mut lookup.result.lock(), |result| result.is_none());
    }

    #[tokio::test]
    async fn a_retry_joins_the_running_lookup() {
        let resolver = Resolver::new(Duration::ZERO);
        let (first, server) = start(&resolver);
        assert!(timeout(Duration::from_millis(10), first.wait()).await.is_err());
        let (retry, second_server) = start(&resolver);
        assert!(second_server.send(Ok(at(2))).is_err(), "a second lookup started");
        server.send(Ok(at(1))).unwrap();
        assert_eq!(retry.wait().await.unwrap(), at(1));
    }

    #[tokio::test]
    async fn a_slow_lookup_yields_the_last_known_addresses_even_after_a_failure() {
        let resolver = Resolver::new(Duration::ZERO);
        for result in [Ok(at(1)), Ok(at(2)), Err(io::Error::other("no name server responded"))] {
            let (lookup, server) = start(&resolver);
            server.send(result).unwrap();
            join(&lookup);
        }
        let (slow, _server) = start(&resolver);
        assert_eq!(timeout(LONG, slow.wait()).await.unwrap().unwrap(), at(2));
        assert_eq!(slow.wait_blocking().unwrap(), at(2));
    }

    #[tokio::test]
    async fn a_prompt_result_overrides_the_last_known_addresses() {
        let resolver = Resolver::new(LONG);
        for port in [1, 2] {
            let (lookup, server) = start(&resolver);
            server.send(Ok(at(port))).unwrap();
            assert_eq!(lookup.wait_blocking().unwrap(), at(port));
        }
        let (lookup, server) = start(&resolver);
        server.send(Err(io::Error::other("unknown name"))).unwrap();
        assert_eq!(lookup.wait().await.unwrap_err().to_string(), "unknown name");
    }
}
