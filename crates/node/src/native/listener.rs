//! Accepts native connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_security::Guard;
use tokio::runtime::Handle;
use tracing::{debug, warn};

use super::acceptor::Acceptor;
use super::session::Limits;
use crate::config::Common;
use crate::{ConnectionPermits, Listener, Service, Stop, accept};

/// Reserved permits, for ROs that attach and for connections in their handshake.
const RESERVED_PERMITS: usize = 64;

impl Listener {
    /// Accepts connections until `stop`, then waits for every session to complete its requests in flight.
    pub async fn run<S: Service>(
        self,
        service: Arc<S>,
        common: &Common,
        permits: ConnectionPermits,
        guard: Guard,
        entry_bytes_max: usize,
        stop: Stop,
    ) {
        let limits = Limits::new(entry_bytes_max, common.deadline);
        self.run_within(service, limits, permits, guard, Handle::current(), stop).await;
    }

    /// Connections start on the current runtime, and move to `sessions` for reads, writes and watches.
    pub(crate) async fn run_within<S: Service>(
        self,
        service: Arc<S>,
        limits: Limits,
        permits: ConnectionPermits,
        guard: Guard,
        sessions: Handle,
        stop: Stop,
    ) {
        let acceptor =
            Arc::new(Acceptor::new(service.clone(), limits, permits.clone(), guard, sessions, stop.clone()));
        let on_count = |open| service.counters().connections.store(open as u64, Ordering::Relaxed);
        let serve = |stream, peer, permit| {
            let acceptor = acceptor.clone();
            async move {
                match acceptor.receive(stream, peer, permit).await {
                    Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                        warn!(%peer, %error, "connection rejected");
                    }
                    Err(error) => debug!(%peer, %error, "connection failed"),
                    Ok(()) => {}
                }
            }
        };
        accept(self.0, &permits, None, RESERVED_PERMITS, &stop, on_count, serve).await;
    }
}

#[cfg(test)]
mod tests;
