//! Keeps the node's port open while it has no role.
//!
//! A promotion takes a refused connection as proof that the process has ended (F4). Between two roles the node
//! therefore accepts connections. It closes them at once, so that clients do not wait. During an [`Intermission`],
//! they wait in the backlog instead.

use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::{ACCEPT_PAUSE, Listener, Stop};

/// A short pause between two epochs of the same RW. A client that knows no other node must not fail because of it.
#[derive(Clone, Default, Debug)]
pub struct Intermission(Arc<Mutex<Duration>>);

impl Intermission {
    /// Makes new connections wait for the next role, for at most `limit` after the current one ends.
    pub fn announce(&self, limit: Duration) {
        *self.0.lock() = limit;
    }

    fn take_limit(&self) -> Duration {
        std::mem::take(&mut *self.0.lock())
    }
}

/// A duplicate of the listening socket, open until this is dropped or the process stops.
pub(crate) struct HeldPort {
    task: JoinHandle<Option<TcpListener>>,
    reclaim: Stop,
}

impl HeldPort {
    /// Holds the port of `listener`, and closes its new connections after `role` ends.
    pub(crate) fn spawn(
        listener: &Listener,
        role: Stop,
        process: Stop,
        intermission: Intermission,
        runtime: &Handle,
    ) -> io::Result<HeldPort> {
        let socket = TcpListener::from(listener.0.as_fd().try_clone_to_owned()?);
        let reclaim = Stop::default();
        let reclaimed = reclaim.clone();
        let task = runtime.spawn(async move {
            role.stopped().await;
            let socket = tokio::net::TcpListener::from_std(socket).ok()?;
            let limit = intermission.take_limit();
            let mut is_deferring = !limit.is_zero();
            loop {
                tokio::select! {
                    biased;
                    () = process.stopped() => return None,
                    () = reclaimed.stopped() => return socket.into_std().ok(),
                    () = tokio::time::sleep(limit), if is_deferring => is_deferring = false,
                    accepted = socket.accept(), if !is_deferring => if accepted.is_err() {
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    },
                }
            }
        });
        Ok(HeldPort { task, reclaim })
    }

    /// The listening socket, for the next role; `None` if it was closed.
    pub(crate) async fn reclaim(mut self) -> Option<Listener> {
        self.reclaim.stop();
        tokio::net::TcpListener::from_std((&mut self.task).await.ok()??).ok().map(Listener)
    }
}

impl Drop for HeldPort {
    fn drop(&mut self) {
        self.task.abort();
    }
}
