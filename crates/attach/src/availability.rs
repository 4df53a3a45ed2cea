//! Checks whether shared memory or RDMA can reach the RW.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use headwater_protocol::replication::{Transport, Welcome};
use headwater_rdma::shm;
use headwater_rdma::verbs::{self, Route};
use thiserror::Error;

use crate::Peer;
use crate::error::AttachError;

/// The timeout for resolving an RDMA route to one address.
const ROUTE_MAX: Duration = Duration::from_secs(2);

/// The timeout for all of the RW's addresses together.
const ROUTES_MAX: Duration = Duration::from_secs(6);

/// Why a transport cannot be used.
#[derive(Debug, Error)]
pub(crate) enum Unavailable {
    /// It cannot work with this RW, so the RO does not probe it later.
    #[error("{1}")]
    Unsupported(Transport, String),
    /// One side lacks a device or address, which an operator can add.
    #[error("{1}")]
    NotConfigured(Transport, String),
    /// Both sides support it, but this attempt failed.
    #[error(transparent)]
    Failed(#[from] AttachError),
}

impl From<Unavailable> for AttachError {
    fn from(failure: Unavailable) -> AttachError {
        match failure {
            Unavailable::Unsupported(transport, why) | Unavailable::NotConfigured(transport, why) => {
                AttachError::NotToBeHad { transport: name(transport), why }
            }
            Unavailable::Failed(error) => error,
        }
    }
}

/// The RW's UNIX socket for shared memory links. Fails unless the RW offers one, and is on this host.
pub(crate) fn shm_socket(welcome: &Welcome) -> Result<&str, Unavailable> {
    let unsupported = |why: String| Unavailable::Unsupported(Transport::Shm, why);
    let host =
        shm::boot_id().map_err(|error| unsupported(format!("cannot read this host's boot id: {error}")))?;
    if welcome.boot_id != host {
        return Err(unsupported("the RW is on another host".into()));
    }
    welcome.shm_socket.as_deref().ok_or_else(|| unsupported("the RW does not offer it".into()))
}

/// A route to one of the RW's RDMA addresses, or why there is none.
pub(crate) fn route(peer: &Peer, welcome: &Welcome, tos: Option<u8>) -> Result<Route, Unavailable> {
    let not_configured = |why: String| Unavailable::NotConfigured(Transport::Verbs, why);
    if peer.hello.is_embedded() && peer.rdma_device().is_ok() && !welcome.verbs.is_empty() {
        verbs::protect_from_forks();
    }
    let inventory = verbs::discover().map_err(|unavailable| not_configured(unavailable.to_string()))?;
    let device = peer.rdma_device().map_err(not_configured)?;
    // The address by which this node knows the RW indicates the network that the operator meant.
    let preferred = peer.rw.parse().map(|rw: SocketAddr| rw.ip()).ok();
    let routes = inventory.routes(device, &welcome.verbs, preferred);
    let routes = routes.map_err(|unavailable| not_configured(unavailable.to_string()))?;
    let mut failure = not_configured(match welcome.verbs.first() {
        None => no_offer(welcome),
        Some(offered) => format!("this node has no RDMA address of the same IP version as {}", offered.ip()),
    });
    let deadline = Instant::now() + ROUTES_MAX;
    for (to, from) in routes {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            break;
        }
        match verbs::route_with_tos(to, from, tos, ROUTE_MAX.min(left)) {
            Ok(route) if peer.hello.is_embedded() => return Ok(route.embedded()),
            Ok(route) => return Ok(route),
            Err(error) => failure = AttachError::link(&to.to_string())(error).into(),
        }
    }
    Err(failure)
}

pub(crate) fn no_offer(welcome: &Welcome) -> String {
    format!("the RW offers no RDMA address: {}", welcome.no_verbs)
}

pub(crate) fn name(transport: Transport) -> &'static str {
    match transport {
        Transport::Shm => "shm",
        Transport::Verbs => "verbs",
        Transport::Tcp => "tcp",
    }
}
