//! The state that a connection's task, socket and requests share.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use headwater_node::memory::{Account, Memory};
use headwater_node::{ConnectionPermit, ConnectionPermits};
use headwater_protocol::Error;
use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Invariant: a connection with an account holds a shared permit, so sessions leave the reserved ones to probes.
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    place: Mutex<ConnectionPermit>,
    account: OnceLock<Account>,
    /// Whether the session threads run the connection.
    has_moved: AtomicBool,
    /// A write in flight holds a receiver, so that a shutdown waits for its result.
    pub(crate) writing: watch::Sender<()>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, place: ConnectionPermit) -> Peer {
        Peer {
            address,
            place: place.into(),
            account: OnceLock::new(),
            has_moved: false.into(),
            writing: watch::Sender::default(),
        }
    }

    /// Makes the connection a session, unless it is one. Returns on a session thread.
    pub(crate) async fn start_session(
        &self,
        places: &ConnectionPermits,
        memory: &Memory,
    ) -> Result<Account, Error> {
        if let Some(account) = self.account() {
            return Ok(account.clone());
        }
        if !places.make_shared(&mut self.place.lock(), self.address) {
            return Err(Error::Overloaded(
                "the node has reached connections_max or its open file limit".into(),
            ));
        }
        let account = memory.account()?;
        self.account.get_or_init(|| account.clone());
        // No waker is needed: `Connections::serve` sees the account after this poll, and the new task polls again.
        poll_fn(|_| if self.has_moved() { Poll::Ready(()) } else { Poll::Pending }).await;
        Ok(account)
    }

    /// Completes when the node closes the session. Poll it after the connection, which is what starts the session.
    pub(crate) async fn closed(&self) {
        poll_fn(|_| self.account().map_or(Poll::Pending, Poll::Ready)).await.closed().await;
    }

    pub(crate) fn account(&self) -> Option<&Account> {
        self.account.get()
    }

    pub(crate) fn has_moved(&self) -> bool {
        self.has_moved.load(Relaxed)
    }

    pub(crate) fn set_moved(&self) {
        self.has_moved.store(true, Relaxed);
    }
}

/// Times the wait for a request, except in a session. If the node closed an idle connection just as its client sent a
/// write, the outcome would be unknown.
pub(crate) struct IdleTimer(pub(crate) Arc<Peer>);

impl Timer for IdleTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        if self.0.has_moved() { Box::pin(Forever) } else { TokioTimer::new().sleep_until(deadline) }
    }
}

struct Forever;

impl Sleep for Forever {}

impl Future for Forever {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}
